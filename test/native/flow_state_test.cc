// A flow table's state, copied to another replica: the copy does exactly what
// the original does, whatever comes; and a state that is not right in every
// part changes nothing.
//
//   FALCON_FUZZ_SEED=n   another run
//   FALCON_FUZZ_STATES=n copies and damaged states, more or fewer
#include <cstdlib>
#include <random>

#include "environment.h"
#include "flow_fixture.h"
#include "flow_follower.h"
#include "flow_fuzz_frames.h"
#include "os/crc32c.h"
#include "vm/lan/stations.h"

namespace falcon::test {
namespace {

constexpr size_t kHeaderBytes = 20;

// Everything that leaves a table, in order.
struct Transcript : FlowSink {
  std::vector<std::pair<bool, Bytes>> said;
  bool full = false;
  bool ToGuest(Frame frame) override {
    if (!full) said.emplace_back(true, Bytes(frame.begin(), frame.end()));
    return !full;
  }
  void ToWire(Frame frame) override { said.emplace_back(false, Bytes(frame.begin(), frame.end())); }
};

FlowOptions SmallOptions() {
  FlowOptions options;
  std::memcpy(options.vm_mac, kVmMac.data(), 6);
  options.max_flows = 24;
  options.max_half_open = 8;
  options.max_neighbours = 256;
  options.retain_bytes_per_flow = 8 << 10;
  options.retain_bytes = 64 << 10;
  options.hold_bytes_per_flow = 16 << 10;
  options.hold_bytes = 128 << 10;
  return options;
}

// A table on a clock of its own.
struct Host {
  Host(FlowRole role, Nanoseconds clock, uint64_t hash_seed) : now(clock) {
    FlowOptions options = SmallOptions();
    options.hash_seed = hash_seed;
    table = MakeFlowTable(options, &sink);
    SetRole(role);
  }
  void SetRole(FlowRole role) {
    table->SetRole(role);
    if (role == FlowRole::kPrimary) table->TakeOver(now);
  }
  Bytes Save() {
    Bytes state;
    table->Save(&state, now);
    return state;
  }
  Transcript sink;
  std::unique_ptr<FlowTable> table;
  Nanoseconds now;
};

// The same calls for one or for several tables.
class Driver {
 public:
  explicit Driver(uint64_t seed) : frames_(seed), random_(seed ^ 0x5EED) {}
  uint64_t Below(uint64_t bound) { return random_() % bound; }

