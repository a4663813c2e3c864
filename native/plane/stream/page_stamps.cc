#include "plane/stream/page_stamps.h"

#include <algorithm>
#include <span>

#include "os/check.h"
#include "os/prefetch.h"

namespace falcon {

PageStamps::PageStamps(size_t places)
    : places_(places), groups_((places + kGroupPlaces - 1) / kGroupPlaces) {}

void PageStamps::Stamp(PageRun places, uint64_t epoch) {
  const size_t end = places.first + places.count;
  FALCON_CHECK(end <= places_);
  for (size_t at = places.first; at < end;) {
    Group& group = groups_[at / kGroupPlaces];
    const size_t offset = at % kGroupPlaces;
    const size_t count = std::min(end - at, kGroupPlaces - offset);
    group.newest = std::max(group.newest, epoch);
    if (count == kGroupPlaces) {
      group.oldest = std::max(group.oldest, epoch);
    } else {
      group.stamps.resize(kGroupPlaces);
      for (uint64_t& stamp : std::span(group.stamps).subspan(offset, count))
        stamp = std::max(stamp, epoch);
    }
    at += count;
  }
}

uint64_t PageStamps::At(size_t place) const {
  const Group& group = groups_[place / kGroupPlaces];
  return std::max(group.oldest, group.stamps.empty() ? 0 : group.stamps[place % kGroupPlaces]);
}

void PageStamps::Prefetch(size_t place) const {
  const Group& group = groups_[place / kGroupPlaces];
  if (!group.stamps.empty()) PrefetchLine(&group.stamps[place % kGroupPlaces]);
}

size_t PageStamps::ForEachAfter(uint64_t epoch, size_t group,
                                const std::function<void(PageRun)>& each) const {
  const auto& [oldest, newest, stamps] = groups_[group];
  const size_t first = group * kGroupPlaces;
  if (oldest > epoch) each({first, kGroupPlaces});
  if (oldest > epoch || newest <= epoch) return 1;
  for (size_t at = 0; at < stamps.size(); ++at) {
    const size_t from = at;
    while (at < stamps.size() && stamps[at] > epoch) ++at;
    if (at > from) each({first + from, at - from});
  }
  return stamps.size();
}

}  // namespace falcon
