// Output that waits leaves in its order, whole, and not before it may.
#include "plane/output/held_output.h"

#include <deque>
#include <vector>

#include "check.h"
#include "os/random.h"

namespace {

using falcon::Frame;
using falcon::HeldOutput;
using Bytes = std::vector<std::byte>;

constexpr size_t kRoom = 1 << 16;

Bytes Made(size_t bytes, uint64_t number) { return Bytes(bytes, static_cast<std::byte>(number)); }

TEST(frames_leave_in_their_order_up_to_what_is_covered) {
  HeldOutput held(kRoom);
  falcon::Random random(1);
  std::deque<std::pair<uint64_t, Bytes>> waiting;
  uint64_t until = 0;
  size_t left = 0;
  for (falcon::Nanoseconds now = 1; now < 200'000; ++now) {
    if (random.Below(3) > 0 && !held.IsFull()) {
      const Bytes frame = Made(1 + random.Below(2000), held.last() + 1);
      const bool free = waiting.empty() && held.last() < until;
      REQUIRE(held.Take(frame, now) == free);
      if (!free) waiting.emplace_back(held.last(), frame);
    }
    if (random.Below(10) == 0) held.Release(until = std::max(until, held.last() - random.Below(3)));
    if (random.Below(50) == 0) until = std::min(until, held.Hold());
    for (Frame frame = held.Front(); !frame.empty(); frame = held.Front()) {
      REQUIRE(!waiting.empty());
      REQUIRE(waiting.front().first <= until);
      REQUIRE(Bytes(frame.begin(), frame.end()) == waiting.front().second);
      waiting.pop_front();
      held.Pop(now);
      ++left;
    }
    REQUIRE((waiting.empty() || waiting.front().first > until));
    REQUIRE((held.since() == 0) == waiting.empty());
  }
  CHECK(left > 10'000);
  CHECK(held.dropped() == 0);
}

TEST(what_was_not_covered_is_heard_by_nobody_when_leadership_ends) {
  HeldOutput held(kRoom);
  CHECK(!held.Take(Made(10, 1), 1));
  held.Clear();
  CHECK(held.since() == 0);
  CHECK(held.Front().empty());
  CHECK(!held.Take(Made(10, 2), 2));
  held.Release(1);
  CHECK(held.Front().empty());
  held.Release(HeldOutput::kAll);
  CHECK(held.Front().size() == 10);
  held.Pop(3);
  CHECK(held.Take(Made(10, 3), 3));
  CHECK(held.Hold() == 3);
  CHECK(!held.Take(Made(10, 4), 4));
}

TEST(single_frames_leave_before_others_that_came_earlier) {
  HeldOutput held(kRoom);
  falcon::Random random(2);
  std::deque<uint64_t> waiting;
  for (falcon::Nanoseconds now = 1; now < 100'000; ++now) {
    if (!held.IsFull()) {
      const falcon::OutputPlace place{0, 0, 1, held.last() + 1};
      REQUIRE(!held.Take(Made(1 + random.Below(2000), held.last() + 1), now, place));
      waiting.push_back(held.last());
    }
    HeldOutput::Waiting one;
    size_t seen = 0;
    for (uint64_t at = held.first(); held.Next(&at, &one); ++seen) {
      REQUIRE(seen < waiting.size());
      REQUIRE(one.number == waiting[seen]);
      REQUIRE(one.place.place == one.number);
      REQUIRE(one.frame[0] == static_cast<std::byte>(one.number));
      if (random.Below(3) > 0) continue;
      held.Remove(one.position, now);
      waiting.erase(waiting.begin() + static_cast<ptrdiff_t>(seen--));
    }
    REQUIRE(seen == waiting.size());
    REQUIRE((held.since() == 0) == waiting.empty());
  }
  CHECK(held.last() > 50'000);
  CHECK(held.dropped() == 0);
}

TEST(waits_are_counted) {
  HeldOutput held(kRoom);
  held.Release(HeldOutput::kAll);
  for (int i = 0; i < 60; ++i) CHECK(held.Take(Made(10, 1), 1));
  held.Hold();
  for (int i = 0; i < 40; ++i) CHECK(!held.Take(Made(10, 1), 0));
  held.Release(HeldOutput::kAll);
  while (!held.Front().empty()) held.Pop(3 * falcon::kMillisecond);
  CHECK(HeldOutput::WaitedAtMost(held.waits(), 0.5) == 0);
  CHECK(HeldOutput::WaitedAtMost(held.waits(), 0.99) == 4096);
}

TEST(a_buffer_without_room_drops_and_stays_whole) {
  HeldOutput held(kRoom);
  while (held.dropped() == 0) CHECK(!held.Take(Made(1500, held.last() + 1), 1));
  CHECK(held.IsFull());
  held.Release(HeldOutput::kAll);
  uint64_t number = 0;
  for (Frame frame = held.Front(); !frame.empty(); frame = held.Front()) {
    CHECK(frame.size() == 1500);
    CHECK(frame[0] == static_cast<std::byte>(++number));
    held.Pop(2);
  }
  CHECK(number + 1 == held.last());
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
