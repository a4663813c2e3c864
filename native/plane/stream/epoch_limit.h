// How many pages a guest may dirty in one epoch while clients wait for its output: as many as the
// stream has lately carried in kDelay. A guest that writes faster is stalled, so its clients are
// not.
#pragma once

#include <algorithm>
#include <cstddef>

#include "os/clock.h"

namespace falcon {

class EpochLimit {
 public:
  static constexpr Nanoseconds kDelay = 6 * kMillisecond;
  // Smaller epochs cost little more than their fixed part.
  static constexpr size_t kPagesLeast = 512;

  // The pause of an epoch `began`, and the first backup has now been sent all of it.
  void Sent(size_t pages, Nanoseconds began, Nanoseconds now) {
    const Nanoseconds took = std::max<Nanoseconds>(now - std::max(began, sent_at_), 1);
    sent_at_ = now;
    if (pages < kPagesLeast) return;
    const size_t fit = pages * kDelay / static_cast<size_t>(took);
    pages_ = std::max(((kEpochsInMean - 1) * pages_ + fit) / kEpochsInMean, kPagesLeast);
  }

  [[nodiscard]] size_t pages() const { return pages_; }

 private:
  static constexpr size_t kEpochsInMean = 4;

  size_t pages_ = 4 * kPagesLeast;
  Nanoseconds sent_at_ = 0;
};

}  // namespace falcon
