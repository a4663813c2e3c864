// Changes of the disks that a sweep has yet to take in. They grow with the disks' size and age, so
// the data plane's thread adds them to its sets in bounded steps.
#pragma once

#include <cstddef>
#include <memory>
#include <span>
#include <vector>

#include "pages/page_set.h"

namespace falcon {

class DiskChanges {
 public:
  // As TransferOptions::disk_changes.
  void AddExtents(std::span<const std::byte> extents);
  // `guest` has the pages of the disks from `first` on. It may grow meanwhile. One at a time.
  void AddPages(std::shared_ptr<const PageSet> guest, size_t first);
  // Moves some of the changes into the sets of the disks. True: none is left.
  bool Step(std::vector<PageSet>* disks);
  [[nodiscard]] bool empty() const { return extents_.empty() && guest_ == nullptr; }

 private:
  void StepExtents(std::vector<PageSet>* disks);
  void StepPages(std::vector<PageSet>* disks);

  std::vector<PageRun> extents_;  // as pages, counted through all disks; the next is the last
  std::shared_ptr<const PageSet> guest_;
  size_t first_ = 0;
  size_t next_page_ = 0;  // of `guest_`
};

}  // namespace falcon
