// Makes the first epoch of a repair: of the pages that either guest has written since the two were
// equal, the parts in which the backup differs from the checkpoint.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <vector>

#include "plane/repair/guest_pages.h"
#include "plane/repair/repair_messages.h"
#include "plane/stream/device_image.h"
#include "plane/stream/epoch_records.h"

namespace falcon {

class RepairEncoder {
 public:
  // `copy`: the pages that the backup has reported, and those that the primary has written and that
  // are no longer in its dirty log.
  RepairEncoder(RepairReport report, std::unique_ptr<GuestPages> copy, const GuestShape& shape);

  [[nodiscard]] GuestPages& copy() { return *copy_; }
  // The most pages that the epoch of this checkpoint has.
  [[nodiscard]] size_t PagesWith(const Checkpoint& checkpoint, const DeviceImage& devices) const;

  // First the checkpoint's ranges and pages, as a CheckpointReader gets them.
  void Zeroed(std::span<const PageRun> ranges);
  void Read(std::span<const uint64_t> pages, const std::byte* contents, EpochRecords* out);
  // Then a bounded part of the rest. Returns whether the epoch is complete.
  bool Step(const DeviceImage& devices, EpochRecords* out);

  // Of memory and disks.
  [[nodiscard]] uint64_t pages() const { return pages_; }
  [[nodiscard]] uint64_t equal() const { return equal_; }

 private:
  void Encode(uint64_t page, const std::byte* content, EpochRecords* out);

  RepairReport report_;
  PartHasher hasher_;
  std::unique_ptr<GuestPages> copy_;
  GuestShape shape_;
  std::vector<bool> superseded_;  // for each page of the copy: the checkpoint has it
  size_t next_copied_ = 0;
  size_t next_device_ = 0;
  uint64_t pages_ = 0;
  uint64_t equal_ = 0;
};

}  // namespace falcon
