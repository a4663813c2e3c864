// Which epoch last wrote each page of this replica's guest, on a primary and on its passive backups
// alike. Two members that have had the same epoch differ only where either has a later stamp, so a
// session between them costs what changed, also after a failover.
//
// QEMU's dirty log does not report what epochs carry. Sessions and the disk generations
// (src/guest/generations.ts) learn of it here.
#pragma once

#include <memory>
#include <optional>

#include "os/aside.h"
#include "plane/plane_events.h"
#include "plane/stream/epoch.h"
#include "plane/stream/page_stamps.h"

namespace falcon {

class EpochHistory {
 public:
  EpochHistory(PlaneEvents* events, Aside* aside) : events_(events), aside_(aside) {}

  // A stream begins here, in either role. A history that is intact continues.
  void Begin(const GuestShape& shape);
  // The guest was replaced, or its writes may be missed: there is no lineage until Begin.
  void Forget();
  // A repair takes the guest to a later epoch, past others that it never has.
  void ForgetLineage() { lineage_ = {}; }

  // `epoch` is later than last(). Device pages are ignored.
  void Written(uint64_t page, uint64_t epoch) { Written(PageRun{page, 1}, epoch); }
  // A longer run lies on the disks.
  void Written(PageRun run, uint64_t epoch);
  // Written will soon be called for it.
  void Prefetch(uint64_t page) const;
  // After Written: emits the disk extents that are new.
  void ReportExtents();
  // The disks may become a generation now, so every extent is new again.
  void ForgetExtents();
  // After ReportExtents: the guest here has had this epoch, which has every write to the disks that
  // began before `at`. `fed`: the backups that get it from here, as bits.
  void Complete(const EpochHeader& epoch, Nanoseconds at, uint32_t fed = 0);
  void SetExact(bool exact) { exact_ = exact; }
  // QEMU has reported these to a session.
  void Collected(const PageSet& pages);

  // What epochs have written since the last call; nothing if they have not.
  [[nodiscard]] std::optional<PageSet> TakeUnreported();
  [[nodiscard]] size_t unreported_pages() const {
    return unreported_.has_value() ? unreported_->Count() : 0;
  }
  // False for a page that is not of memory.
  [[nodiscard]] bool InLastEpoch(uint64_t page) const;
  // So much has collected that TakeUnreported should not wait for a session.
  [[nodiscard]] bool unreported_is_large() const;
  // Returns a bounded piece of the pages that were written after `epoch`. *next is 0 for the first
  // piece, and becomes 0 again with the last. Nothing: that epoch is not in the lineage.
  [[nodiscard]] std::optional<PageSet> ChangedSince(uint64_t epoch, size_t* next) const;

  // The guest has received its last epoch as a passive backup, and differs from it only by what is
  // still in QEMU's dirty log. That log may be read some time before it is reported here, so this
  // ends as soon as a session could read it.
  [[nodiscard]] bool exact() const { return exact_; }
  [[nodiscard]] const GuestShape& shape() const { return shape_; }
  [[nodiscard]] uint64_t last() const { return lineage_.back().last; }
  [[nodiscard]] const EpochLineage& lineage() const { return lineage_; }
  [[nodiscard]] bool disks_written() const { return !reported_.Empty() || !new_extents_.Empty(); }

 private:
  // Neighbouring pages of the disks share a stamp: at least so many, and more on large disks.
  static constexpr size_t kDiskStampPages = 64;
  static constexpr size_t kDiskStampsMost = size_t{1} << 20;
  static constexpr size_t kStepStamps = size_t{1} << 15;
  static constexpr size_t kExtentPages = (size_t{1} << 20) / kPageBytes;

  [[nodiscard]] size_t StampOf(uint64_t page) const;
  // The first page with this stamp.
  [[nodiscard]] size_t PageOf(size_t stamp) const;
  void Stamp(PageRun run, uint64_t epoch);

  PlaneEvents* events_;
  Aside* aside_;
  GuestShape shape_;
  size_t disk_stamp_pages_ = kDiskStampPages;
  std::unique_ptr<PageStamps> stamps_;  // null: there is no lineage
  EpochLineage lineage_{};
  bool exact_ = false;
  std::optional<PageSet> unreported_;
  // Each extent is reported once between two moments at which a generation can be made.
  PageSet reported_, new_extents_;
};

}  // namespace falcon
