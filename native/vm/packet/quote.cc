#include "vm/packet/quote.h"

#include <algorithm>

namespace falcon {
namespace {

constexpr size_t kIcmpHeaderBytes = 8, kIcmpChecksumOffset = 2;
constexpr size_t kQuotedTcpBytes = 8;  // the least that an error quotes (RFC 792)

// Destination unreachable (fragmentation needed among them), source quench, redirect, time
// exceeded, parameter problem.
bool IsIpv4Error(uint8_t type) {
  return type == 3 || type == 4 || type == 5 || type == 11 || type == 12;
}

// Where the ICMP message of an error begins; 0: there is none.
size_t FindError(Frame frame, const Packet& packet) {
  if (packet.kind == PacketKind::kIcmp6) {
    const size_t at = packet.payload_at;
    return packet.end - at >= kIcmpHeaderBytes && Load8(frame, at) < 128 ? at : 0;
  }
  if (packet.kind != PacketKind::kOther || packet.version != 4) return 0;
  const size_t ip = packet.link_bytes;
  const size_t at = ip + static_cast<size_t>(Load8(frame, ip) & 0x0F) * 4;
  if (Load8(frame, ip + 9) != kProtocolIcmp || (Load16(frame, ip + 6) & 0x3FFF) != 0) return 0;
  return packet.end - at >= kIcmpHeaderBytes && IsIpv4Error(Load8(frame, at)) ? at : 0;
}

// Reads the quoted IP header at `at`; the quote ends at segment->end at the latest.
bool ReadIpv4(Frame frame, size_t at, Packet* segment) {
  if (segment->end - at < kIpv4HeaderBytes || Load8(frame, at) >> 4 != 4) return false;
  const size_t header = static_cast<size_t>(Load8(frame, at) & 0x0F) * 4;
  if (header < kIpv4HeaderBytes || Load8(frame, at + 9) != kProtocolTcp) return false;
  if ((Load16(frame, at + 6) & 0x1FFF) != 0) return false;  // a later fragment has no TCP header
  segment->source = Ipv4Address(frame.data() + at + 12);
  segment->destination = Ipv4Address(frame.data() + at + 16);
  segment->tcp_at = at + header;
  segment->end = std::min<size_t>(segment->end, at + Load16(frame, at + 2));
  return true;
}

bool ReadIpv6(Frame frame, size_t at, Packet* segment) {
  if (segment->end - at < kIpv6HeaderBytes || Load8(frame, at) >> 4 != 6) return false;
  std::memcpy(segment->source.data(), frame.data() + at + 8, 16);
  std::memcpy(segment->destination.data(), frame.data() + at + 24, 16);
  if (IsMappedIpv4(segment->source) || IsMappedIpv4(segment->destination)) return false;
  segment->end = std::min(segment->end, at + kIpv6HeaderBytes + Load16(frame, at + 4));
  const Ipv6Chain chain = WalkIpv6(frame, at, segment->end);
  segment->tcp_at = chain.at;
  if (!chain.broken && chain.next == kIpv6Fragment && segment->end - chain.at >= 16 &&
      (Load16(frame, chain.at + 2) & 0xFFF8) == 0) {  // the first of several
    segment->tcp_at += kFragmentHeaderBytes;
    return Load8(frame, chain.at) == kProtocolTcp;
  }
  return !chain.broken && chain.next == kProtocolTcp;
}

}  // namespace

bool ReadQuote(Frame frame, const Packet& packet, Quote* quote) {
  quote->icmp_at = FindError(frame, packet);
  if (quote->icmp_at == 0) return false;
  Packet& segment = quote->segment;
  const size_t at = quote->icmp_at + kIcmpHeaderBytes;
  segment.version = packet.version;
  segment.end = packet.end;
  if (!(packet.version == 4 ? ReadIpv4(frame, at, &segment) : ReadIpv6(frame, at, &segment)))
    return false;
  if (segment.end < segment.tcp_at + kQuotedTcpBytes) return false;
  segment.source_port = Load16(frame, segment.tcp_at);
  segment.destination_port = Load16(frame, segment.tcp_at + 2);
  segment.seq = Load32(frame, segment.tcp_at + kSeqOffset);
  if (quote->HasAck()) segment.ack = Load32(frame, segment.tcp_at + kAckOffset);
  return true;
}

void ReplaceQuoted(std::span<std::byte> frame, const Quote& quote, size_t offset_in_tcp_header,
                   Seq value) {
  std::array<std::byte, 4> bytes;
  Store32(bytes, 0, value);
  // With the segment's own checksum in the quote, what the error sums up stays the same.
  const size_t own = quote.segment.tcp_at + kTcpChecksumOffset;
  const bool quoted = own + 2 <= quote.segment.end;
  ReplaceSummed(frame, quoted ? own : quote.icmp_at + kIcmpChecksumOffset,
                quote.segment.tcp_at + offset_in_tcp_header, bytes);
}

}  // namespace falcon
