// When a checkpoint waits for the guest to become idle.
#include "plane/stream/output_wait.h"

#include <algorithm>

#include "check.h"
#include "plane/stream/epoch_limit.h"

namespace {

using namespace falcon;

constexpr Nanoseconds kPause = 500 * kMicrosecond;
constexpr Nanoseconds kSoon = 100 * kMicrosecond;
constexpr Nanoseconds kNever = kSecond;

// Returns how many of the epochs waited.
int Run(OutputWait& wait, int epochs, Nanoseconds idle_after, bool overlaps = false) {
  int waits = 0;
  for (int epoch = 0; epoch < epochs; ++epoch) {
    const Nanoseconds allowed = wait.next();
    waits += allowed > 0 ? 1 : 0;
    if (overlaps) wait.Overlapped();
    wait.Waited(std::min(allowed, idle_after));
    wait.Paused(kPause);
  }
  return waits;
}

TEST(a_sequential_client_rarely_waits) {
  OutputWait wait;
  CHECK(Run(wait, 4, kSoon) == 4);
  CHECK(Run(wait, 320, kSoon) == 10);
}

TEST(concurrent_clients_share_checkpoints_after_one_that_came_too_soon) {
  OutputWait wait;
  Run(wait, 10, kSoon);
  CHECK(Run(wait, 100, kSoon, true) == 99);
}

TEST(a_guest_that_becomes_busy_keeps_its_share_of_time) {
  OutputWait wait;
  Run(wait, 10, kSoon);
  Run(wait, 32, kNever);
  CHECK(Run(wait, 100, kNever) == 100);
  CHECK(wait.next() > 7 * kPause);
  CHECK(wait.next() <= 8 * kPause);
}

TEST(the_wait_is_bounded) {
  OutputWait wait;
  CHECK(wait.next() == kMillisecond);
  wait.Paused(kSecond);
  CHECK(wait.next() == 20 * kMillisecond);
}

TEST(the_page_limit_follows_the_rate_of_the_stream_and_not_its_queue) {
  using falcon::EpochLimit;
  EpochLimit limit;
  falcon::Nanoseconds now = 0;
  const auto settle = [&](size_t pages, falcon::Nanoseconds took) {
    for (int epoch = 0; epoch < 50; ++epoch) limit.Sent(pages, 0, now += took);
    return limit.pages();
  };
  CHECK(settle(20'100, 2 * EpochLimit::kDelay) / 100 == 100);
  CHECK(settle(10, falcon::kSecond) / 100 == 100);
  CHECK(settle(20'000, 10 * falcon::kSecond) == EpochLimit::kPagesLeast);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
