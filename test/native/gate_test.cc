// The lease, and the gate that it holds open.
#include "plane/gate.h"

#include "check.h"

namespace {

using namespace falcon;

const GateOptions kOptions;

struct Leader {
  Leader() {
    gate.Begin(now);
    gate.Arm();
  }
  // A heartbeat round that a quorum acknowledges after a while.
  void Round(Nanoseconds answered_after = kMillisecond) {
    now = std::max(now, gate.next_heartbeat());
    CHECK(gate.Beat(now, now));
    now += answered_after;
    gate.Acknowledged(gate.round());
  }
  Gate gate{kOptions};
  Nanoseconds now = kSecond;
};

TEST(the_lease_counts_from_when_the_round_was_sent) {
  Leader l;
  CHECK(!l.gate.Open(l.now));
  l.Round(10 * kMillisecond);
  CHECK(l.gate.lease_end() == l.now - 10 * kMillisecond + kOptions.lease);
  CHECK(l.gate.Open(l.now));
  CHECK(l.gate.MayRelease(l.now));
  CHECK(!l.gate.MayRelease(l.gate.lease_end()));
}

constexpr Nanoseconds kSleep = 300 * kMillisecond;

TEST(an_idle_primary_beats_slowly_only_under_a_stretched_lease) {
  Leader l;
  const auto interval = [&](uint32_t echoed) {
    l.now = std::max(l.now, l.gate.next_heartbeat());
    CHECK(l.gate.Beat(l.now, l.now));
    l.gate.Acknowledged(l.gate.round(), echoed);
    return l.gate.next_heartbeat() - l.now;
  };
  l.gate.SetStretch(4);
  l.gate.SetIdle(kSleep);
  CHECK(interval(1) == kOptions.heartbeat_interval);
  CHECK(interval(4) == kOptions.heartbeat_interval);
  CHECK(interval(4) == kOptions.lease);
  l.gate.SetIdle(0);
  CHECK(l.gate.next_heartbeat() <= l.now);
  CHECK(interval(4) == std::min(4 * kOptions.heartbeat_interval, kOptions.lease / 2));
  l.gate.SetStretch(1);
  CHECK(interval(1) == kOptions.heartbeat_interval);
}

TEST(a_sleeping_decider_is_given_its_sleep_and_no_more) {
  Leader l;
  l.gate.SetStretch(4);
  l.gate.SetIdle(kSleep);
  const Nanoseconds stalled = l.now + kSleep + kOptions.decider_stall;
  CHECK(l.gate.Beat(stalled - kOptions.lease, l.now));
  CHECK(!l.gate.Beat(stalled, l.now));
}

TEST(a_lease_that_is_given_up_counts_for_nothing_again) {
  Leader l;
  l.Round();
  CHECK(l.gate.Open(l.now));
  const uint64_t before = l.gate.round();
  l.gate.Surrender();
  CHECK(!l.gate.MayRelease(l.now));
  CHECK(!l.gate.Beat(l.now + kSecond, l.now + kSecond));
  l.gate.Reclaim();
  l.gate.Acknowledged(before);  // what peers acknowledged before the surrender
  CHECK(!l.gate.MayRelease(l.now));
  l.Round();
  CHECK(l.gate.MayRelease(l.now));
}

TEST(a_lease_becomes_shorter_at_once_and_longer_by_the_next_round) {
  Leader l;
  l.Round();
  CHECK(l.gate.Open(l.now));
  const Nanoseconds sent = l.gate.lease_end() - kOptions.lease;
  l.gate.SetTimes(kMillisecond, 4 * kMillisecond);
  CHECK(l.gate.lease_end() == sent + 4 * kMillisecond);
  CHECK(!l.gate.MayRelease(sent + 4 * kMillisecond));
  CHECK(l.gate.Beat(l.now, l.now));
  CHECK(l.gate.next_heartbeat() == l.now + kMillisecond);
  l.gate.SetTimes(kMillisecond, kSecond);
  l.gate.Acknowledged(l.gate.round());  // by somebody who may wait by the times before
  CHECK(l.gate.lease_end() == sent + 4 * kMillisecond);
  l.Round(0);
  CHECK(l.gate.lease_end() == l.now + kSecond);
  l.gate.Surrender();
  l.gate.SetTimes(kMillisecond, 2 * kSecond);
  CHECK(l.gate.lease_end() == 0);
  CHECK(!l.gate.MayRelease(l.now));
}

TEST(a_stretched_lease_needs_peers_that_wait_as_long) {
  Leader l;
  l.gate.SetStretch(4);
  l.Round(0);
  CHECK(l.gate.lease_end() == l.now + kOptions.lease);
  CHECK(!l.gate.Level());
  l.gate.Acknowledged(l.gate.round(), 4);
  CHECK(l.gate.lease_end() == l.now + 4 * kOptions.lease);
  CHECK(l.gate.Level());
  l.gate.SetStretch(2);
  CHECK(l.gate.lease_end() == l.now + 2 * kOptions.lease);
  // Its sender may have heard a round with the lower factor since.
  l.gate.SetStretch(4);
  l.gate.Acknowledged(l.gate.round(), 4);
  CHECK(l.gate.lease_end() == l.now + 2 * kOptions.lease);
}

TEST(without_decisions_there_are_no_heartbeats) {
  Leader l;
  const Nanoseconds decided = l.now;
  CHECK(!l.gate.Beat(decided + kOptions.lease + kOptions.decider_stall, decided));
  l.now = decided + kOptions.lease + kOptions.decider_stall;
  l.Round();
}

TEST(a_gate_without_a_guest_is_armed_anew) {
  Leader l;
  l.Round();
  CHECK(l.gate.Open(l.now));
  l.gate.Shut();
  l.Round();
  CHECK(!l.gate.MayRelease(l.now));
  CHECK(!l.gate.Open(l.now));
  l.gate.Arm();
  CHECK(l.gate.Open(l.now));
  CHECK(l.gate.MayRelease(l.now));
  l.gate.Close();
  CHECK(!l.gate.MayRelease(l.now));
  CHECK(l.gate.lease_end() == 0);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
