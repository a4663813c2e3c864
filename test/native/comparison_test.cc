// Output leaves by what other guests have said: whoever was first, however segments were cut, and
// nothing that was said otherwise, by an earlier guest, or on an earlier connection.
#include "plane/output/comparison.h"

#include "check.h"
#include "os/random.h"
#include "plane/output/habits.h"

namespace {

using falcon::Comparison;
using falcon::OutputMark;
using falcon::OutputPlace;

constexpr uint64_t kSince = 7;
constexpr uint32_t kSlot = 3;
constexpr uint64_t kFlow = 1001;

OutputMark At(uint64_t place, uint64_t flow = kFlow) { return {flow, place, 31 * place + flow}; }
OutputPlace Place(uint64_t place, uint64_t flow = kFlow) { return {kSlot, 80, flow, place}; }

TEST(whoever_comes_first) {
  Comparison comparison(3, 16);
  comparison.Own(At(100), kSlot);
  CHECK(!comparison.HasSaid(1, kSince, Place(100)));
  comparison.Theirs(1, kSince, At(100));
  CHECK(comparison.HasSaid(1, kSince, Place(100)));
  CHECK(comparison.HasSaid(1, kSince, Place(40)));
  CHECK(!comparison.HasSaid(1, kSince, Place(101)));
  CHECK(!comparison.HasSaid(2, kSince, Place(100)));
  comparison.Theirs(1, kSince, At(200));
  CHECK(!comparison.HasSaid(1, kSince, Place(200)));
  comparison.Own(At(200), kSlot);
  CHECK(comparison.HasSaid(1, kSince, Place(200)));
  CHECK(comparison.differing() == 0);
}

TEST(many_connections_do_not_get_in_each_others_way) {
  constexpr uint32_t kFlows = 1000;
  Comparison comparison(2, kFlows);
  falcon::Random random(1);
  uint64_t said = 0, missed = 0;
  for (uint64_t place = 10; place < 60; place += 10) {
    for (uint32_t slot = 0; slot < kFlows; ++slot) {
      const OutputMark mark = At(place, slot + 1);
      const bool first = random.Below(2) == 0;
      if (first) comparison.Theirs(1, kSince, mark);
      comparison.Own(mark, slot);
      if (!first) comparison.Theirs(1, kSince, mark);
      ++said;
      missed += comparison.HasSaid(1, kSince, {slot, 80, slot + 1, place}) ? 0 : 1;
    }
  }
  CHECK(said == 5 * kFlows);
  CHECK(missed == 0);
}

TEST(what_differs_is_told_until_it_is_another_guest) {
  Comparison comparison(3, 16);
  comparison.Own(At(100), kSlot);
  OutputMark other = At(100);
  ++other.hash;
  comparison.Theirs(1, kSince, other);
  CHECK(!comparison.HasSaid(1, kSince, Place(100)));
  CHECK(comparison.Differs(1, kSince));
  CHECK(comparison.differing() == 2);
  CHECK(!comparison.Differs(1, kSince + 1));
  CHECK(!comparison.Differs(2, kSince));
  // A copy speaks, and what the guest before it said counts no more, whenever it comes.
  comparison.Theirs(1, kSince + 1, At(120));
  CHECK(comparison.differing() == 0);
  comparison.Theirs(1, kSince, At(100));
  CHECK(!comparison.HasSaid(1, kSince, Place(100)));
  CHECK(!comparison.HasSaid(1, kSince + 1, Place(100)));
  comparison.Own(At(120), kSlot);
  CHECK(comparison.HasSaid(1, kSince + 1, Place(120)));
}

TEST(a_place_of_the_table_is_used_by_another_connection) {
  Comparison comparison(2, 16);
  comparison.Own(At(100), kSlot);
  comparison.Theirs(1, kSince, At(100));
  CHECK(!comparison.HasSaid(1, kSince, Place(10, kFlow + 1)));
}

TEST(frames_of_no_connection_count_once_each) {
  Comparison comparison(3, 16);
  const auto heard = [](uint64_t content) { return OutputMark{0, content, 0}; };
  comparison.Theirs(1, kSince, heard(55));
  const OutputPlace first = comparison.OwnFrame(55), second = comparison.OwnFrame(55);
  CHECK(comparison.HasSaid(1, kSince, first));
  CHECK(!comparison.HasSaid(1, kSince, second));
  comparison.Theirs(1, kSince, heard(55));
  CHECK(comparison.HasSaid(1, kSince, second));
  CHECK(!comparison.HasSaid(2, kSince, first));
  const OutputPlace unlike = comparison.OwnFrame(0);
  for (int i = 0; i < 5000; ++i) static_cast<void>(comparison.OwnFrame(100 + i));
  CHECK(!comparison.HasSaid(1, kSince, unlike));
  CHECK(!comparison.HasSaid(1, kSince, first));
}

TEST(frames_that_a_copy_has_count_no_more) {
  Comparison comparison(3, 16);
  const OutputMark heard{0, 55, 0};
  for (int i = 0; i < 5; ++i) static_cast<void>(comparison.OwnFrame(55));
  comparison.Theirs(1, kSince, heard);
  comparison.Captured(kSince + 1);
  const OutputPlace behind = comparison.OwnFrame(55);
  comparison.Theirs(1, kSince, heard);
  comparison.Theirs(1, kSince + 1, {0, 77, 0});
  CHECK(!comparison.HasSaid(1, kSince + 1, behind));
  comparison.Theirs(1, kSince + 1, heard);
  CHECK(comparison.HasSaid(1, kSince + 1, behind));
}

TEST(a_guest_that_a_repair_replaces_covers_nothing) {
  Comparison comparison(3, 16);
  comparison.Theirs(1, kSince, At(100));
  comparison.Replace(1, kSince);
  comparison.Theirs(1, kSince, At(200));
  for (const uint64_t place : {100U, 200U}) comparison.Own(At(place), kSlot);
  CHECK(!comparison.HasSaid(1, kSince, Place(100)));
  comparison.Repaired(1, kSince, 0);
  CHECK(!comparison.HasSaid(1, kSince, Place(100)));
  comparison.Theirs(1, kSince, At(200));
  CHECK(comparison.HasSaid(1, kSince, Place(200)));
}

TEST(a_guest_whose_repair_has_failed_differs) {
  Comparison comparison(3, 16);
  comparison.Replace(1, kSince);
  comparison.NotRepaired(1, kSince);
  comparison.Repaired(1, kSince, 0);
  comparison.Own(At(100), kSlot);
  comparison.Theirs(1, kSince, At(100));
  CHECK((comparison.Differs(1, kSince) && !comparison.HasSaid(1, kSince, Place(100))));
}

TEST(what_differs_again_is_expected_to) {
  falcon::Habits habits;
  falcon::Nanoseconds now = falcon::kSecond;
  const uint64_t kind = falcon::Habits::KindOf(kFlow, 100'000, 80);
  habits.Differed(kind, now);
  CHECK(!habits.WillDiffer(kind, now));
  habits.Differed(kind, now += falcon::kSecond);
  CHECK(habits.WillDiffer(kind, now));
  CHECK(!habits.WillDiffer(kind, now + falcon::kSecond));
  habits.Differed(kind, now += 2 * falcon::kSecond);
  CHECK(habits.WillDiffer(kind, now + falcon::kSecond));
  CHECK(!habits.WillDiffer(falcon::Habits::KindOf(kFlow + 1, 100'000, 80), now));
  habits.Differed(kind, now += 60 * falcon::kSecond);
  CHECK(!habits.WillDiffer(kind, now));
  CHECK(falcon::Habits::KindOf(1, 10, 80) == falcon::Habits::KindOf(2, 20, 80));
}

TEST(differences_on_many_connections_to_a_port_are_expected_on_all) {
  falcon::Habits habits;
  const auto kind = [](uint64_t flow, uint16_t port) {
    return falcon::Habits::KindOf(flow, 100'000, port);
  };
  falcon::Nanoseconds now = falcon::kSecond;
  CHECK(!habits.Differed(kind(1, 80), now));
  CHECK(habits.Differed(kind(2, 80), now += 100 * falcon::kMillisecond));
  CHECK(habits.WillDiffer(kind(3, 80), now));
  CHECK(!habits.WillDiffer(kind(4, 22), now));
  habits.Expire(now += 500 * falcon::kMillisecond);
  CHECK(!habits.WillDiffer(kind(3, 80), now));
  CHECK(habits.Differed(kind(5, 80), now += 100 * falcon::kMillisecond));
}

TEST(marks_that_wait_at_the_same_time_do_not_evict_each_other) {
  constexpr uint32_t kFlows = 2000;
  Comparison comparison(3, kFlows);
  falcon::Random random(1);
  std::vector<uint64_t> flows(kFlows);
  for (uint64_t& flow : flows) flow = 1 + random.Below(uint64_t{1} << 60);
  uint64_t missed = 0;
  for (uint64_t place = 10; place <= 200; place += 10) {
    // Member 1 is ahead of the primary, member 2 behind it.
    for (const uint64_t flow : flows) comparison.Theirs(1, kSince, At(place, flow));
    for (uint32_t slot = 0; slot < kFlows; ++slot) comparison.Own(At(place, flows[slot]), slot);
    for (const uint64_t flow : flows) comparison.Theirs(2, kSince, At(place, flow));
    for (uint32_t slot = 0; slot < kFlows; ++slot) {
      const OutputPlace output{slot, 80, flows[slot], place};
      if (!comparison.HasSaid(1, kSince, output) || !comparison.HasSaid(2, kSince, output))
        ++missed;
    }
  }
  CHECK(missed == 0);
}

TEST(one_difference_is_reported_once) {
  Comparison comparison(3, 16);
  const auto differ = [&](falcon::PeerId member, uint64_t since, uint64_t place) {
    comparison.Theirs(member, since, {kFlow, place, 1});
    return comparison.TakeDifference();
  };
  for (const uint64_t place : {100u, 200u, 300u}) comparison.Own(At(place), kSlot, kFlow);
  CHECK(differ(1, kSince, 100) == kFlow);
  CHECK(differ(2, kSince, 100) == 0);
  CHECK(differ(1, kSince, 200) == 0);
  CHECK(comparison.Differs(1, kSince));
  CHECK(comparison.Differs(2, kSince));
  CHECK(differ(1, kSince + 1, 300) == kFlow);
}

TEST(a_date_header_does_not_make_every_response_wait_for_a_checkpoint) {
  falcon::Habits habits;
  int expected = 0;
  for (int response = 0; response < 1000; ++response) {
    const falcon::Nanoseconds now = falcon::kSecond + response * falcon::kSecond / 100;
    if (habits.WillDiffer(kFlow, now)) ++expected;
    if (response % 100 == 0) habits.Differed(kFlow, now);
  }
  CHECK(expected == 0);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
