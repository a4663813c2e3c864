// A follower that is far behind, on a model of a link with an unbounded queue.
#include "plane/replication/feed_window.h"

#include <algorithm>
#include <cstdint>
#include <deque>
#include <utility>

#include "check.h"

namespace {

using falcon::FeedWindow;
using falcon::kMillisecond;
using falcon::kSecond;
using falcon::Nanoseconds;

constexpr Nanoseconds kStep = kMillisecond / 10;

struct Outcome {
  double used_share = 0;   // of the link's rate
  Nanoseconds waited = 0;  // by a heartbeat in the link's queue, at most
};

class Link {
 public:
  explicit Link(Nanoseconds round_trip) : round_trip_(round_trip) {}

  Outcome Run(uint64_t bytes_per_second, Nanoseconds duration) {
    Outcome outcome;
    const double before = carried_;
    const double per_ns = static_cast<double>(bytes_per_second) / kSecond;
    for (const Nanoseconds end = now_ + duration; now_ < end; now_ += kStep) {
      for (; !reports_.empty() && reports_.front().first <= now_; reports_.pop_front())
        consumed_ = reports_.front().second;
      window_.Observe(posted_, consumed_, now_);
      posted_ += window_.Room(posted_, consumed_);
      const double queued = static_cast<double>(posted_) - carried_;
      outcome.waited = std::max(outcome.waited, static_cast<Nanoseconds>(queued / per_ns));
      carried_ += std::min(queued, per_ns * kStep);
      if (static_cast<uint64_t>(carried_) - reported_ < FeedWindow::kReportedBytes) continue;
      reported_ = static_cast<uint64_t>(carried_);
      reports_.emplace_back(now_ + round_trip_, reported_);
    }
    outcome.used_share = (carried_ - before) / (per_ns * static_cast<double>(duration));
    return outcome;
  }

 private:
  Nanoseconds round_trip_;
  Nanoseconds now_ = kSecond;
  FeedWindow window_;
  uint64_t posted_ = 0, reported_ = 0, consumed_ = 0;
  double carried_ = 0;
  std::deque<std::pair<Nanoseconds, uint64_t>> reports_;
};

TEST(the_link_is_used_and_heartbeats_do_not_wait_behind_the_log) {
  for (const uint64_t rate : {1'250'000, 12'500'000, 1'250'000'000}) {
    for (const Nanoseconds round_trip : {kStep, 2 * kMillisecond, 20 * kMillisecond}) {
      Link link(round_trip);
      link.Run(rate, 3 * kSecond);
      const Outcome outcome = link.Run(rate, 5 * kSecond);
      CHECK(outcome.used_share > 0.95);
      CHECK(outcome.waited < 100 * kMillisecond);
    }
  }
}

TEST(the_window_follows_a_link_that_becomes_slow) {
  Link link(2 * kMillisecond);
  link.Run(12'500'000, 2 * kSecond);
  link.Run(1'250'000, 2 * kSecond);
  CHECK(link.Run(1'250'000, 2 * kSecond).waited < 100 * kMillisecond);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
