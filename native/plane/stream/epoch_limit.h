// How many pages a guest may dirty in one epoch while clients wait for its output. A guest that
// writes faster than the stream carries is stalled, so that its clients are not.
//
// A stall helps only against new pages. Those that the guest keeps rewriting are in every epoch
// however short it is, so they come on top of the limit, up to a bound: a longer epoch has more
// such pages, so the limit would grow until it covers the working set.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>

#include "os/clock.h"

namespace falcon {

struct EpochLoad {
  size_t pages = 0;
  size_t rewritten = 0;   // those that the epoch before had too
  Nanoseconds began = 0;  // its pause

  // What a longer epoch would save of a pause. It would copy the new pages all the same.
  [[nodiscard]] Nanoseconds RepeatedPartOf(Nanoseconds pause) const {
    constexpr size_t kFixedPages = 1024;  // as costly as the rest of an epoch
    return pause * static_cast<Nanoseconds>(kFixedPages + rewritten) /
           static_cast<Nanoseconds>(kFixedPages + pages);
  }
};

class EpochLimit {
 public:
  // New pages may take so long to send, or a multiple of what even a small epoch takes.
  static constexpr Nanoseconds kDelay = 6 * kMillisecond;
  static constexpr Nanoseconds kFixedDelays = 4;
  static constexpr size_t kPagesLeast = 512;
  // Rewritten pages multiply the limit by so much at most.
  static constexpr size_t kGrowthMost = 8;

  // The first backup has now been sent all of the epoch.
  void Sent(const EpochLoad& epoch, Nanoseconds now) {
    const Nanoseconds took = std::max<Nanoseconds>(now - std::max(epoch.began, sent_at_), 1);
    sent_at_ = now;
    if (epoch.pages < kPagesLeast) return;
    const Nanoseconds delay = std::max(kDelay, kFixedDelays * fixed_);
    const size_t fit = epoch.pages * static_cast<size_t>(delay) / static_cast<size_t>(took);
    const size_t fresh = std::max(fit, kPagesLeast);
    const size_t wanted = std::min(fresh + epoch.rewritten, kGrowthMost * fresh);
    pages_ = ((kEpochsInMean - 1) * pages_ + wanted) / kEpochsInMean;
  }

  // The first backup has acknowledged it.
  void Acknowledged(const EpochLoad& epoch, Nanoseconds now) {
    // Only small epochs raise the estimate, or a higher limit would raise itself.
    if (epoch.pages < kPagesLeast) fixed_ += fixed_ / kRiseDivisor;
    fixed_ = fixed_ == 0 ? now - epoch.began : std::min(fixed_, now - epoch.began);
  }

  [[nodiscard]] size_t pages() const { return pages_; }

 private:
  static constexpr size_t kEpochsInMean = 4;
  static constexpr Nanoseconds kRiseDivisor = 8;

  size_t pages_ = 4 * kPagesLeast;
  Nanoseconds fixed_ = 0;  // the pause, the round trip and any fsync; 0: unknown
  Nanoseconds sent_at_ = 0;
};

}  // namespace falcon
