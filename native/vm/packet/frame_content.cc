#include "vm/packet/frame_content.h"

#include <algorithm>

#include "vm/packet/output_hash.h"
#include "vm/packet/packet.h"

namespace falcon {
namespace {

// Of an IP packet: who talks to whom, and how.
struct Talk {
  Address source, destination;
  uint16_t source_port, destination_port;
  uint32_t protocol;
  uint32_t position;  // of a TCP segment, or of a fragment
  uint32_t flags;
};
static_assert(sizeof(Talk) == 48);

uint64_t Named(const OutputHash& hash) { return std::max<uint64_t>(StartOf(hash), 1); }

uint64_t ContentOfTalk(const Talk& talk, Frame payload) {
  return Named(HashOutput(std::as_bytes(std::span(&talk, 1)), payload));
}

}  // namespace

uint16_t PortOf(Frame frame) {
  const Packet packet = ParseFrame(frame);
  if (packet.kind == PacketKind::kTcp) return packet.source_port;
  const size_t at = UdpHeaderAt(frame, packet);
  return at == 0 ? uint16_t{0} : Load16(frame, at);
}

uint64_t ContentOf(Frame frame) {
  const Packet packet = ParseFrame(frame);
  Talk talk{packet.source, packet.destination, 0, 0, 0, 0, 0};
  if (packet.kind == PacketKind::kTcp) {
    if (packet.Has(kTcpSyn) && !packet.Has(kTcpAck)) return 0;
    talk.source_port = packet.source_port;
    talk.destination_port = packet.destination_port;
    talk.protocol = kProtocolTcp;
    talk.position = packet.seq;
    talk.flags = packet.flags & (kTcpSyn | kTcpFin | kTcpRst);
    // The sender forgets what is acknowledged, so another guest must have received as much.
    const struct {
      Talk talk;
      Seq ack;
    } segment{talk, packet.Has(kTcpAck) ? packet.ack : 0};
    const auto payload = frame.subspan(packet.payload_at, packet.PayloadBytes());
    return Named(HashOutput(std::as_bytes(std::span(&segment, 1)), payload));
  }
  const size_t at = packet.link_bytes;
  if (packet.version == 4 && frame.size() >= at + kIpv4HeaderBytes) {
    const size_t header = (Load8(frame, at) & 15u) * 4u;
    const size_t end = std::min<size_t>(frame.size(), at + Load16(frame, at + 2));
    if (header >= kIpv4HeaderBytes && at + header <= end) {
      talk.protocol = Load8(frame, at + 9);
      talk.position = Load16(frame, at + 6);
      return ContentOfTalk(talk, frame.subspan(at + header, end - at - header));
    }
  }
  if (packet.version == 6 && frame.size() >= at + kIpv6HeaderBytes) {
    const size_t length = Load16(frame, at + 4);
    talk.protocol = Load8(frame, at + 6);
    const auto payload = frame.subspan(at + kIpv6HeaderBytes);
    return ContentOfTalk(talk, payload.first(std::min(length, payload.size())));
  }
  return Named(HashOutput(frame));
}

}  // namespace falcon
