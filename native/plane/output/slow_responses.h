// Tracks whether responses have recently been held for long.
//
// A checkpoint contains the input that the guest has read since the previous one, so a saturating
// upload delays every response in proportion to its TCP window. The window is therefore smaller
// while responses are slow (FlowEngine::WindowForWire).
#pragma once

#include "os/clock.h"

namespace falcon {

class SlowResponses {
 public:
  static constexpr Nanoseconds kSlowAfter = 10 * kMillisecond;
  static constexpr Nanoseconds kRememberedFor = kSecond;

  // `held_since`: when the oldest held frame was sent by the guest; 0: none is held.
  void Observe(Nanoseconds held_since, Nanoseconds now) {
    if (held_since != 0 && now - held_since > kSlowAfter) until_ = now + kRememberedFor;
    recent_ = now < until_;
  }
  // As of the last Observe.
  [[nodiscard]] bool recent() const { return recent_; }

 private:
  Nanoseconds until_ = 0;
  bool recent_ = false;
};

}  // namespace falcon
