// Heartbeats and votes beside a fabric whose queue does not move.
#include <utility>
#include <vector>

#include "check.h"
#include "plane_pair.h"

namespace falcon::test {
namespace {

constexpr size_t kBulkRing = 256 << 10;

// Returns how many messages the side channel has carried.
int CarryUrgent(Pair& pair, PeerId from) {
  int carried = 0;
  for (const PlaneEvent& event : std::exchange(pair.member[from].plane->events(), {})) {
    if (event.kind != PlaneEvent::Kind::kUrgent) continue;
    pair.member[event.peer].plane->TakeBeat(from, event.bytes);
    ++carried;
  }
  return carried;
}

// The fabric delivers nothing meanwhile.
int PassTime(Pair& pair, Nanoseconds time) {
  int carried = 0;
  for (const Nanoseconds until = pair.clock.now + time; pair.clock.now < until;) {
    pair.clock.now += kMillisecond;
    for (PeerId member = 0; member < 2; ++member) {
      pair.Poll(member);
      carried += CarryUrgent(pair, member);
    }
  }
  return carried;
}

bool ProposeBulk(Pair& pair) {
  return pair.member[0].plane->Propose(EntryKind::kNoop, std::vector<std::byte>(32 << 10));
}

bool HasLease(Pair& pair) {
  PlaneSnapshot snapshot;
  pair.member[0].plane->FillSnapshot(&snapshot);
  return snapshot.lease_end > pair.clock.now;
}

TEST(the_lease_outlasts_bulk_data_but_not_a_fabric_that_has_stopped) {
  Pair pair(kBulkRing);
  REQUIRE(pair.Lead());
  REQUIRE(ProposeBulk(pair));
  CHECK(PassTime(pair, 300 * kMillisecond) > 0);
  CHECK(HasLease(pair));
  PassTime(pair, kSecond);
  CHECK(!HasLease(pair));
}

TEST(an_idle_fabric_has_no_side_channel) {
  Pair pair(kBulkRing);
  REQUIRE(pair.Lead());
  pair.member[0].plane->SendUrgent(1, std::vector<std::byte>(8));
  CHECK(PassTime(pair, 100 * kMillisecond) == 0);
  CHECK(!HasLease(pair));
}

TEST(a_member_that_has_promised_a_later_view_renews_no_lease) {
  Pair pair(kBulkRing);
  REQUIRE(pair.Lead());
  REQUIRE(ProposeBulk(pair));
  pair.member[1].plane->Promise(2);
  CHECK(PassTime(pair, 100 * kMillisecond) > 0);
  CHECK(!HasLease(pair));
}

// In a second, with a lease throughout.
uint64_t HeartbeatsSent(bool guests) {
  Pair pair(kBulkRing, 3, guests);
  CHECK(pair.Lead());
  const uint64_t before = pair.member[0].fabric->counters().writes;
  for (int ms = 0; ms < 1000; ++ms) {
    pair.clock.now += kMillisecond - 20 * kMicrosecond;
    for (PeerId member = 0; member < 2; ++member) {
      pair.Poll(member);
      pair.network.DeliverEverything();
    }
    CHECK(HasLease(pair));
  }
  return pair.member[0].fabric->counters().writes - before;
}

TEST(a_witness_gets_fewer_heartbeats_and_still_grants_the_lease) {
  CHECK(HeartbeatsSent(false) < HeartbeatsSent(true) * 3 / 4);
}

TEST(a_vote_passes_bulk_data) {
  Pair pair(kBulkRing);
  REQUIRE(pair.Lead());
  REQUIRE(ProposeBulk(pair));
  pair.Poll(0);
  pair.member[0].plane->events().clear();
  pair.member[0].plane->SendUrgent(1, std::vector<std::byte>(8));
  CHECK(pair.Count(0, PlaneEvent::Kind::kUrgent) == 1);
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
