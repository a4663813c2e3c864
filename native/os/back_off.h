// When to retry a write that storage has refused.
#pragma once

#include <algorithm>

#include "os/clock.h"

namespace falcon {

class BackOff {
 public:
  static constexpr Nanoseconds kFirstDelay = 10 * kMillisecond;
  static constexpr Nanoseconds kLongestDelay = kSecond;

  void Failed(Nanoseconds now) {
    delay_ = std::clamp(2 * delay_, kFirstDelay, kLongestDelay);
    retry_at_ = now + delay_;
  }
  void Succeeded() { *this = {}; }

  // From a failure until the next success.
  [[nodiscard]] bool failing() const { return delay_ > 0; }
  [[nodiscard]] bool Waits(Nanoseconds now) const { return failing() && now < retry_at_; }
  [[nodiscard]] Nanoseconds retry_at() const { return retry_at_; }

 private:
  Nanoseconds delay_ = 0;
  Nanoseconds retry_at_ = 0;
};

}  // namespace falcon
