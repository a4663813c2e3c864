// How much of the log may be on its way to one follower. Heartbeats and votes share the connection,
// so it is what the follower has lately taken in 50 ms and one and a half round trips. They then
// wait for about 50 ms at most, however far behind the follower is.
//
// It goes by the follower's reports, and not by completions as fabric/link_window.h does: those
// say nothing of the queues of TCP and of the network.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>

#include "os/clock.h"

namespace falcon {

// Good for one stream. Positions are those of its ring.
class FeedWindow {
 public:
  static constexpr size_t kLeastBytes = 32 << 10;
  // A follower reports at once that it has taken so much.
  static constexpr size_t kReportedBytes = kLeastBytes / 2;

  // The bytes that may be posted now.
  [[nodiscard]] size_t Room(uint64_t posted, uint64_t consumed) const {
    return bytes_ - std::min<uint64_t>(bytes_, posted - consumed);
  }

  void Observe(uint64_t posted, uint64_t consumed, Nanoseconds now) {
    TimeRoundTrip(posted, consumed, now);
    const Nanoseconds interval = kQueueing + round_trip_ * 3 / 2;
    if (now - since_ >= interval) {
      previous_bytes_ = now - since_ < 2 * interval ? seen_ - counted_from_ : 0;
      counted_from_ = seen_;
      since_ = now;
    }
    seen_ = consumed;
    bytes_ = std::max<uint64_t>({kLeastBytes, previous_bytes_, consumed - counted_from_});
  }

 private:
  static constexpr Nanoseconds kQueueing = 50 * kMillisecond;
  static constexpr Nanoseconds kRoundTripMost = 200 * kMillisecond;

  // A sample includes the queue that this window causes. So only one that began with little on its
  // way may raise the estimate.
  void TimeRoundTrip(uint64_t posted, uint64_t consumed, Nanoseconds now) {
    if (timed_ != 0 && consumed >= timed_) {
      round_trip_ = std::min(now - timed_since_, timed_alone_ ? kRoundTripMost : round_trip_);
      timed_ = 0;
    }
    if (timed_ != 0 || posted - consumed < kReportedBytes) return;
    timed_ = posted;
    timed_since_ = now;
    timed_alone_ = bytes_ < 2 * kLeastBytes;
  }

  uint64_t bytes_ = kLeastBytes;
  Nanoseconds since_ = 0;
  uint64_t counted_from_ = 0, seen_ = 0;  // consumed when this interval began, and last
  uint64_t previous_bytes_ = 0;           // consumed in the interval before
  Nanoseconds round_trip_ = 0;
  uint64_t timed_ = 0;  // the position whose report is waited for; 0: none
  Nanoseconds timed_since_ = 0;
  bool timed_alone_ = false;
};

}  // namespace falcon
