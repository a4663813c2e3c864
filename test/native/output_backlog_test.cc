// An active backup covers what has left without it only when its guest has produced all of it.
#include "plane/output/output_backlog.h"

#include "check.h"

namespace {

using falcon::kMillisecond;
using falcon::OutputBacklog;
using falcon::OutputPlace;

OutputPlace OfFlow(uint64_t flow, uint64_t place) { return {0, 80, flow, place}; }
OutputPlace OfFrame(uint64_t number) { return {0, 0, 0, number}; }

TEST(nobody_is_in_sync_by_default) { CHECK(!OutputBacklog().caught_up()); }

TEST(each_connection_and_frame_is_matched_to_its_end) {
  OutputBacklog backlog(7, 0);
  CHECK(backlog.caught_up());
  backlog.Add(OfFlow(1, 100), 0);
  backlog.Add(OfFlow(1, 300), 0);
  backlog.Add(OfFlow(1, 200), 0);
  backlog.Add(OfFrame(5), 0);
  backlog.Match(OfFrame(6));
  backlog.Match(OfFlow(1, 200));
  backlog.Match(OfFlow(2, 300));
  backlog.Match(OfFrame(5));
  CHECK(!backlog.caught_up());
  backlog.Match(OfFlow(1, 300));
  CHECK(backlog.caught_up());
  backlog.Add(OfFrame(8), 0);
  backlog.Match(OfFlow(1, 400));
  CHECK(!backlog.caught_up());
}

TEST(the_age_is_the_lag_under_steady_load) {
  constexpr uint64_t kLag = 5;
  OutputBacklog backlog(7, 0);
  for (uint64_t ms = 1; ms < 1000; ++ms) {
    const auto now = static_cast<falcon::Nanoseconds>(ms) * kMillisecond;
    backlog.Add(OfFlow(1, ms), now);
    if (ms > kLag) backlog.Match(OfFlow(1, ms - kLag));
    CHECK(!backlog.caught_up());
    CHECK(backlog.Age(now) <= static_cast<falcon::Nanoseconds>(kLag) * kMillisecond);
  }
  CHECK(backlog.Age(2000 * kMillisecond) > 1000 * kMillisecond);
}

TEST(an_overflow_invalidates_the_backlog) {
  OutputBacklog backlog(7, 0);
  for (uint64_t flow = 1; flow <= OutputBacklog::kMost + 1; ++flow) backlog.Add(OfFlow(flow, 1), 0);
  for (uint64_t flow = 1; flow <= OutputBacklog::kMost + 1; ++flow) backlog.Match(OfFlow(flow, 1));
  CHECK(!backlog.valid());
  CHECK(!backlog.caught_up());
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
