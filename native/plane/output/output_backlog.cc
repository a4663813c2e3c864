#include "plane/output/output_backlog.h"

#include <algorithm>
#include <utility>

namespace falcon {

void OutputBacklog::Add(const OutputPlace& place, Nanoseconds now) {
  if (older_.size() + newer_.size() >= kMost) Invalidate();
  if (!valid_) return;
  if (place.flow == 0) {
    newer_.frames.insert(place.place);
  } else {
    uint64_t& pending = newer_.flows[place.flow];
    pending = std::max(pending, place.place);
  }
  newer_.last_at = now;
  Rotate();
}

void OutputBacklog::Match(const OutputPlace& place) {
  for (Generation* generation : {&older_, &newer_}) {
    const auto pending = generation->flows.find(place.flow);
    if (pending != generation->flows.end() && pending->second <= place.place)
      generation->flows.erase(pending);
    if (place.flow == 0) generation->frames.erase(place.place);
  }
  Rotate();
}

void OutputBacklog::Invalidate() {
  valid_ = false;
  older_ = {};
  newer_ = {};
}

void OutputBacklog::Rotate() {
  if (older_.size() == 0) std::swap(older_, newer_);
}

}  // namespace falcon
