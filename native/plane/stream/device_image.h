// The device state of the primary's last checkpoint. QEMU stages only the pages of it that have
// changed, so that a pause need not copy megabytes of ROM and video memory for a new backup.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "vm/rings/checkpoint_channel.h"

namespace falcon {

class DeviceImage {
 public:
  // A checkpoint was missed, or the guest is another.
  void Forget() { known_ = false; }
  // Otherwise the next checkpoint has to stage all pages.
  [[nodiscard]] bool known() const { return known_; }

  // `whole`: it was requested with all pages. `epoch`: its number, or that of the next epoch.
  void Begin(const Checkpoint& checkpoint, bool whole, uint64_t epoch);
  // As CheckpointReader::Read.
  void Read(std::span<const uint64_t> pages, const std::byte* contents);

  // The file that falcon-save-state would have written.
  [[nodiscard]] std::span<const std::byte> state() const { return std::span(pages_).first(bytes_); }
  [[nodiscard]] size_t pages() const { return epochs_.size(); }
  [[nodiscard]] const std::byte* At(size_t page) const;
  [[nodiscard]] bool ChangedAfter(size_t page, uint64_t epoch) const {
    return epochs_[page] > epoch;
  }

 private:
  bool known_ = false;
  std::vector<std::byte> pages_;
  size_t bytes_ = 0;
  std::vector<uint64_t> epochs_;  // in which each page changed last
  uint64_t epoch_ = 0;
};

}  // namespace falcon
