// Connections that pass without a flow, where output waits for the backups.
#include "flow_fixture.h"
#include "vm/packet/frame_content.h"
#include "vm/packet/pass_mark.h"

namespace falcon::test {
namespace {

const Bytes kWithTimestamps = FromHex("020405b40402080a000000010000000001030307");
const Bytes kSigned = FromHex("01011312000102030405060708090a0b0c0d0e0f020405b4");

FlowOptions Covered() {
  FlowOptions options;
  options.synchronised = true;
  options.watched_port = 6379;
  return options;
}

// A primary and an active backup with one log.
struct Pair {
  explicit Pair(const FlowOptions& options)
      : primary(7000, FlowRole::kPrimary, options), backup(9000, FlowRole::kBackup, options) {}

  bool Log(const Bytes& frame) {
    Bytes logged;
    if (primary.Admit(frame, &logged) != Admission::kPropose) return false;
    primary.Deliver(logged);
    backup.Deliver(logged);
    return true;
  }
  bool Syn(const Bytes& options = kWithTimestamps) {
    return Log(primary.Client(0, 0, kTcpSyn, {}, 64000, options));
  }
  [[nodiscard]] bool Received(const Bytes& frame) const {
    return primary.sink.guest.back() == frame && backup.sink.guest.back() == frame;
  }
  [[nodiscard]] bool HasFlows(uint64_t count) const {
    return primary.table->counters().flows == count && backup.table->counters().flows == count;
  }
  // The whole of a short connection arrives and leaves unchanged, and nothing of it early.
  bool Passes(const Bytes& options = kWithTimestamps) {
    const Bytes syn = primary.Client(0, 0, kTcpSyn, "fast open", 64000, options);
    const Bytes answer = primary.Guest(0, 1, kTcpSyn | kTcpAck, {}, 64000, options);
    const Bytes data = primary.Client(1, 7001, kTcpAck, "data", 64000, options);
    const Bytes ack = primary.Guest(1, 5, kTcpAck);
    primary.sink.Clear();
    if (!Log(syn) || !Received(syn)) return false;
    primary.FromGuest(answer);
    if (!Log(data) || !Received(data)) return false;
    primary.FromGuest(ack);
    return primary.sink.wire == std::vector{answer, ack} && primary.sink.at_once == 0;
  }

