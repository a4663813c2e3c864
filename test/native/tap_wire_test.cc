// Frames that a burst merges reach the wire as they were. The kernel cuts them again, on their way
// through a bridge to a tap without offloads.
#include "plane/tap_wire.h"

#include <linux/if_tun.h>
#include <linux/sockios.h>
#include <net/if.h>
#include <netinet/in.h>
#include <poll.h>
#include <sched.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <fstream>

#include "frame_builder.h"
#include "vm/packet/cards.h"
#include "vm/packet/large_frame.h"
#include "vm/rings/checkpoint_layout.h"

namespace {

using namespace falcon;
using namespace falcon::test;
using Frames = std::vector<Bytes>;

constexpr size_t kMss = 1400;
constexpr size_t kIpv4IdOffset = 4;

ifreq Named(const std::string& name) {
  ifreq request{};
  name.copy(request.ifr_name, sizeof request.ifr_name - 1);
  return request;
}

// Two NICs' taps and the client's on one bridge, in a network namespace of their own.
class Lan {
 public:
  explicit Lan(bool gso = true) : wire(&taps_, gso), client_wire(&client_, false) {
    if (unshare(CLONE_NEWNET) != 0) {
      SkipReason() = "needs root, for a network namespace";
      return;
    }
    control_.Reset(socket(AF_INET, SOCK_DGRAM, 0));
    CHECK(ioctl(control_.get(), SIOCBRADDBR, "lan") == 0);
    Raise("lan");
    Plug("vm0", gso, &taps_.emplace_back());
    Plug("vm1", gso, &taps_.emplace_back());
    Plug("client", false, &client_.emplace_back());
  }

  // As QEMU does for a guest with receive offloads.
  void EnableOffloads(size_t nic) {
    CHECK(ioctl(taps_[nic].get(), TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4 | TUN_F_TSO6) == 0);
  }

  [[nodiscard]] static bool missing() { return !SkipReason().empty(); }

  void Burst(const Frames& frames) {
    wire.BeginBurst();
    for (const Bytes& frame : frames) CHECK(wire.Write(frame));
    CHECK(wire.EndBurst(true));
  }

