// The order in which a primary releases the output that an active backup has matched only in part.
#include <algorithm>
#include <array>
#include <functional>
#include <string>
#include <utility>
#include <vector>

#include "frame_builder.h"
#include "plane_pair.h"
#include "vm/flows/byte_store.h"
#include "vm/packet/packet.h"

namespace {

using namespace falcon;
using namespace falcon::test;

constexpr Op kBootOp = 1;
constexpr Seq kClientIss = 1000;
constexpr Seq kGuestIss = 7000;
constexpr uint16_t kPort = 40000;
constexpr uint8_t kProtocolUdp = 17;
constexpr uint8_t kProtocolEsp = 50;
constexpr size_t kHeldInputBytes = 2 * BlockPool::kBlockBytes;

using Frames = std::vector<Bytes>;

Bytes GuestSegment(Seq offset, uint8_t flags, const std::string& text = {}, uint16_t port = kPort) {
  return Make({.from_guest = true,
               .client_port = port,
               .seq = kGuestIss + offset,
               .ack = kClientIss + 1,
               .flags = flags,
               .payload = Text(text)});
}

Bytes ClientSegment(Seq offset, uint8_t flags, const std::string& text = {}) {
  return Make(
      {.seq = kClientIss + offset, .ack = kGuestIss + 1, .flags = flags, .payload = Text(text)});
}

// A packet of another protocol from the guest. It begins with the ports, as UDP does.
Bytes GuestPacket(uint8_t protocol, const std::string& text, uint16_t port = kPort,
                  uint8_t host = 2) {
  Bytes frame =
      Make({.from_guest = true, .client_port = port, .client_host = host, .payload = Text(text)});
  frame[kEthernetHeaderBytes + 9] = std::byte{protocol};
  FillIpv4Checksum(frame, kEthernetHeaderBytes);
  return frame;
}

Bytes PortUnreachable(uint8_t host = 2) {
  constexpr uint16_t kTypeAndCode = 0x0303;
  Bytes frame = GuestPacket(kProtocolIcmp, "", kPort, host);
  Store16(frame, kEthernetHeaderBytes + kIpv4HeaderBytes, kTypeAndCode);
  return frame;
}

Bytes LaterFragment() {
  Bytes frame = GuestPacket(kProtocolUdp, "rest");
  Store16(frame, kEthernetHeaderBytes + 6, 185);
  FillIpv4Checksum(frame, kEthernetHeaderBytes);
  return frame;
}

// A primary and an active backup. The test takes the place of their guests and of the network.
class Cluster : public Pair {
 public:
  explicit Cluster(const std::function<void(PlaneOptions*)>& adjust = {})
      : Pair(64 << 10, 3, true, false, {}, {}, true, [&](PlaneOptions* options) {
          std::ranges::copy(kVmMac, options->flows.vm_mac);
          if (adjust) adjust(options);
        }) {
    CHECK(Lead());
    for (PeerId i = 0; i < 2; ++i) {
      member[i].plane->AdoptGuest(kBootOp, kBootOp);
      guests_[i].Attach(member[i].rings, FALCON_RING_EGRESS, member[i].rings.to_falcond_fd());
    }
    tap_.Attach(member[0].rings, FALCON_RING_INGRESS, member[0].rings.to_falcond_fd());
    member[0].plane->AdmitInput(true);
    member[0].plane->ReleaseOutput(1, {1, false, {{1, kBootOp, 0}}});
    Settle();
  }

  void OpenGate() {
    member[0].plane->OpenGate(1);
    CHECK(Until(0, PlaneEvent::Kind::kGateOpened));
    Settle();
    wire.frames.clear();
  }

  // Gives the connection a flow. The gate opens afterwards, as in a failover.
  void Connect() {
    FromClient(ClientSegment(0, kTcpSyn));
    FromBoth({GuestSegment(0, kTcpSyn | kTcpAck)});
    FromClient(ClientSegment(1, kTcpAck));
    OpenGate();
    // A backup covers nothing before its first mark.
    CHECK(FromBoth({GuestPacket(kProtocolUdp, "first")}).size() == 1);
  }

  // Each of these returns the frames that have left the primary meanwhile.
  Frames FromClient(const Bytes& frame) { return Push(&tap_, {frame}); }
  Frames FromPrimary(const Frames& frames) { return Push(guests_.data(), frames); }
  Frames FromBackup(const Frames& frames) { return Push(&guests_[1], frames); }
  Frames FromBoth(const Frames& frames) {
    CHECK(FromBackup(frames).empty());
    return FromPrimary(frames);
  }
  // The backup holds a checkpoint that covers all output so far.
  Frames Checkpoint() {
    member[0].plane->ReleaseOutput(1, {2, false, {{1, kBootOp + 1, UINT32_MAX}}});
    return Push(&tap_, {});
  }

