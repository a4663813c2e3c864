// Segments in another wrapping: as IP fragments, and quoted by ICMP errors.
#include <random>

#include "flow_fixture.h"
#include "flow_fuzz_frames.h"
#include "vm/lan/ingress_pool.h"
#include "vm/packet/large_frame.h"

namespace falcon::test {
namespace {

// What the table proposes of a packet's fragments.
std::vector<Bytes> Proposed(Replica* r, const std::vector<Bytes>& pieces) {
  std::vector<Bytes> proposed;
  for (const Bytes& piece : pieces) {
    Bytes frame;
    if (r->Admit(piece, &frame) == Admission::kPropose) proposed.push_back(frame);
  }
  return proposed;
}

std::string Letters(size_t count) {
  std::string text(count, 'a');
  for (size_t i = 0; i < count; ++i) text[i] = static_cast<char>('a' + i % 23);
  return text;
}

TEST(a_fragmented_upload_reaches_every_guest) {
  for (const bool v6 : {false, true}) {
    Replica primary(7000, FlowRole::kPrimary), backup(9000);
    for (Replica* r : {&primary, &backup}) {
      r->v6 = v6;
      r->Open(7000);
    }
    Seq at = 1;
    for (uint16_t i = 0; i < 300; ++i, at += 1000) {
      const Bytes whole = primary.Client(at, 7001, kTcpAck | kTcpPsh, Letters(1000));
      const auto proposed = Proposed(&primary, InFragments(whole, 504, i));
      REQUIRE(proposed.size() == 1);
      for (Replica* r : {&primary, &backup}) {
        r->Deliver(proposed[0]);
        CHECK(PayloadText(r->sink.guest.back()) == Letters(1000));
        CHECK(Last(r->sink.guest).ack == r->iss + 1);
        r->FromGuest(r->Guest(1, at + 1000, kTcpAck));
      }
    }
    const FlowCounters c = primary.table->counters();
    CHECK(c.reassembled == 300);
    CHECK(c.fragments == 900);
    CHECK(c.fragments_lost == 0);
    CHECK(backup.table->counters().diverged == 0);
    CHECK(backup.table->counters().held_bytes == 0);
  }
}

TEST(whatever_their_order_fragments_become_the_same_frame_on_every_tap) {
  std::mt19937 random(1);
  for (const bool v6 : {false, true}) {
    Replica primary(7000, FlowRole::kPrimary), backup(9000);
    primary.v6 = backup.v6 = v6;
    auto pool = MakeIngressPool({});
    for (uint16_t i = 0; i < 200; ++i) {
      const Bytes whole = primary.Client(i, 1, kTcpAck, Letters(200 + i * 7));
      auto pieces = InFragments(whole, 8 + 8 * (random() % 60), i);
      std::ranges::shuffle(pieces, random);
      const auto proposed = Proposed(&primary, pieces);
      std::ranges::shuffle(pieces, random);
      const auto seen = Proposed(&backup, pieces);
      REQUIRE(proposed.size() == 1);
      CHECK(proposed == seen);
      CHECK(TcpChecksumsAreRight(proposed[0], ParseFrame(proposed[0])));
      CHECK(PayloadText(proposed[0]) == PayloadText(whole));
      pool->Saw(seen[0], i);
      pool->Logged(proposed[0], i);
      CHECK(pool->frames() == 0);
      Bytes again;  // at take-over, what the pool still has is judged once more
      CHECK(backup.Admit(seen[0], &again) == Admission::kPropose);
      CHECK(again == seen[0]);
    }
  }
}

TEST(overlapping_broken_and_late_fragments_make_nothing) {
  for (const bool v6 : {false, true}) {
    Replica r(7000, FlowRole::kPrimary);
    r.v6 = v6;
    const Bytes whole = r.Client(1, 1, kTcpAck, Letters(1000));
    const auto pieces = InFragments(whole, 400), other = InFragments(whole, 240);
    CHECK(Proposed(&r, {pieces[0], other[1], pieces[1], pieces[2]}).empty());
    CHECK(r.table->counters().fragments_lost == 1);
    // A repeated fragment is none that overlaps, as long as it says the same.
    auto next = InFragments(whole, 400, 8);
    CHECK(Proposed(&r, {next[0], next[0], next[2], next[1]}).size() == 1);
    next = InFragments(whole, 400, 9);
    Bytes forged = next[0];
    forged.back() ^= std::byte{1};
    CHECK(Proposed(&r, {next[0], forged, next[1], next[2]}).empty());
    // Longer than its last fragment says, or than any packet.
    next = InFragments(whole, 400, 10);
    Bytes beyond = next[1];
    const size_t offset_at = v6 ? 54 + 2 : 14 + 6;
    Store16(beyond, offset_at, v6 ? 0x2001 : 0x2000 | 0x400);
    if (!v6) FillIpv4Checksum(beyond, 14);
    CHECK(Proposed(&r, {next[2], beyond}).empty());
    Store16(beyond, offset_at, v6 ? 0xFFF9 : 0x2000 | 0x1FFF);
    if (!v6) FillIpv4Checksum(beyond, 14);
    CHECK(r.Admit(beyond) == Admission::kNotForUs);
    // Half a packet is forgotten in time.
    next = InFragments(whole, 400, 11);
    CHECK(Proposed(&r, {next[0], next[1]}).empty());
    r.now += 31 * kSecond;
    CHECK(Proposed(&r, {next[2]}).empty());
    CHECK(Proposed(&r, {next[0], next[1]}).size() == 1);
  }
}

TEST(a_flood_of_fragments_is_bounded_and_newer_packets_get_through) {
  FlowOptions options;
  options.max_fragmented = 4;
  Replica r(7000, FlowRole::kPrimary, options);
  const Bytes whole = r.Client(1, 1, kTcpAck, Letters(1000));
  for (uint16_t id = 100; id < 1100; ++id) (void)r.Admit(InFragments(whole, 600, id)[0]);
  CHECK(r.table->counters().fragments_lost == 996);
  CHECK(Proposed(&r, InFragments(whole, 600, 1)).size() == 1);
}

TEST(fragmented_syns_are_cleaned_and_damaged_segments_refused) {
  Replica r(7000, FlowRole::kPrimary);
  const Bytes options = FromHex("020405b40402080a78a527f4000000000103030a");
  const auto proposed = Proposed(&r, InFragments(r.Client(0, 0, kTcpSyn, {}, 64000, options), 24));
  REQUIRE(proposed.size() == 1);
  Bytes plain;
  CHECK(r.Admit(r.Client(0, 0, kTcpSyn, {}, 64000, options), &plain) == Admission::kPropose);
  CHECK(Frame(proposed[0]).subspan(34).size() == Frame(plain).subspan(34).size());
  CHECK(std::equal(plain.begin() + 34, plain.end(), proposed[0].begin() + 34));
  auto damaged = InFragments(r.Client(1, 1, kTcpAck, Letters(100)), 64, 8);
  damaged[1].back() ^= std::byte{1};
  CHECK(Proposed(&r, damaged).empty());
}

TEST(datagrams_in_fragments_pass_as_they_are) {
  Replica r(7000);
  for (Bytes piece : InFragments(r.Client(1, 1, kTcpAck, Letters(1000)), 504)) {
    piece[14 + 9] = std::byte{17};
    FillIpv4Checksum(piece, 14);
    Bytes admitted;
    CHECK(r.Admit(piece, &admitted) == Admission::kPropose);
    CHECK(admitted == piece);
    r.Deliver(piece);
    CHECK(r.sink.guest.back() == piece);
    r.FromGuest(piece);
    CHECK(r.sink.wire.back() == piece);
  }
  CHECK(r.table->counters().fragments == 0);
}

// A segment that no network card takes in one piece.
TEST(a_segment_larger_than_the_guest_takes_comes_in_several) {
  for (const bool v6 : {false, true}) {
    Replica r(9000);
    r.v6 = v6;
    r.Open(500);
    Say say{.v6 = v6, .seq = kClientIss + 1, .ack = 501, .payload = Text(Letters(5000))};
    say.flags = kTcpAck | kTcpPsh | kTcpFin | kTcpUrg | kTcpCwr;
    Bytes whole = Make(say);
    const size_t tcp = ParseFrame(whole).tcp_at;
    Store16(whole, tcp + kUrgentOffset, 2000);
    FillTcpChecksums(whole, ParseFrame(whole));
    const auto proposed = Proposed(&r, InFragments(whole, 1400));
    REQUIRE(proposed.size() == 1);
    r.Deliver(proposed[0]);
    REQUIRE(r.sink.guest.size() == 4);
    std::string text;
    Seq next = kClientIss + 1;
    for (const Bytes& frame : r.sink.guest) {
      const Packet p = ParseFrame(frame);
      CHECK(frame.size() <= 1514);
      CHECK(p.seq == next);
      CHECK(p.ack == 9001);
      CHECK(p.Has(kTcpCwr) == (&frame == &r.sink.guest.front()));
      CHECK(p.Has(kTcpFin) == (&frame == &r.sink.guest.back()));
      CHECK(p.Has(kTcpFin) == p.Has(kTcpPsh));
      CHECK(p.Has(kTcpUrg) == (text.size() < 2000));
      if (p.Has(kTcpUrg)) CHECK(p.UrgentEnd() == kClientIss + 2001);
      text += PayloadText(frame);
      next += p.SeqLength();
    }
    CHECK(text == Letters(5000));
  }
}

// What a replica's guest gets of a large frame with 5,000 bytes and an MSS of 1,000.
std::vector<Bytes> DeliveredOfLargeFrame(bool v6, bool guest_takes_it, uint8_t flags) {
  Replica r(9000);
  r.v6 = v6;
  r.sink.large_frames = guest_takes_it;
  r.Open(500);
  Say say{.v6 = v6, .seq = kClientIss + 1, .ack = 501, .payload = Text(Letters(5000))};
  say.flags = flags;
  Bytes large = Make(say);
  const size_t bytes = large.size();
  large.resize(bytes + 64);
  large.resize(AppendMss(large, bytes, 1000));
  for (const Bytes& proposed : Proposed(&r, {large})) r.Deliver(proposed);
  std::string text;
  for (const Bytes& frame : r.sink.guest) {
    CHECK(ParseFrame(frame).ack == 9001);
    text += PayloadText(frame);
  }
  CHECK(text == Letters(5000));
  return r.sink.guest;
}

TEST(a_large_frame_is_translated_whole_for_a_guest_that_takes_it) {
  for (const bool v6 : {false, true}) {
    const auto frames = DeliveredOfLargeFrame(v6, true, kTcpAck | kTcpPsh);
    REQUIRE(frames.size() == 1);
    CHECK(MssOf(frames[0]) == 1000);
  }
}

TEST(a_large_frame_is_cut_at_its_mss_for_other_guests_and_with_special_flags) {
  for (const bool v6 : {false, true}) {
    CHECK(DeliveredOfLargeFrame(v6, false, kTcpAck).size() == 5);
    CHECK(DeliveredOfLargeFrame(v6, true, kTcpAck | kTcpFin).size() == 5);
  }
}

TEST(what_a_guest_sends_in_fragments_leaves_translated_in_several_segments) {
  for (const bool v6 : {false, true}) {
    Replica r(9000);
    r.v6 = v6;
    r.Open(500);
    r.table->SetRole(FlowRole::kPrimary);
    r.table->TakeOver(r.now);
    const auto pieces = InFragments(r.Guest(1, 1, kTcpAck | kTcpFin, Letters(1000)), 400);
    for (const Bytes& piece : pieces) {
      CHECK(r.sink.wire.empty());
      r.FromGuest(piece);
    }
    std::string text;
    for (const Bytes& frame : r.sink.wire) {
      CHECK(ParseFrame(frame).seq == 501 + text.size());
      CHECK(frame.size() <= pieces[0].size());
      text += PayloadText(frame);
    }
    CHECK(text == Letters(1000));
    CHECK(Last(r.sink.wire).Has(kTcpFin));
    CHECK(r.sink.wire.size() == 3);
  }
}

// An ICMP error about `sent`, of which it quotes `bytes` from the IP header on.
Bytes ErrorAbout(const Bytes& sent, size_t bytes, uint8_t type, uint8_t code) {
  const Packet p = ParseFrame(sent);
  const bool v4 = p.version == 4;
  const size_t ip = p.link_bytes, icmp = ip + (v4 ? 20 : 40);
  Bytes frame(icmp + 8);
  std::copy_n(sent.begin() + 6, 6, frame.begin());
  std::copy_n(sent.begin(), 6, frame.begin() + 6);
  std::copy_n(sent.begin() + 12, ip - 12, frame.begin() + 12);
  frame.insert(frame.end(), sent.begin() + static_cast<ptrdiff_t>(ip),
               sent.begin() + static_cast<ptrdiff_t>(std::min(ip + bytes, sent.size())));
  const size_t length = frame.size() - ip, address = v4 ? 4 : 16, from = ip + (v4 ? 12 : 8);
  frame[ip] = std::byte{static_cast<uint8_t>(v4 ? 0x45 : 0x60)};
  Store16(frame, ip + (v4 ? 2 : 4), static_cast<uint16_t>(v4 ? length : length - 40));
  frame[ip + (v4 ? 9 : 6)] = std::byte{v4 ? kProtocolIcmp : kProtocolIcmp6};
  std::copy_n(sent.begin() + static_cast<ptrdiff_t>(from + address), address,
              frame.begin() + static_cast<ptrdiff_t>(from));
  std::copy_n(sent.begin() + static_cast<ptrdiff_t>(from), address,
              frame.begin() + static_cast<ptrdiff_t>(from + address));
  if (v4) FillIpv4Checksum(frame, ip);
  frame[icmp] = std::byte{type};
  frame[icmp + 1] = std::byte{code};
  Store16(frame, icmp + 6, 1300);
  return frame;
}

uint32_t IcmpSum(const Bytes& frame, bool v6) {
  const size_t icmp = v6 ? 54 : 34;
  const Frame message = Frame(frame).subspan(icmp);
  const uint32_t pseudo =
      v6 ? PlainSum(Frame(frame).subspan(22, 32)) + 58 + static_cast<uint32_t>(message.size()) : 0;
  return PlainSum(message, pseudo);
}

Bytes Summed(Bytes frame, bool v6) {
  const size_t icmp = v6 ? 54 : 34;
  Store16(frame, icmp + 2, static_cast<uint16_t>(~IcmpSum(frame, v6)));
  return frame;
}

TEST(errors_about_what_a_guest_has_sent_quote_its_own_numbers) {
  for (const bool v6 : {false, true}) {
    Replica r(9000);
    r.v6 = v6;
    r.Open(500);
    r.table->SetRole(FlowRole::kPrimary);
    r.table->TakeOver(r.now);
    r.FromGuest(r.Guest(1, 1, kTcpAck, Letters(1400)));
    const Bytes sent = r.sink.wire.back();
    CHECK(ParseFrame(sent).seq == 501);
    const size_t quoted = v6 ? 54 + 8 + 40 : 34 + 8 + 20;
    // The least that is quoted, all of the headers, and as much as fits (RFC 4884).
    for (const size_t bytes : {v6 ? 48u : 28u, v6 ? 60u : 40u, 576u}) {
      for (const auto& [type, code] :
           v6 ? std::vector<std::pair<int, int>>{{2, 0}, {1, 4}, {3, 0}}
              : std::vector<std::pair<int, int>>{{3, 4}, {3, 1}, {11, 0}}) {
        const Bytes error = Summed(
            ErrorAbout(sent, bytes, static_cast<uint8_t>(type), static_cast<uint8_t>(code)), v6);
        REQUIRE(IcmpSum(error, v6) == 0xFFFF);
        Bytes admitted;
        CHECK(r.Admit(error, &admitted) == Admission::kPropose);
        CHECK(admitted == error);
        r.Deliver(admitted);
        const Bytes& given = r.sink.guest.back();
        CHECK(Load32(given, quoted + 4) == 9001);
        CHECK(IcmpSum(given, v6) == 0xFFFF);
        CHECK(Load32(given, quoted) == Load32(error, quoted));
        CHECK(given.size() == error.size());
      }
    }
    CHECK(r.table->counters().errors_translated == 9);
    Bytes damaged = Summed(ErrorAbout(sent, 100, v6 ? 2 : 3, v6 ? 0 : 4), v6);
    damaged[(v6 ? 54 : 34) + 7] ^= std::byte{1};
    r.Deliver(damaged);
    CHECK(IcmpSum(r.sink.guest.back(), v6) != 0xFFFF);
  }
}

TEST(errors_about_what_a_client_has_sent_quote_its_own_numbers) {
  for (const bool v6 : {false, true}) {
    Replica r(9000);
    r.v6 = v6;
    r.Open(500);
    r.table->SetRole(FlowRole::kPrimary);
    r.table->TakeOver(r.now);
    r.Deliver(r.Client(1, 501, kTcpAck, "hello"));
    const Bytes given = r.sink.guest.back();
    CHECK(ParseFrame(given).ack == 9001);
    r.FromGuest(Summed(ErrorAbout(given, 60, v6 ? 1 : 3, 1), v6));
    const size_t quoted = v6 ? 54 + 8 + 40 : 34 + 8 + 20;
    CHECK(Load32(r.sink.wire.back(), quoted + 4) == kClientIss + 1);
    CHECK(Load32(r.sink.wire.back(), quoted + 8) == 501);
    CHECK(IcmpSum(r.sink.wire.back(), v6) == 0xFFFF);
  }
}

TEST(errors_that_quote_nothing_of_a_flow_pass_as_they_are) {
  for (const bool v6 : {false, true}) {
    Replica r(9000);
    r.v6 = v6;
    r.Open(500);
    Bytes sent = r.Guest(1, 1, kTcpAck, "x");
    const Bytes right = ErrorAbout(sent, 60, v6 ? 2 : 3, v6 ? 0 : 4);
    const size_t inner = (v6 ? 54 : 34) + 8;
    std::vector<Bytes> frames(5, right);
    frames[0][v6 ? 54 : 34] = std::byte{v6 ? uint8_t{128} : uint8_t{8}};  // an echo request
    frames[1][inner] = std::byte{0};                                      // no IP
    frames[2][inner + (v6 ? 6 : 9)] = std::byte{17};                      // UDP
    frames[3][inner + (v6 ? 40 : 20)] = std::byte{1};                     // another port
    frames[4].resize(inner + (v6 ? 44 : 24));                             // cut short
    Store16(frames[4], v6 ? 18 : 16, static_cast<uint16_t>(frames[4].size() - (v6 ? 54 : 14)));
    for (const Bytes& frame : frames) {
      r.Deliver(frame);
      CHECK(r.sink.guest.back() == frame);
    }
    CHECK(r.table->counters().errors_translated == 0);
  }
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