  // The next TCP and UDP frames that reach the client, or with `vm` the NICs.
  Frames Receive(size_t count, bool vm = false) {
    Frames frames;
    pollfd tap{(vm ? taps_ : client_)[0].get(), POLLIN, 0};
    while (frames.size() < count) {
      const Frame frame = (vm ? wire : client_wire).Read();
      if (frame.empty() && poll(&tap, 1, 10'000) != 1) break;
      const Packet packet = ParseFrame(frame);
      if ((packet.kind == PacketKind::kTcp || UdpHeaderAt(frame, packet) != 0) &&
          CardOf(frame) == 0)
        frames.emplace_back(frame.begin(), frame.end());
    }
    return frames;
  }

  // The frames that the kernel has got from a tap.
  [[nodiscard]] static uint64_t Writes(const std::string& tap = "vm0") {
    std::ifstream table("/proc/self/net/dev");
    for (std::string word; table >> word;) {
      uint64_t bytes = 0;
      uint64_t packets = 0;
      if (word == tap + ":" && table >> bytes >> packets) return packets;
    }
    return UINT64_MAX;
  }

  TapWire wire;
  TapWire client_wire;

 private:
  void Raise(const std::string& name) {
    ifreq request = Named(name);
    request.ifr_flags = IFF_UP;
    CHECK(ioctl(control_.get(), SIOCSIFFLAGS, &request) == 0);
  }

  void Plug(const std::string& name, bool gso, UniqueFd* tap) {
    REQUIRE(OpenTap(name, gso, tap).ok());
    Raise(name);
    ifreq request = Named("lan");
    request.ifr_ifindex = static_cast<int>(if_nametoindex(name.c_str()));
    CHECK(ioctl(control_.get(), SIOCBRADDIF, &request) == 0);
  }

  std::vector<UniqueFd> taps_, client_;
  UniqueFd control_;
};

Bytes WithId(Bytes frame, size_t id) {
  const Packet packet = ParseFrame(frame);
  if (packet.version != 4) return frame;
  Store16(frame, packet.link_bytes + kIpv4IdOffset, static_cast<uint16_t>(id));
  FillIpv4Checksum(frame, packet.link_bytes);
  return frame;
}

// Segment `index` of a response in which sequence numbers and IP IDs wrap.
Bytes Segment(size_t index, Say say = {}, size_t bytes = kMss) {
  say.from_guest = true;
  say.seq += static_cast<Seq>(index * kMss) - 2000;
  say.flags |= kTcpAck;
  for (size_t at = 0; at < bytes; ++at) say.payload.push_back(static_cast<std::byte>(at + index));
  return WithId(Make(say), index - 2);
}

Frames Response(size_t count, Say say = {}) {
  Frames frames;
  for (size_t index = 0; index + 1 < count; ++index) frames.push_back(Segment(index, say));
  say.flags = kTcpPsh;
  frames.push_back(Segment(count - 1, say, 333));
  return frames;
}

TEST(a_response_takes_one_write_for_64_kib) {
  for (const Say& say : {Say{}, Say{.v6 = true}, Say{.vlan_tags = 1},
                         Say{.options = FromHex("0101080a0000000100000002")}}) {
    Lan lan;
    if (Lan::missing()) return;
    const Frames frames = Response(100, say);
    lan.Burst(frames);
    CHECK(lan.Receive(frames.size()) == frames);
    CHECK(Lan::Writes() == 3);
  }
}

// As QEMU passes it on.
Bytes LargeFrameOf(const Frames& segments, uint32_t mss = kMss) {
  SegmentRun run;
  for (const Bytes& segment : segments) CHECK(run.Add(segment));
  const Frame merged = run.Take().frame;
  const FalconLargeFrame trailer{FALCON_LARGE_FRAME_MAGIC, mss};
  Bytes frame(merged.begin(), merged.end());
  frame.resize(merged.size() + sizeof trailer);
  std::memcpy(&frame[merged.size()], &trailer, sizeof trailer);
  return frame;
}

TEST(a_large_frame_leaves_as_its_segments_behind_those_that_were_kept) {
  for (const Say& say : {Say{}, Say{.v6 = true}}) {
    Lan lan;
    if (Lan::missing()) return;
    const Frames frames = Response(40, say);
    const Bytes large = LargeFrameOf({frames.begin() + 1, frames.end()});
    CHECK(SegmentsOf(large) == 39);
    lan.Burst({frames[0], large});
    CHECK(lan.Receive(frames.size()) == frames);
    CHECK(Lan::Writes() == 2);
  }
}

TEST(a_trailer_counts_only_behind_the_packet_and_with_a_sensible_mss) {
  CHECK(MssOf(LargeFrameOf(Response(3))) == kMss);
  CHECK(MssOf(LargeFrameOf(Response(3), FALCON_LARGE_FRAME_MSS_MIN)) > 0);
  CHECK(MssOf(LargeFrameOf(Response(3), FALCON_LARGE_FRAME_MSS_MIN - 1)) == 0);
  CHECK(MssOf(LargeFrameOf(Response(3), 3 * kMss)) == 0);
  CHECK(MssOf(Make({.flags = kTcpAck, .payload = LargeFrameOf(Response(3))})) == 0);
}

TEST(what_gso_would_change_is_not_merged) {
  Bytes damaged = Segment(1);
  damaged.back() ^= std::byte{1};
  Bytes congested = Segment(1);
  congested[kEthernetHeaderBytes + 1] = std::byte{3};
  const std::vector<Frames> bursts = {
      {Segment(0), damaged},
      {damaged, Segment(2)},
      {Segment(0), WithId(congested, UINT16_MAX)},
      {Segment(0), WithId(Segment(1), 77)},
      {Segment(0), Segment(1, {.seq = 1})},
      {Segment(0), Segment(1, {.ack = 1})},
      {Segment(0), Segment(1, {.client_port = 1})},
      {Segment(0), Segment(1, {.window = 1})},
      {Segment(0), Segment(1, {.vlan_tags = 1})},
      {Segment(0), Segment(1, {.flags = kTcpFin})},
      {Segment(0), Segment(1, {.flags = kTcpCwr})},
      {Segment(0), Segment(1, {}, kMss + 1)},
      {Segment(0), Segment(1, {}, 0)},
      {Segment(0, {.flags = kTcpPsh}), Segment(1)},
      {Segment(0, {.options = FromHex("0101080a0000000100000002")}),
       Segment(1, {.options = FromHex("0101080a0000000200000002")})},
      {Segment(0), Segment(1, {.flags = kTcpPsh}), Segment(2)},
      {Segment(0), Segment(1, {}, kMss - 1), Segment(2, {.seq = UINT32_MAX})},
  };
  Lan lan;
  if (Lan::missing()) return;
  for (const Frames& frames : bursts) {
    const uint64_t before = Lan::Writes();
    lan.Burst(frames);
    CHECK(lan.Receive(frames.size()) == frames);
    CHECK(Lan::Writes() - before == 2);
  }
}

// A segment turned into a datagram, whose payload begins with the rest of the TCP header.
Bytes Datagram(size_t index, const Say& say = {}, size_t bytes = 101) {
  Bytes frame = Segment(index, say, bytes);
  const Packet packet = ParseFrame(frame);
  const auto length = static_cast<uint16_t>(frame.size() - packet.tcp_at);
  frame[packet.link_bytes + (say.v6 ? 6 : 9)] = std::byte{IPPROTO_UDP};
  Store32(frame, packet.tcp_at + 4, uint32_t{length} << 16);
  const Frame from_addresses = Frame(frame).subspan(packet.tcp_at - (say.v6 ? 32 : 8));
  const uint16_t sum = FoldSum(SumBytes(from_addresses) + htons(IPPROTO_UDP) + htons(length));
  Store16(frame, packet.tcp_at + DatagramRun::kChecksumOffset, ~ntohs(sum));
  return WithId(frame, index - 2);
}

TEST(datagrams_of_one_flow_take_one_write_for_64_or_for_64_kib) {
  for (const Say& say : {Say{}, Say{.v6 = true}, Say{.vlan_tags = 1}}) {
    for (const size_t bytes : {size_t{101}, kMss}) {
      Lan lan;
      if (Lan::missing()) return;
      Frames frames;
      for (size_t index = 0; index < 80; ++index) frames.push_back(Datagram(index, say, bytes));
      lan.Burst(frames);
      CHECK(lan.Receive(frames.size()) == frames);
      CHECK(Lan::Writes() == (TapsSegmentUdp() ? 2 : frames.size()));
    }
  }
}

TEST(merged_datagrams_without_a_checksum_get_a_right_one) {
  Lan lan;
  if (Lan::missing()) return;
  const Frames summed = {Datagram(0), Datagram(1)};
  Frames frames = summed;
  for (Bytes& frame : frames)
    Store16(frame, UdpHeaderAt(frame, ParseFrame(frame)) + DatagramRun::kChecksumOffset, 0);
  lan.Burst(frames);
  CHECK(lan.Receive(2) == (TapsSegmentUdp() ? summed : frames));
}

TEST(other_datagrams_leave_one_by_one_and_in_order) {
  Bytes damaged = Datagram(1);
  damaged.back() ^= std::byte{1};
  Lan lan;
  if (Lan::missing()) return;
  for (const Frames& frames : std::vector<Frames>{
           {Datagram(0), damaged, Datagram(2)},
           {Datagram(0), Datagram(2)},
           {Datagram(0), Datagram(1, {.client_port = 1})},
           {Datagram(0), Datagram(1, {}, 102)},
           {Datagram(0), Segment(0), Datagram(1), Segment(1)},
       }) {
    const uint64_t before = Lan::Writes();
    lan.Burst(frames);
    CHECK(lan.Receive(frames.size()) == frames);
    CHECK(Lan::Writes() - before == frames.size());
  }
}

TEST(another_nic_s_segments_leave_by_its_tap) {
  Lan lan;
  if (Lan::missing()) return;
  Frames frames = Response(5);
  frames.insert(frames.end(), {Datagram(0), Datagram(1)});
  Frames tagged;
  for (const Bytes& frame : frames) {
    Bytes& into = tagged.emplace_back(frame.size() + kCardTagBytes);
    CHECK(TagFrame(frame, 1, into).size() == into.size());
  }
  lan.Burst(tagged);
  CHECK(lan.Receive(frames.size()) == frames);
  CHECK(Lan::Writes("vm1") == (TapsSegmentUdp() ? 2 : 3));
}

TEST(kept_segments_are_dropped_without_a_lease) {
  Lan lan;
  if (Lan::missing()) return;
  lan.wire.BeginBurst();
  CHECK(lan.wire.Write(Segment(0)));
  CHECK(!lan.wire.EndBurst(false));
  lan.Burst({});
  CHECK(Lan::Writes() == 0);
  lan.wire.BeginBurst();
  CHECK(lan.wire.Write(Datagram(0)));
  CHECK(lan.wire.EndBurst(false) != TapsSegmentUdp());
  lan.Burst({});
  CHECK(Lan::Writes() == (TapsSegmentUdp() ? 0 : 1));
}

TEST(nothing_is_kept_outside_a_burst) {
  Lan lan;
  if (Lan::missing()) return;
  lan.Burst({});
  CHECK(lan.wire.Write(Segment(0)));
  CHECK(Lan::Writes() == 1);
}

TEST(a_tap_without_gso_takes_each_segment) {
  Lan lan(false);
  if (Lan::missing()) return;
  const Frames frames = Response(5);
  lan.Burst(frames);
  CHECK(lan.Receive(frames.size()) == frames);
  CHECK(Lan::Writes() == frames.size());
}

TEST(a_tap_with_offloads_yields_a_large_frame_with_its_checksum) {
  for (const Say& say : {Say{}, Say{.v6 = true}}) {
    Lan lan;
    if (Lan::missing()) return;
    lan.EnableOffloads(0);
    // The bridge floods what the other NIC sends.
    Bytes tagged(UINT16_MAX);
    const Bytes large = LargeFrameOf(Response(20, say));
    CHECK(lan.wire.Write(TagFrame(large, 1, tagged)));
    const Frames read = lan.Receive(1, true);
    REQUIRE(read.size() == 1);
    CHECK(read[0].size() == large.size());
    CHECK(MssOf(read[0]) == kMss);
    CHECK(TcpChecksumsAreRight(read[0], ParseFrame(read[0])));
  }
}

TEST(frames_are_read_without_the_header) {
  Lan lan;
  if (Lan::missing()) return;
  const Bytes request = Make({.flags = kTcpAck, .payload = FromHex("0102030405060708")});
  CHECK(lan.client_wire.Write(request));
  CHECK(lan.Receive(1, true) == Frames{request});
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
