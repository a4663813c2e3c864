// Whether a checkpoint leaves the guest's dirty pages writable.
//
// A page that stays writable saves a write fault in each epoch that writes it, and costs a copy and
// a comparison in each epoch that does not. KVM can protect only all such pages at once. So they
// stay writable until the unused ones have cost as much as the faults of the others will.
#pragma once

#include <algorithm>
#include <cstddef>

namespace falcon {

// Counts pages of the RAM.
struct EpochWrites {
  size_t rewritten = 0;  // the epoch before had them too
  size_t fresh = 0;      // it had not
  size_t unchanged = 0;  // of both kinds
};

class WriteProtection {
 public:
  [[nodiscard]] bool keeps_writable() const { return keeps_; }

  // After an epoch whose request had keeps_writable().
  void Encoded(const EpochWrites& epoch) {
    // A guest also writes pages without changing them. After a protection, only those are
    // unchanged.
    if (epochs_++ == 0) unchanged_by_guest_ = epoch.unchanged;
    wasted_ += epoch.unchanged - std::min(epoch.unchanged, unchanged_by_guest_);
    if (!keeps_) epochs_ = wasted_ = 0;
    const size_t hot = epoch.rewritten - std::min(epoch.rewritten, epoch.unchanged);
    // Fresh pages are expected to be unused in the next epoch.
    keeps_ = wasted_ + epoch.fresh < kCopiesPerFault * hot && epochs_ + 1 < kEpochsMost;
  }

 private:
  static constexpr size_t kCopiesPerFault = 2;
  // KVM's own writes lengthen a dirty ring in every epoch, and each checkpoint reads all of it.
  static constexpr size_t kEpochsMost = 64;

  bool keeps_ = false;
  // Since the pages were last protected.
  size_t epochs_ = 0;
  size_t wasted_ = 0;
  size_t unchanged_by_guest_ = 0;
};

}  // namespace falcon