  Replica primary, backup;
};

TEST(an_acknowledgement_of_a_connection_that_the_guest_opened_waits) {
  Replica primary(7000, FlowRole::kPrimary, Covered());
  primary.FromGuest(primary.Guest(1, 5000, kTcpAck));
  CHECK(primary.sink.wire.size() == 1);
  CHECK(primary.sink.at_once == 0);
  CHECK(ContentOf(primary.Guest(1, 5000, kTcpAck)) != ContentOf(primary.Guest(1, 4000, kTcpAck)));
  CHECK(ContentOf(primary.Guest(1, 5000, kTcpAck, "x")) !=
        ContentOf(primary.Guest(1, 4000, kTcpAck, "x")));
  CHECK(ContentOf(primary.Guest(1, 5000, kTcpAck, {}, 1)) ==
        ContentOf(primary.Guest(1, 5000, kTcpAck, {}, 2)));
}

TEST(with_passive_backups_all_options_pass) {
  FlowOptions options = Covered();
  options.passes_all = true;
  Pair pair(options);
  CHECK(pair.Passes());
  CHECK(pair.HasFlows(0));
}

TEST(a_signed_connection_passes_and_an_ordinary_one_gets_a_flow) {
  Pair pair(Covered());
  CHECK(pair.Passes(kSigned));
  CHECK(pair.HasFlows(0));
  ++pair.primary.port;
  CHECK(!pair.Passes());
  CHECK(pair.HasFlows(1));
}

TEST(a_connection_to_another_machine_passes) {
  FlowOptions options = Covered();
  options.own_addresses = {HostAddress(false, 5)};
  Pair pair(options);
  CHECK(pair.Passes());
  CHECK(pair.HasFlows(0));
}

TEST(thirty_thousand_connections_are_served_and_none_is_reset) {
  Pair pair(Covered());
  for (int i = 0; i < 30000; ++i) {
    Replica& primary = pair.primary;
    primary.port = static_cast<uint16_t>(1024 + i);
    primary.now += 10 * kMillisecond;  // the first ones are idle for long
    primary.sink.Clear();
    REQUIRE(pair.Syn());
    primary.SynAck();
    REQUIRE(pair.Log(primary.Client(1, 7001, kTcpAck, "x")));
    REQUIRE(primary.sink.wire.size() == 1);
    REQUIRE(!Last(primary.sink.wire).Has(kTcpRst));
    REQUIRE(Last(primary.sink.guest).PayloadBytes() == 1);
  }
  const FlowCounters counters = pair.primary.table->counters();
  CHECK(pair.HasFlows(4096));
  CHECK(counters.passed == 30000 - 4096);
  CHECK(counters.evicted_idle + counters.refused_full + counters.ends_proposed == 0);
}

// Admits `count` SYNs, `apart` from each other, before the first is delivered. Then each client
// completes its handshake. Returns how many connections the table has reset.
uint64_t ResetsInBurst(Replica& primary, uint16_t count, Nanoseconds apart) {
  std::vector<Bytes> log(count);
  for (primary.port = 1; primary.port <= count; ++primary.port) {
    primary.now += apart;
    const Bytes syn = primary.Client(0, 0, kTcpSyn);
    CHECK(primary.Admit(syn, &log[primary.port - 1]) == Admission::kPropose);
  }
  for (const Bytes& syn : log) primary.Deliver(syn);
  for (primary.port = 1; primary.port <= count; ++primary.port) {
    primary.SynAck();
    Bytes ack;
    if (primary.Admit(primary.Client(1, 7001, kTcpAck), &ack) == Admission::kPropose)
      primary.Deliver(ack);
  }
  const FlowCounters counters = primary.table->counters();
  return counters.evicted_half_open + counters.refused_full + counters.ends_proposed;
}

TEST(an_abandoned_handshake_makes_no_room_for_a_whole_burst) {
  Replica primary(7000, FlowRole::kPrimary, Covered());
  primary.Deliver(primary.Client(0, 0, kTcpSyn));
  primary.now += 5 * kSecond;
  CHECK(ResetsInBurst(primary, 4000, 0) == 1);  // the abandoned one
}

TEST(syns_that_wait_long_for_delivery_still_count) {
  Replica primary(7000, FlowRole::kPrimary, Covered());
  CHECK(ResetsInBurst(primary, 4000, 2 * kMillisecond) == 0);
}

TEST(a_burst_that_fills_the_table_loses_no_connection) {
  FlowOptions options = Covered();
  options.max_flows = options.max_half_open;
  Replica primary(7000, FlowRole::kPrimary, options);
  CHECK(ResetsInBurst(primary, 4000, 0) == 0);
}

TEST(a_flood_of_syns_costs_no_client_its_options) {
  Pair pair(Covered());
  for (pair.primary.port = 1; pair.primary.port < 2000; ++pair.primary.port) REQUIRE(pair.Syn());
  CHECK(pair.Passes());
  CHECK(pair.primary.table->counters().cookies_sent == 0);
}

TEST(a_syn_that_passed_a_full_table_passes_again_and_is_known_to_the_pool) {
  FlowOptions options = Covered();
  options.max_flows = 1;
  Pair pair(options);
  Replica& primary = pair.primary;
  REQUIRE(pair.Syn());
  primary.SynAck();
  REQUIRE(pair.Log(primary.Client(1, 7001, kTcpAck)));
  const Bytes reset = primary.Client(1, 0, kTcpRst);
  ++primary.port;
  Bytes syn = primary.Client(0, 0, kTcpSyn, {}, 64000, kWithTimestamps);
  syn.resize(syn.size() + 2);
  Bytes logged;
  Bytes pooled;
  REQUIRE(primary.Admit(syn, &logged) == Admission::kPropose);
  REQUIRE(pair.backup.Admit(syn, &pooled) == Admission::kPropose);
  CHECK(HasPassMark(logged, ParseFrame(logged)));
  logged.resize(CleanSyn(logged, ParseFrame(logged)));
  CHECK(logged == pooled);
  CHECK(pair.Log(reset));
  CHECK(pair.Passes());
}

TEST(a_flow_follows_its_client_to_another_mac_address_of_the_guest) {
  Pair pair(Covered());
  Replica& primary = pair.primary;
  REQUIRE(pair.Syn());
  primary.SynAck();
  pair.backup.SynAck();
  REQUIRE(pair.Log(primary.Client(1, 7001, kTcpAck)));
  Bytes ack = primary.Guest(1, 1, kTcpAck);
  Bytes data = primary.Client(1, 7001, kTcpAck, "data");
  ack[11] = data[5] = std::byte{77};
  primary.FromGuest(ack);
  CHECK(pair.Log(data));
  CHECK(Last(pair.backup.sink.guest).ack == 9001);
}

TEST(a_jumbo_segment_passes_whole) {
  FlowOptions options = Covered();
  options.mtu = 9000;
  Pair pair(options);
  const Bytes data = pair.primary.Client(1, 555, kTcpAck, std::string(8000, 'x'));
  CHECK(pair.Log(data));
  CHECK(pair.Received(data));
}

TEST(a_port_with_immediate_output_keeps_its_flows) {
  FlowOptions options = Covered();
  options.passes_all = true;
  options.immediate_ports = {6379};
  Pair pair(options);
  CHECK(pair.Syn(kSigned));
  CHECK(pair.HasFlows(1));
}

TEST(a_client_cannot_set_the_mark) {
  Pair pair(Covered());
  Bytes syn = pair.primary.Client(0, 0, kTcpSyn);
  const Packet packet = ParseFrame(syn);
  syn.resize(syn.size() + kPassMarkBytes);
  CHECK(AddPassMark(syn, packet) == syn.size());
  CHECK(pair.Log(syn));
  CHECK(pair.HasFlows(1));
}

TEST(a_flow_gives_way_when_the_guest_forwards_its_syn) {
  Pair pair(Covered());
  REQUIRE(pair.Syn());
  REQUIRE(pair.HasFlows(1));
  for (Replica* one : {&pair.primary, &pair.backup}) one->FromGuest(Bytes(one->sink.guest.back()));
  CHECK(pair.HasFlows(0));
  CHECK(pair.primary.table->counters().refuses_since == 0);
  const Bytes data = pair.primary.Client(1, 555, kTcpAck, "data");
  CHECK(pair.Log(data));
  CHECK(pair.Received(data));
  ++pair.primary.port;
  CHECK(pair.Passes());
}

TEST(a_flow_gives_way_when_another_machine_has_answered) {
  Pair pair(Covered());
  REQUIRE(pair.Syn());
  const Bytes data = pair.primary.Client(1, 555, kTcpAck, "data");
  CHECK(pair.Log(data));
  CHECK(pair.Received(data));
  CHECK(pair.HasFlows(0));
}

TEST(a_flow_gives_way_to_the_answer_to_a_syn_that_passed) {
  Pair pair(Covered());
  REQUIRE(pair.Syn());
  Replica& primary = pair.primary;
  primary.FromGuest(primary.Guest(0, 1, kTcpSyn | kTcpAck, {}, 64000, kWithTimestamps));
  CHECK(primary.table->counters().flows == 0);
  CHECK(primary.sink.at_once == 0);
}

TEST(a_silent_service_is_noticed_without_flows) {
  FlowOptions options = Covered();
  options.passes_all = true;
  Pair pair(options);
  Replica& primary = pair.primary;
  REQUIRE(pair.Syn());
  CHECK(primary.table->counters().refuses_since == kStart);
  primary.SynAck();
  REQUIRE(pair.Log(primary.Client(1, 7001, kTcpAck, "PING")));
  primary.FromGuest(primary.Guest(1, 5, kTcpAck));
  CHECK(primary.table->counters().refuses_since == 0);
  CHECK(primary.table->counters().asked_since == kStart);
  primary.FromGuest(primary.Guest(1, 5, kTcpAck, "PONG"));
  REQUIRE(pair.Log(primary.Client(1, 7001, kTcpAck, "PING")));  // again
  CHECK(primary.table->counters().asked_since == 0);
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
