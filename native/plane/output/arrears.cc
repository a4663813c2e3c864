#include "plane/output/arrears.h"

#include <algorithm>
#include <utility>

namespace falcon {

void Arrears::Owe(const OutputPlace& place, Nanoseconds now) {
  if (older_.size() + newer_.size() >= kMost) GiveUp();
  if (!payable_) return;
  if (place.flow == 0) {
    newer_.frames.insert(place.place);
  } else {
    uint64_t& owed = newer_.flows[place.flow];
    owed = std::max(owed, place.place);
  }
  newer_.last_at = now;
  Rotate();
}

void Arrears::Pay(const OutputPlace& place) {
  for (Debts* debts : {&older_, &newer_}) {
    const auto owed = debts->flows.find(place.flow);
    if (owed != debts->flows.end() && owed->second <= place.place) debts->flows.erase(owed);
    if (place.flow == 0) debts->frames.erase(place.place);
  }
  Rotate();
}

void Arrears::GiveUp() {
  payable_ = false;
  older_ = {};
  newer_ = {};
}

void Arrears::Rotate() {
  if (older_.size() == 0) std::swap(older_, newer_);
}

}  // namespace falcon
