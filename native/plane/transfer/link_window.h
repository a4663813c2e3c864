// How much of a resync may be outstanding on a link. Heartbeats wait behind it, so it is no more
// than the link has lately carried in 100 ms.
#pragma once

#include <algorithm>
#include <cstddef>

#include "os/clock.h"

namespace falcon {

class LinkWindow {
 public:
  [[nodiscard]] size_t Room(size_t outstanding_bytes) const {
    const size_t window = std::max({kLeastBytes, previous_bytes_, current_bytes_});
    return window - std::min(window, outstanding_bytes);
  }

  void Completed(size_t bytes, Nanoseconds now) {
    if (now - since_ >= kInterval) {
      previous_bytes_ = now - since_ < 2 * kInterval ? current_bytes_ : 0;
      current_bytes_ = 0;
      since_ = now;
    }
    current_bytes_ += bytes;
  }

 private:
  static constexpr Nanoseconds kInterval = 100 * kMillisecond;
  static constexpr size_t kLeastBytes = 256 << 10;

  Nanoseconds since_ = 0;
  size_t previous_bytes_ = 0, current_bytes_ = 0;
};

}  // namespace falcon