 private:
  Frames Push(RingProducer* ring, const Frames& frames) {
    for (const Bytes& frame : frames) CHECK(ring->Push(frame));
    Settle();
    return std::exchange(wire.frames, {});
  }

  std::array<RingProducer, 2> guests_;
  RingProducer tap_;
};

// A closed socket answers each further segment with a reset at the position that the segment
// acknowledges. That is before the reply, so a client without the reply accepts the reset.
TEST(a_reset_does_not_overtake_the_last_reply_of_its_flow) {
  Cluster cluster;
  cluster.Connect();
  const Frames output = {GuestSegment(1, kTcpAck, "error"), GuestSegment(6, kTcpRst | kTcpAck),
                         GuestSegment(1, kTcpRst)};
  CHECK(cluster.FromPrimary(output).empty());
  CHECK(cluster.FromBackup(output) == output);
}

TEST(the_end_of_a_connection_without_a_flow_does_not_overtake_its_last_reply) {
  for (const Bytes& end :
       {GuestSegment(1, kTcpRst), GuestSegment(6, kTcpFin | kTcpAck), PortUnreachable()}) {
    Cluster cluster;
    cluster.OpenGate();
    const Bytes reply = GuestSegment(1, kTcpAck, "error");
    CHECK(cluster.FromPrimary({reply}).empty());
    CHECK(cluster.FromBoth({end}).empty());
    CHECK(cluster.Checkpoint() == Frames{reply, end});
  }
}

// A tunnel or QUIC may carry the end of a connection in any packet.
TEST(datagrams_keep_their_order_with_each_other_and_with_errors) {
  const Bytes datagram = GuestPacket(kProtocolUdp, "reply");
  const Bytes later_fragment = LaterFragment();
  const std::vector<Frames> pairs = {
      {datagram, PortUnreachable()},
      {datagram, GuestPacket(kProtocolUdp, "close")},
      {datagram, later_fragment},
      {later_fragment, datagram},
      {GuestPacket(kProtocolEsp, "reply"), GuestPacket(kProtocolEsp, "reset")}};
  for (const Frames& pair : pairs) {
    Cluster cluster;
    cluster.OpenGate();
    CHECK(cluster.FromPrimary({pair[0]}).empty());
    CHECK(cluster.FromBoth({pair[1]}).empty());
    CHECK(cluster.FromBackup({pair[0]}) == pair);
  }
}

TEST(a_reset_that_falcon_makes_does_not_overtake_the_last_reply) {
  const auto holds_little_input = [](PlaneOptions* options) {
    options->flows.hold_bytes = kHeldInputBytes;
    options->flows.output.wait = 0;
  };
  const auto is_reset = [](const Bytes& frame) { return ParseFrame(frame).Has(kTcpRst); };
  for (const bool replies : {false, true}) {
    Cluster cluster(holds_little_input);
    cluster.Connect();
    if (replies) CHECK(cluster.FromPrimary({GuestSegment(1, kTcpAck, "error")}).empty());
    // The guest acknowledges nothing, and the flow table aborts the connection.
    const std::string input(kHeldInputBytes * 2 / 3, 'x');
    CHECK(cluster.FromClient(ClientSegment(1, kTcpAck, input)).empty());
    Frames left =
        cluster.FromClient(ClientSegment(1 + static_cast<Seq>(input.size()), kTcpAck, input));
    if (replies) {
      CHECK(left.empty());
      left = cluster.Checkpoint();
    }
    REQUIRE(left.size() == (replies ? 2 : 1));
    CHECK(PayloadText(left.front()) == (replies ? "error" : ""));
    CHECK(is_reset(left.back()));
  }
}

TEST(output_overtakes_what_its_receiver_does_not_need_first) {
  Cluster cluster;
  cluster.OpenGate();
  CHECK(cluster
            .FromPrimary({GuestSegment(1, kTcpAck, "differs"), GuestPacket(kProtocolUdp, "differs"),
                          GuestSegment(1, kTcpAck, "", kPort + 1)})
            .empty());
  const Frames independent = {
      GuestSegment(8, kTcpAck, "a later segment, which the client reassembles"),
      GuestSegment(1, kTcpRst, "", kPort + 1),
      GuestPacket(kProtocolUdp, "to another port", kPort + 1), PortUnreachable(3)};
  CHECK(cluster.FromBoth(independent) == independent);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
