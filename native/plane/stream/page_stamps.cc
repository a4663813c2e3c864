#include "plane/stream/page_stamps.h"

#include <algorithm>
#include <span>
#include <utility>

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

void PageStamps::ForEachAfter(uint64_t epoch, const std::function<void(PageRun)>& each) const {
  PageRun run;
  const auto add = [&](size_t first, size_t count) {
    if (run.count > 0 && run.first + run.count < first) each(std::exchange(run, {}));
    run = {run.count == 0 ? first : run.first, run.count + count};
  };
  for (size_t number = 0; number < groups_.size(); ++number) {
    const Group& group = groups_[number];
    if (group.oldest > epoch) {
      add(number * kGroupPlaces, kGroupPlaces);
    } else if (group.newest > epoch) {
      for (size_t i = 0; i < group.stamps.size(); ++i) {
        if (group.stamps[i] > epoch) add(number * kGroupPlaces + i, 1);
      }
    }
  }
  if (run.count > 0) each(run);
}

}  // namespace falcon
