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
    const Nanoseconds allowed = wait.After(0);
    waits += allowed > 0 ? 1 : 0;
    if (overlaps) wait.Overlapped();
    wait.Waited(0, std::min(allowed, idle_after));
    wait.Paused(kPause);
  }
  return waits;
}

TEST(new_pages_do_not_prolong_the_wait_for_their_own_copy) {
  const EpochLoad hot{.pages = 9216, .rewritten = 9216};
  const EpochLoad fresh{.pages = 9216};
  CHECK(hot.RepeatedPartOf(10 * kPause) == 10 * kPause);
  CHECK(fresh.RepeatedPartOf(10 * kPause) == kPause);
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
  CHECK(wait.After(0) > 7 * kPause);
  CHECK(wait.After(0) <= 8 * kPause);
}

TEST(output_after_a_quiet_moment_does_not_wait_for_a_busy_guest) {
  OutputWait wait;
  Run(wait, 100, kNever);
  CHECK(wait.After(10 * kMillisecond) == 0);
  CHECK(wait.After(3 * kPause) > 7 * kPause);
  for (int epoch = 0; epoch < 10; ++epoch) wait.Waited(10 * kMillisecond, 0);
  CHECK(wait.After(0) > 7 * kPause);
}

TEST(the_wait_is_bounded) {
  OutputWait wait;
  CHECK(wait.After(0) == kMillisecond);
  wait.Paused(kSecond);
  CHECK(wait.After(0) == 20 * kMillisecond);
}

// In hundreds, after many such epochs that queue behind each other.
size_t LimitAfter(falcon::EpochLimit limit, const falcon::EpochLoad& load,
                  falcon::Nanoseconds took) {
  for (int epoch = 1; epoch <= 50; ++epoch) limit.Sent(load, epoch * took);
  return limit.pages() / 100;
}

TEST(the_page_limit_follows_the_rate_of_the_stream_and_not_its_queue) {
  CHECK(LimitAfter({}, {.pages = 20'100}, 2 * falcon::EpochLimit::kDelay) == 100);
  CHECK(LimitAfter({}, {.pages = 20'000}, falcon::kSecond) == 5);
  CHECK(LimitAfter({}, {.pages = 10}, falcon::kSecond) == falcon::EpochLimit().pages() / 100);
}

TEST(a_slow_link_does_not_stall_a_guest_that_rewrites_the_same_pages) {
  CHECK(LimitAfter({}, {.pages = 3000, .rewritten = 3000}, falcon::kSecond) > 30);
}

TEST(rewritten_pages_raise_the_limit_eightfold_at_most) {
  const Nanoseconds took = 20 * EpochLimit::kDelay;
  CHECK(LimitAfter({}, {.pages = 20'100}, took) == 10);
  CHECK(LimitAfter({}, {.pages = 20'100, .rewritten = 2000}, took) == 30);
  CHECK(LimitAfter({}, {.pages = 20'100, .rewritten = 20'100}, took) == 80);
}

TEST(a_long_round_trip_raises_the_page_limit_and_a_large_epoch_does_not) {
  falcon::EpochLimit limit;
  limit.Acknowledged({.pages = 10}, 100 * falcon::kMillisecond);
  limit.Acknowledged({.pages = 20'100}, falcon::kSecond);
  CHECK(LimitAfter(limit, {.pages = 20'100}, falcon::kSecond) == 80);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
