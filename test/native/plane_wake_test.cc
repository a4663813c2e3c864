// What wakes a data plane, and that input is never left without a doorbell or a deadline.
#include <poll.h>

#include "frame_builder.h"
#include "plane/spin_policy.h"
#include "plane_pair.h"

namespace {

using namespace falcon;
using namespace falcon::test;

constexpr size_t kRing = 8 << 10;

// A primary and a backup with running guests. The test takes the place of their QEMUs.
struct Cluster : Pair {
  explicit Cluster(bool force = true, bool holds_output = false)
      : Pair(kRing, 3, true, force, {.lazy_completions = true}, {}, holds_output) {
    CHECK(Lead());
    for (PeerId i = 0; i < 2; ++i) {
      member[i].plane->SetGuest(GuestMode::kRunning, 0);
      taps[i].Attach(member[i].rings, FALCON_RING_INGRESS, member[i].rings.to_falcond_fd());
    }
    primary.AdmitInput(true);
    Settle();
  }
  // A broadcast arrives at a member's tap. True if that rings its doorbell.
  bool Arrive(PeerId i) {
    CHECK(taps[i].Push(Bytes(60, std::byte{0xFF})));
    taps[i].Ring();
    pollfd bell{member[i].rings.to_falcond_fd(), POLLIN, 0};
    const bool rung = poll(&bell, 1, 0) == 1;
    DrainDoorbell(bell.fd);
    return rung;
  }
  PlaneSnapshot SnapshotOf(PeerId i) {
    PlaneSnapshot snapshot;
    member[i].plane->FillSnapshot(&snapshot);
    return snapshot;
  }
  DataPlane& primary = *member[0].plane;
  RingProducer taps[2];
};

TEST(frames_that_arrive_during_an_fsync_share_the_next_commit) {
  for (const bool force : {true, false}) {
    Cluster cluster(force);
    const PlaneSnapshot before = cluster.SnapshotOf(0);
    for (int i = 0; i < 10; ++i) {
      CHECK(!cluster.primary.ArmWake());
      CHECK(cluster.Arrive(0) == (i == 0 || !force));
      cluster.primary.DisarmWake();
      cluster.Poll(0);
    }
    cluster.Settle();
    CHECK(cluster.primary.commit_op() == before.commit_op + 10);
    CHECK(cluster.SnapshotOf(0).records_posted == before.records_posted + (force ? 2 : 10));
  }
}

TEST(input_waits_for_a_commit_only_until_a_deadline) {
  Cluster cluster;
  cluster.Arrive(0);
  cluster.Poll(0);
  cluster.Arrive(0);
  CHECK(!cluster.primary.ArmWake());
  const Nanoseconds deadline = cluster.primary.NextDeadline(cluster.clock.now);
  CHECK(deadline == cluster.clock.now + InputBatch::kLongestWait);
  cluster.clock.now = deadline;
  cluster.Poll(0);
  CHECK(cluster.primary.last_op() == cluster.primary.commit_op() + 2);
}

TEST(a_commit_just_before_the_sleep_does_not_leave_the_doorbell_off) {
  Cluster cluster;
  cluster.Arrive(0);
  cluster.Poll(0);
  CHECK(!cluster.primary.ArmWake());
  cluster.Settle();
  CHECK(cluster.primary.NextDeadline(cluster.clock.now) == cluster.clock.now);
}

TEST(a_backup_pools_flooded_frames_without_a_doorbell) {
  Cluster cluster;
  CHECK(!cluster.member[1].plane->ArmWake());
  CHECK(!cluster.Arrive(1));
  cluster.Poll(1);
  CHECK(cluster.SnapshotOf(1).pool_frames == 1);
}

TEST(a_backup_acknowledges_before_its_fsync_only_to_free_the_ring) {
  for (const size_t bytes : {size_t{56}, kRing / 4}) {
    Cluster cluster;
    REQUIRE(cluster.primary.Propose(EntryKind::kNoop, Bytes(bytes)));
    cluster.Poll(0);
    cluster.network.DeliverEverything();
    cluster.Poll(1);
    CHECK(cluster.network.Pending(1, 0) == (bytes == 56 ? 0 : 1));
    cluster.Settle();
    CHECK(cluster.primary.commit_op() == cluster.primary.last_op());
  }
}

TEST(an_active_backup_reports_single_input_with_its_response_or_at_a_deadline) {
  for (const bool responds : {true, false}) {
    Cluster cluster(true, true);
    Member& backup = cluster.member[1];
    cluster.primary.ReleaseOutput(1, {1, false, {{1, 0, 0}}});
    cluster.clock.now += 20 * kMillisecond;  // the next heartbeat says that the log is deferred
    cluster.Settle();
    cluster.Arrive(0);
    cluster.Poll(0);
    cluster.network.DeliverEverything();
    cluster.Poll(1);
    cluster.Poll(1);
    REQUIRE(backup.plane->last_op() == cluster.primary.last_op());
    const size_t writes = cluster.network.Pending(1, 0);
    const Nanoseconds deadline = backup.plane->NextDeadline(cluster.clock.now);
    CHECK(deadline <= cluster.clock.now + kMillisecond);
    RingProducer guest;
    guest.Attach(backup.rings, FALCON_RING_EGRESS, backup.rings.to_falcond_fd());
    if (responds) {
      REQUIRE(guest.Push(Bytes(60)));
    } else {
      cluster.clock.now += kMillisecond;
    }
    cluster.Poll(1);
    CHECK(cluster.network.Pending(1, 0) == writes + 1);
    cluster.clock.now += kMillisecond;
    cluster.Poll(1);
    CHECK(cluster.network.Pending(1, 0) == writes + 1);
  }
}

TEST(spinning_stops_while_it_finds_nothing_and_resumes_when_it_does) {
  SpinPolicy policy;
  const auto spins_of_1000 = [&](int short_wait_every) {
    int spins = 0;
    for (int wait = 1; wait <= 1000; ++wait) {
      if (policy.ShouldSpin()) ++spins;
      if (policy.ShouldSpin() && wait % short_wait_every == 0) {
        policy.Hit();
      } else {
        policy.Slept();
      }
    }
    return spins;
  };
  CHECK(spins_of_1000(1) == 1000);
  CHECK(spins_of_1000(50) < 100);
  CHECK(spins_of_1000(2) > 950);
}

TEST(output_causes_no_timer_wake_up) {
  Cluster cluster;
  Member& backup = cluster.member[1];
  RingProducer guest;
  guest.Attach(backup.rings, FALCON_RING_EGRESS, backup.rings.to_falcond_fd());
  REQUIRE(guest.Push(Bytes(60)));
  cluster.Poll(1);
  cluster.Poll(1);
  CHECK(guest.Empty());
  CHECK(backup.plane->NextDeadline(cluster.clock.now) > cluster.clock.now + kMillisecond);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
