// What segments carry beside their data: urgent data, news of congestion.
#include "flow_fixture.h"

namespace falcon::test {
namespace {

// A frame with urgent data that ends `urgent` bytes behind its first.
Bytes Urgent(Bytes frame, uint16_t urgent) {
  const Packet p = ParseFrame(frame);
  frame[p.tcp_at + 13] |= std::byte{kTcpUrg};
  Store16(frame, p.tcp_at + kUrgentOffset, urgent);
  FillTcpChecksums(frame, p);
  return frame;
}

// Payloads, each with a bar behind the urgent byte that its segment tells of.
std::string Told(const std::vector<Bytes>& frames) {
  std::string told;
  for (const Bytes& frame : frames) {
    const Packet p = ParseFrame(frame);
    const std::string text = PayloadText(frame);
    for (size_t i = 0; i < text.size(); ++i) {
      told += text[i];
      if (p.Has(kTcpUrg) && p.urgent == i + 1) told += '|';
    }
    if (!text.empty()) told += ' ';
  }
  return told;
}

TEST(urgent_data_stays_urgent_for_a_guest_that_is_late) {
  for (const bool v6 : {false, true}) {
    Replica r(9000);
    r.v6 = v6;
    r.Syn();
    r.Deliver(r.Client(1, 501, kTcpAck));
    r.Deliver(Urgent(r.Client(1, 501, kTcpAck, "stop!"), 5));
    r.Deliver(Urgent(r.Client(6, 501, kTcpAck, "now!and on"), 4));
    r.sink.Clear();
    r.SynAck();
    CHECK(Told(r.sink.guest) == "stop!| now!| and on ");
    r.sink.Clear();
    r.Wait(25 * kMillisecond);  // the guest has dropped it all
    CHECK(Told(r.sink.guest) == "stop!| now!| and on ");
    r.FromGuest(r.Guest(1, 8, kTcpAck));
    r.sink.Clear();
    r.Wait(50 * kMillisecond);
    CHECK(Told(r.sink.guest) == "w!| and on ");
  }
}

TEST(urgent_data_that_is_announced_ahead_stays_so) {
  Replica r(9000);
  r.Open(500, 10);
  r.Deliver(Urgent(r.Client(1, 501, kTcpAck, std::string(20, 'a')), 30));
  CHECK(Last(r.sink.guest).Has(kTcpUrg));
  CHECK(Last(r.sink.guest).UrgentEnd() == kClientIss + 31);
  r.Deliver(Urgent(r.Client(21, 501, kTcpAck, std::string(10, 'b')), 10));
  r.sink.Clear();
  r.FromGuest(r.Guest(1, 11, kTcpAck, {}, 100));
  CHECK(Told(r.sink.guest) == "aaaaaaaaaabbbbbbbbbb| ");
}

TEST(urgent_output_is_still_urgent_when_a_new_primary_sends_it_again) {
  Replica r(9000);
  r.Open(500);
  r.FromGuest(Urgent(r.Guest(1, 1, kTcpAck, "alarm and more"), 5));
  Bytes state;
  r.table->Save(&state, r.now);
  Replica copy(9000);
  REQUIRE(copy.table->Load(state, copy.now).ok());
  for (Replica* one : {&r, &copy}) {
    one->sink.Clear();
    one->table->SetRole(FlowRole::kPrimary);
    one->table->TakeOver(one->now);
    CHECK(Told(one->sink.wire) == "alarm|  and more ");
  }
}

// ECE and CWR on SYNs and segments, and the codepoint of the IP header.
TEST(news_of_congestion_passes_both_ways) {
  constexpr uint8_t kEce = 0x40;
  for (const FlowRole role : {FlowRole::kPrimary, FlowRole::kBackup}) {
    const Seq wire = role == FlowRole::kPrimary ? 7000 : 500;
    Replica r(7000, role);
    const Bytes syn = r.Client(0, 0, kTcpSyn | kEce | kTcpCwr, {}, 64000, kSynOptions);
    Bytes admitted;
    CHECK(r.Admit(syn, &admitted) == Admission::kPropose);
    CHECK(admitted == syn);
    r.Deliver(syn);
    CHECK(r.sink.guest.back() == syn);
    r.FromGuest(r.Guest(0, 1, kTcpSyn | kTcpAck | kEce, {}, 64000, kSynOptions));
    CHECK(Last(r.sink.wire).flags == (kTcpSyn | kTcpAck | kEce));
    Bytes marked = r.Client(1, wire + 1, kTcpAck | kEce, "x");
    marked[15] = std::byte{3};
    FillIpv4Checksum(marked, 14);
    r.Deliver(marked);
    CHECK(Last(r.sink.guest).flags == (kTcpAck | kEce));
    CHECK(r.sink.guest.back()[15] == std::byte{3});
    r.FromGuest(r.Guest(1, 2, kTcpAck | kTcpCwr, "y"));
    CHECK(Last(r.sink.wire).flags == (kTcpAck | kTcpCwr));
    CHECK(Last(r.sink.wire).seq == wire + 1);
  }
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
