// For each of many places, the newest epoch that wrote it. Groups of places have a summary, so
// stamping a long range and looking for recent stamps cost little in a guest of any size.
#pragma once

#include <cstdint>
#include <functional>
#include <vector>

#include "pages/page_set.h"

namespace falcon {

class PageStamps {
 public:
  explicit PageStamps(size_t places);

  void Stamp(PageRun places, uint64_t epoch);
  // Calls `each` with the runs of places in one group that have a later stamp, in ascending order.
  // Returns how many stamps it has read.
  size_t ForEachAfter(uint64_t epoch, size_t group, const std::function<void(PageRun)>& each) const;
  [[nodiscard]] size_t groups() const { return groups_.size(); }
  [[nodiscard]] uint64_t At(size_t place) const;
  void Prefetch(size_t place) const;

 private:
  static constexpr size_t kGroupPlaces = 4096;

  struct Group {
    uint64_t oldest = 0;  // no place has an older stamp, whatever `stamps` says
    uint64_t newest = 0;
    std::vector<uint64_t> stamps;  // none until a part of the group is stamped
  };

  size_t places_;
  std::vector<Group> groups_;
};

}  // namespace falcon