  void Turn(std::span<Host* const> hosts) {
    const auto step =
        static_cast<Nanoseconds>(Below(8) == 0 ? Below(20 * kMillisecond) : Below(50'000)) +
        (Below(4000) == 0 ? static_cast<Nanoseconds>(Below(100)) * kSecond : 0);
    const uint64_t what = Below(100);
    const Bytes frame = what < 50 ? frames_.OfClient() : frames_.OfGuest(0);
    const bool full = Below(3) == 0;
    const FlowRole role = Below(2) == 0 ? FlowRole::kPrimary : FlowRole::kBackup;
    const bool change = what == 99 && Below(20) == 0;
    for (Host* host : hosts) {
      host->now += step;
      Do(host, what, frame, full);
      if (change) host->SetRole(role);
    }
  }

 private:
  static void Do(Host* host, uint64_t what, const Bytes& frame, bool full) {
    if (what < 50) {
      Bytes normalised(frame.size());
      size_t length = 0;
      if (host->table->Admit(frame, normalised, &length, host->now) == Admission::kPropose)
        host->table->Deliver(Frame(normalised).first(length), host->now);
    } else if (what < 90) {
      host->table->FromGuest(frame, host->now);
    } else if (what < 95) {
      host->table->Tick(host->now);
    } else if (what < 98) {
      host->sink.full = full;
      if (!full) host->table->GuestWritable(host->now);
    }
  }

  FuzzFrames frames_;
  std::mt19937_64 random_;
};

void Refit(Bytes* state) {
  const uint64_t length = state->size() - kHeaderBytes;
  const uint32_t crc = Crc32c(std::span(*state).subspan(kHeaderBytes));
  std::memcpy(state->data() + 8, &length, sizeof length);
  std::memcpy(state->data() + 16, &crc, sizeof crc);
}

TEST(a_copy_does_what_the_original_does) {
  const uint64_t first = FromEnvironment("FALCON_FUZZ_SEED", 1);
  const uint64_t rounds = FromEnvironment("FALCON_FUZZ_STATES", 120);
  uint64_t said = 0, resent = 0;
  for (uint64_t seed = first; seed < first + rounds; ++seed) {
    Driver driver(seed);
    const FlowRole role = seed % 2 == 0 ? FlowRole::kBackup : FlowRole::kPrimary;
    Host original(role, kStart, 0);
    Host* one[] = {&original};
    for (uint64_t turns = 2000 + driver.Below(4000); turns > 0; --turns) driver.Turn(one);
    if (driver.Below(3) == 0) original.SetRole(FlowRole::kBackup);
    const bool primary = role == FlowRole::kPrimary && driver.Below(2) == 0;
    if (primary) original.SetRole(FlowRole::kPrimary);
    if (!primary) original.SetRole(FlowRole::kBackup);

    // Its clock began earlier or later, its table hashes otherwise and was not
    // empty.
    Host copy(primary ? FlowRole::kPrimary : FlowRole::kBackup,
              kStart + static_cast<Nanoseconds>(driver.Below(1000)) * kSecond, seed % 3);
    Host* other[] = {&copy};
    for (uint64_t turns = driver.Below(1000); turns > 0; --turns) driver.Turn(other);
    copy.SetRole(primary ? FlowRole::kPrimary : FlowRole::kBackup);
    const Bytes state = original.Save();
    copy.sink.said.clear();
    REQUIRE(copy.table->Load(state, copy.now).ok());
    copy.table->stations().Load(original.table->stations().bytes());
    CHECK(copy.sink.said.empty());
    const FlowCounters a = original.table->counters(), b = copy.table->counters();
    CHECK(a.flows == b.flows);
    CHECK(a.half_open == b.half_open);
    CHECK(a.held_bytes == b.held_bytes);
    CHECK(a.retained_bytes == b.retained_bytes);
    CHECK(b.flows_opened - b.flows_closed <= b.flows);

    original.sink.said.clear();
    original.sink.full = copy.sink.full = false;
    Host* both[] = {&original, &copy};
    for (int turns = 0; turns < 3000; ++turns) {
      driver.Turn(both);
      if (original.sink.said != copy.sink.said) {
        return Fail(__FILE__, __LINE__,
                    "FALCON_FUZZ_SEED=" + std::to_string(seed) + ": another answer in turn " +
                        std::to_string(turns));
      }
      said += original.sink.said.size();
      original.sink.said.clear();
      copy.sink.said.clear();
    }
    resent += copy.table->counters().retained_resent + copy.table->counters().reoffered;
    // Byte for byte, but for the places of waiting SYNs, which follow the hash.
    if (seed % 3 == 0) CHECK(original.Save() == copy.Save());
  }
  CHECK(said > rounds * 1000);
  CHECK(resent > rounds);
}

TEST(a_damaged_state_changes_nothing) {
  const uint64_t first = FromEnvironment("FALCON_FUZZ_SEED", 1);
  const uint64_t rounds = FromEnvironment("FALCON_FUZZ_STATES", 120);
  uint64_t refused = 0, taken = 0;
  for (uint64_t seed = first; seed < first + rounds; ++seed) {
    Driver driver(seed);
    Host original(seed % 2 == 0 ? FlowRole::kPrimary : FlowRole::kBackup, kStart, 0);
    Host* one[] = {&original};
    for (int turns = 0; turns < 3000; ++turns) driver.Turn(one);
    const Bytes state = original.Save();
    Host target(FlowRole::kBackup, kStart, 0);
    Host* other[] = {&target};
    for (int turns = 0; turns < 200; ++turns) driver.Turn(other);
    for (int damage = 0; damage < 60; ++damage) {
      Bytes bent = state;
      const uint64_t how = driver.Below(8);
      if (how == 0) bent.resize(driver.Below(bent.size()));
      if (how == 1) bent.insert(bent.end(), 1 + driver.Below(30), std::byte{0});
      for (uint64_t times = how < 2 ? 0 : 1 + driver.Below(how < 5 ? 1 : 6); times > 0; --times) {
        const uint64_t value = driver.Below(4);
        bent[driver.Below(bent.size())] = value == 0   ? std::byte{0}
                                          : value == 1 ? std::byte{0xFF}
                                                       : static_cast<std::byte>(driver.Below(256));
      }
      const bool fitted = driver.Below(10) != 0 && bent.size() >= kHeaderBytes;
      if (fitted) Refit(&bent);
      const Bytes before = target.Save();
      const Status status = target.table->Load(bent, target.now);
      if (!status.ok()) {
        ++refused;
        CHECK(std::string(status.code()) == "FLOW_STATE");
        CHECK(!status.detail().empty());
        CHECK(target.Save() == before);
        continue;
      }
      ++taken;
      CHECK((fitted || bent == state));
      // Whatever passed, the table lives with it.
      for (int turns = 0; turns < 100; ++turns) driver.Turn(other);
      const FlowCounters c = target.table->counters();
      CHECK(c.held_bytes <= SmallOptions().hold_bytes);
      CHECK(c.retained_bytes <= SmallOptions().retain_bytes);
    }
    if (Failures() > 0) return Fail(__FILE__, __LINE__, "FALCON_FUZZ_SEED=" + std::to_string(seed));
  }
  CHECK(refused > rounds * 10);
  CHECK(taken > rounds * 5);
}

TEST(a_mirror_follows_every_step_and_pauses_and_loads) {
  for (uint64_t seed = 1; seed <= 4; ++seed) {
    Driver driver(seed);
    Host host(seed % 2 == 0 ? FlowRole::kPrimary : FlowRole::kBackup, kStart, seed);
    Host* one[] = {&host};
    Follower follower;
    Bytes earlier = host.Save();
    Bytes proposal(kMaxFrameBytes);
    for (int turn = 0; turn < 3000 && Failures() == 0; ++turn) {
      driver.Turn(one);
      const uint64_t what = driver.Below(300);
      if (what == 0) earlier = host.Save();
      if (what == 1) CHECK(host.table->Load(earlier, host.now).ok());
      if (what == 2) host.table->Stood(kMillisecond, host.now);
      if (what == 3) (void)host.table->TakeProposal(proposal);
      if (what == 4) host.table->HasAnswered(host.now);
      if (what > 250 && !host.table->ReleasedBefore().empty()) host.table->ReleasedLogged();
      follower.Follow(*host.table, host.now, what == 5);
    }
  }
}

TEST(a_damaged_delta_changes_nothing) {
  Driver driver(1);
  Host host(FlowRole::kBackup, kStart, 0), target(FlowRole::kBackup, kStart, 0);
  Host* one[] = {&host};
  Follower follower;
  follower.Follow(*host.table, host.now);
  int refused = 0, taken = 0;
  for (int round = 0; round < 100; ++round) {
    for (int turn = 0; turn < 30; ++turn) driver.Turn(one);
    Bytes delta;
    host.table->SaveChanges(&delta, false, host.now);
    const Bytes before = follower.Assembled();
    for (int damage = 0; damage < 20; ++damage) {
      Follower copy = follower;
      Bytes bent = delta;
      bent[driver.Below(bent.size())] ^= static_cast<std::byte>(1 + driver.Below(255));
      if (damage % 4 == 0) bent.resize(kHeaderBytes + driver.Below(bent.size() - kHeaderBytes));
      CHECK(!copy.mirror.Apply(bent).ok());
      Refit(&bent);
      if (copy.mirror.Apply(bent).ok()) {
        taken += target.table->Load(copy.Assembled(), target.now).ok();
        continue;
      }
      ++refused;
      CHECK(copy.Assembled() == before);
      CHECK(copy.mirror.Apply(delta).ok());
    }
    REQUIRE(follower.mirror.Apply(delta).ok());
  }
  CHECK(refused > 500);
  CHECK(taken > 100);
}

TEST(a_delta_out_of_sequence_is_refused) {
  Replica a(7000), b(9000);
  const auto next = [](Replica& r, bool all) {
    ++r.port;
    r.Open(500);
    Bytes delta;
    r.table->SaveChanges(&delta, all, r.now);
    return delta;
  };
  const Bytes first = next(a, true), second = next(a, false), third = next(a, false);
  const Bytes other_first = next(b, true), other_second = next(b, false);
  Follower follower;
  FlowMirror& mirror = follower.mirror;
  CHECK(std::string(mirror.Apply(second).code()) == "FLOW_STATE");
  CHECK(follower.Assembled().empty());
  CHECK(mirror.Apply(first).ok());
  CHECK(!mirror.Apply(third).ok());
  CHECK(!mirror.Apply(other_second).ok());
  CHECK(mirror.Apply(second).ok());
  CHECK(!mirror.Apply(second).ok());
  CHECK(mirror.Apply(third).ok());
  CHECK(mirror.Apply(other_first).ok());
  CHECK(mirror.Apply(other_second).ok());
  follower.Follow(*b.table, b.now);
}

// The sizes of the deltas of an idle second, a handshake, a request with its
// response, and a reset.
std::vector<size_t> DeltaSizes(size_t max_flows, int idle, int lingering) {
  FlowOptions options;
  options.max_flows = max_flows;
  Replica r(7000, FlowRole::kPrimary, options);
  const auto exchange = [&r] {
    r.Deliver(r.Client(1, 7001, kTcpAck, "question"));
    r.FromGuest(r.Guest(1, 9, kTcpAck, "answer"));
  };
  for (int i = 0; i < idle + lingering; ++i, ++r.port) {
    r.Open(7000);
    exchange();
    if (i >= idle) r.Deliver(r.Client(9, 7007, kTcpRst));
  }
  CHECK(r.table->counters().flows == static_cast<size_t>(idle + lingering));
  Follower follower;
  follower.Follow(*r.table, r.now);
  std::vector<size_t> sizes;
  r.Wait(kSecond);
  sizes.push_back(follower.Follow(*r.table, r.now));
  r.Open(7000);
  sizes.push_back(follower.Follow(*r.table, r.now));
  exchange();
  sizes.push_back(follower.Follow(*r.table, r.now));
  r.Deliver(r.Client(9, 7007, kTcpRst));
  sizes.push_back(follower.Follow(*r.table, r.now));
  return sizes;
}

TEST(a_delta_does_not_grow_with_idle_connections_or_the_table) {
  const auto sizes = DeltaSizes(16, 1, 1);
  CHECK(sizes == DeltaSizes(4096, 1000, 1000));
  CHECK(sizes[0] < 64);
  CHECK(sizes[2] < 800);
}

TEST(held_and_retained_bytes_are_sent_once) {
  Replica r(7000);
  r.Open(7000);
  Follower follower;
  follower.Follow(*r.table, r.now);
  for (Seq i = 0; i < 100; ++i) {
    // Each side acknowledges half of what the other sends.
    const std::string text(1000, static_cast<char>(i));
    r.Deliver(r.Client(1 + i * 1000, 7001 + i * 500, kTcpAck, text));
    r.FromGuest(r.Guest(1 + i * 1000, 1 + i * 500, kTcpAck, text));
    CHECK(follower.Follow(*r.table, r.now) < 4000);  // held, retained, and the output ring
  }
  CHECK(r.table->counters().held_bytes > 50'000);
  CHECK(r.table->counters().retained_bytes > 50'000);
}

// Two guests that count by numbers of their own.
TEST(facts_are_equal_where_guests_have_said_the_same) {
  Replica a(7000), b(9000);
  const auto facts = [](const Replica& r) {
    std::vector<FlowFacts> out;
    r.table->Facts(&out);
    return out;
  };
  const auto equal = [&] {
    const auto x = facts(a), y = facts(b);
    return x.size() == y.size() &&
           std::memcmp(x.data(), y.data(), x.size() * sizeof(FlowFacts)) == 0;
  };
  for (Replica* r : {&a, &b}) {
    r->Syn();
    r->SynAck();
    CHECK(facts(*r).empty());  // half-open
    r->Deliver(r->Client(1, 501, kTcpAck));
    r->FromGuest(r->Guest(1, 1, kTcpAck, "hello"));
  }
  REQUIRE(facts(a).size() == 1);
  CHECK(equal());
  CHECK(facts(a)[0].wire_iss == 500);
  CHECK(facts(a)[0].said == 506);
  a.FromGuest(a.Guest(6, 1, kTcpAck, "more"));
  CHECK(!equal());
  b.FromGuest(b.Guest(6, 1, kTcpAck, "more"));
  CHECK(equal());
  a.Deliver(a.Client(1, 510, kTcpAck));
  CHECK(!equal());
  for (Replica* r : {&a, &b}) r->Deliver(r->Client(1, 510, kTcpRst | kTcpAck));
  CHECK(facts(a).empty());
  CHECK(facts(b).empty());  // closed
}

TEST(every_prefix_is_refused) {
  Replica a(7000, FlowRole::kPrimary);
  a.Open(7000);
  a.FromGuest(a.Guest(1, 1, kTcpAck | kTcpPsh, "kept until it is acknowledged"));
  Bytes state;
  a.table->Save(&state, a.now);
  Replica b(9000);
  for (size_t length = 0; length < state.size(); length += length < 2000 ? 1 : 97) {
    Bytes part(state.begin(), state.begin() + static_cast<ptrdiff_t>(length));
    CHECK(!b.table->Load(part, b.now).ok());
    if (length < kHeaderBytes) continue;
    Refit(&part);
    CHECK(!b.table->Load(part, b.now).ok());
  }
  CHECK(b.table->counters().flows == 0);
  CHECK(b.table->Load(state, b.now).ok());
  CHECK(b.table->counters().flows == 1);
}

TEST(tables_of_another_size_or_version_are_refused) {
  Replica a(7000);
  a.Open(500);
  Bytes state;
  a.table->Save(&state, a.now);
  FlowOptions smaller;
  smaller.max_flows = 100;
  Replica b(9000, FlowRole::kBackup, smaller);
  CHECK(!b.table->Load(state, b.now).ok());
  state[4] ^= std::byte{1};
  Replica c(9000);
  CHECK(!c.table->Load(state, c.now).ok());
}

// The primary's table goes to a backup, which takes over: what the client has
// not acknowledged comes from the copy, in the same numbers.
TEST(the_copy_of_a_primary_can_take_over) {
  Replica a(7000, FlowRole::kPrimary);
  a.Open(7000);
  a.Deliver(a.Client(1, 7001, kTcpAck | kTcpPsh, "question"));
  a.FromGuest(a.Guest(1, 9, kTcpAck | kTcpPsh, "answer"));
  Bytes state;
  a.table->Save(&state, a.now);
  Replica b(1);
  b.now = kStart + 1000 * kSecond;
  REQUIRE(b.table->Load(state, b.now).ok());
  b.table->SetRole(FlowRole::kPrimary);
  b.table->TakeOver(b.now);
  REQUIRE(b.sink.wire.size() == 1);
  CHECK(PayloadText(b.sink.wire[0]) == "answer");
  CHECK(ParseFrame(b.sink.wire[0]).seq == 7001);
  b.iss = 7000;  // its guest is the other's
  b.Deliver(b.Client(9, 7007, kTcpAck | kTcpPsh, "next"));
  REQUIRE(b.sink.guest.size() == 1);
  CHECK(ParseFrame(b.sink.guest[0]).ack == 7007);
  CHECK(PayloadText(b.sink.guest[0]) == "next");
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
