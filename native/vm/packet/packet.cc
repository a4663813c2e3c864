#include "vm/packet/packet.h"

#include <arpa/inet.h>

#include "os/check.h"

namespace falcon {
namespace {

constexpr uint8_t kHopByHop = 0, kRouting = 43, kDestinationOptions = 60;
constexpr int kMaxExtensionHeaders = 8;
constexpr size_t kIpv4ChecksumOffset = 10;

// Reads the TCP header that starts at tcp_at; packet->end is known.
void ParseTcp(Frame frame, Packet* packet) {
  const size_t at = packet->tcp_at;
  packet->kind = PacketKind::kMalformed;
  if (packet->end - at < kTcpHeaderBytes) return;
  const size_t header = static_cast<size_t>(Load8(frame, at + 12) >> 4) * 4;
  if (header < kTcpHeaderBytes || header > packet->end - at) return;
  packet->source_port = Load16(frame, at);
  packet->destination_port = Load16(frame, at + 2);
  packet->seq = Load32(frame, at + kSeqOffset);
  packet->ack = Load32(frame, at + kAckOffset);
  packet->flags = Load8(frame, at + 13);
  packet->window = Load16(frame, at + kWindowOffset);
  packet->urgent = Load16(frame, at + kUrgentOffset);
  packet->payload_at = at + header;
  packet->kind = PacketKind::kTcp;
}

void ParseIpv4(Frame frame, Packet* packet) {
  const size_t at = packet->link_bytes;
  packet->kind = PacketKind::kMalformed;
  if (frame.size() - at < kIpv4HeaderBytes) return;
  const uint8_t first = Load8(frame, at);
  const size_t header = static_cast<size_t>(first & 0x0F) * 4;
  const size_t total = Load16(frame, at + 2);
  if (first >> 4 != 4 || header < kIpv4HeaderBytes || total < header || total > frame.size() - at)
    return;
  packet->version = 4;
  packet->end = at + total;
  packet->source = Ipv4Address(frame.data() + at + 12);
  packet->destination = Ipv4Address(frame.data() + at + 16);
  packet->kind = PacketKind::kOther;
  // More-fragments or an offset: a piece, whose bytes mean nothing by themselves.
  if ((Load16(frame, at + 6) & 0x3FFF) != 0) return;
  if (Load8(frame, at + 9) != kProtocolTcp) return;
  packet->tcp_at = at + header;
  ParseTcp(frame, packet);
}

void ParseIpv6(Frame frame, Packet* packet) {
  const size_t at = packet->link_bytes;
  packet->kind = PacketKind::kMalformed;
  if (frame.size() - at < kIpv6HeaderBytes || Load8(frame, at) >> 4 != 6) return;
  const size_t length = Load16(frame, at + 4);
  if (length > frame.size() - at - kIpv6HeaderBytes) return;
  packet->version = 6;
  std::memcpy(packet->source.data(), frame.data() + at + 8, 16);
  std::memcpy(packet->destination.data(), frame.data() + at + 24, 16);
  packet->end = at + kIpv6HeaderBytes + length;
  packet->kind = PacketKind::kOther;
  // An IPv4 address in IPv6 clothes must not be taken for the IPv4 host: it never stands in a
  // header rightly.
  if (IsMappedIpv4(packet->source) || IsMappedIpv4(packet->destination)) return;
  const Ipv6Chain chain = WalkIpv6(frame, at, packet->end);
  if (chain.broken) {
    packet->kind = PacketKind::kMalformed;
  } else if (chain.next == kProtocolIcmp6) {
    packet->kind = PacketKind::kIcmp6;
    packet->payload_at = chain.at;
  } else if (chain.next == kProtocolTcp) {
    packet->tcp_at = chain.at;
    ParseTcp(frame, packet);
  }
}

uint64_t PseudoHeaderSum(const Packet& packet) {
  return PseudoHeaderSum(packet, kProtocolTcp, packet.end - packet.tcp_at);
}

uint16_t LoadRaw16(std::span<const std::byte> bytes, size_t at) {
  uint16_t value = 0;
  std::memcpy(&value, bytes.data() + at, 2);
  return value;
}

void StoreRaw16(std::span<std::byte> bytes, size_t at, uint16_t value) {
  std::memcpy(bytes.data() + at, &value, 2);
}

size_t Ipv4Header(Frame frame, const Packet& packet) {
  return static_cast<size_t>(Load8(frame, packet.link_bytes) & 0x0F) * 4;
}

// Ends the packet at packet->end, and sets both checksums.
void FinishCut(std::span<std::byte> frame, const Packet& packet) {
  const size_t at = packet.link_bytes;
  if (packet.version == 4) {
    Store16(frame, at + 2, static_cast<uint16_t>(packet.end - at));
  } else {
    Store16(frame, at + 4, static_cast<uint16_t>(packet.end - at - kIpv6HeaderBytes));
  }
  FillTcpChecksums(frame, packet);
}

}  // namespace

Address Ipv4Address(const std::byte* four_bytes) {
  Address address{};
  address[10] = 0xFF;
  address[11] = 0xFF;
  std::memcpy(address.data() + 12, four_bytes, 4);
  return address;
}

bool IsMappedIpv4(const Address& address) {
  constexpr Address kPrefix = {0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xFF, 0xFF};
  return std::memcmp(address.data(), kPrefix.data(), 12) == 0;
}

Ipv6Chain WalkIpv6(Frame frame, size_t at, size_t end) {
  Ipv6Chain chain{at + kIpv6HeaderBytes, at + 6, Load8(frame, at + 6), false};
  for (int headers = 0;; ++headers) {
    const bool routing = chain.next == kRouting;
    const bool fragment = chain.next == kIpv6Fragment;
    if (chain.next != kHopByHop && chain.next != kDestinationOptions && !routing && !fragment)
      return chain;
    if (headers == kMaxExtensionHeaders || end - chain.at < 8) break;
    // A piece; with neither an offset nor more to come it is whole by itself (RFC 6946).
    if (fragment && (Load16(frame, chain.at + 2) & 0xFFF9) != 0) return chain;
    // To be forwarded: its last destination is not the one in the header.
    if (routing && Load8(frame, chain.at + 3) != 0) return chain;
    const size_t bytes =
        fragment ? kFragmentHeaderBytes : (static_cast<size_t>(Load8(frame, chain.at + 1)) + 1) * 8;
    if (bytes > end - chain.at) break;
    chain.next = Load8(frame, chain.at);
    chain.next_at = chain.at;
    chain.at += bytes;
  }
  chain.broken = true;
  return chain;
}

Packet ParseFrame(Frame frame) {
  Packet packet;
  if (frame.size() < kEthernetHeaderBytes || frame.size() > kMaxFrameBytes) {
    packet.kind = PacketKind::kMalformed;
    return packet;
  }
  size_t at = kEthernetHeaderBytes;
  packet.ether_type = Load16(frame, at - 2);
  if (packet.ether_type == kEtherCard && frame.size() - at >= kCardTagBytes) {
    at += kCardTagBytes;
    packet.ether_type = Load16(frame, at - 2);
  }
  for (size_t tags = 0; tags < kMaxVlanTags; ++tags) {
    if (packet.ether_type != kEtherVlan && packet.ether_type != kEtherVlanOuter) break;
    if (frame.size() - at < kVlanTagBytes) {
      packet.kind = PacketKind::kMalformed;
      return packet;
    }
    at += kVlanTagBytes;
    packet.ether_type = Load16(frame, at - 2);
  }
  packet.link_bytes = at;
  if (packet.ether_type == kEtherIpv4) ParseIpv4(frame, &packet);
  if (packet.ether_type == kEtherIpv6) ParseIpv6(frame, &packet);
  if (packet.ether_type == kEtherArp) packet.kind = PacketKind::kArp;
  return packet;
}

size_t UdpHeaderAt(Frame frame, const Packet& packet) {
  constexpr uint8_t kProtocolUdp = 17;
  if (packet.kind != PacketKind::kOther || packet.version == 0) return 0;
  const size_t at = packet.link_bytes;
  const bool v4 = packet.version == 4;
  if (frame.size() < at + (v4 ? kIpv4HeaderBytes : kIpv6HeaderBytes)) return 0;
  const size_t header = v4 ? (Load8(frame, at) & 15u) * 4u : kIpv6HeaderBytes;
  if (Load8(frame, at + (v4 ? 9 : 6)) != kProtocolUdp) return 0;
  if (v4 && (Load16(frame, at + 6) & 0x1FFF) != 0) return 0;
  return frame.size() < at + header + kUdpHeaderBytes ? 0 : at + header;
}

uint64_t SumBytes(std::span<const std::byte> data) {
  uint64_t sum = 0;
  while (data.size() >= 8) {
    uint32_t words[2];
    std::memcpy(words, data.data(), 8);
    sum += static_cast<uint64_t>(words[0]) + words[1];
    data = data.subspan(8);
  }
  uint32_t rest[2] = {};
  if (!data.empty()) std::memcpy(rest, data.data(), data.size());
  return sum + rest[0] + rest[1];
}

uint16_t FoldSum(uint64_t sum) {
  sum = (sum & 0xFFFFFFFF) + (sum >> 32);
  sum = (sum & 0xFFFFFFFF) + (sum >> 32);
  sum = (sum & 0xFFFF) + (sum >> 16);
  sum = (sum & 0xFFFF) + (sum >> 16);
  return static_cast<uint16_t>(sum);
}

bool IsNeighbourTalk(Frame frame, const Packet& packet) {
  if (packet.kind == PacketKind::kArp) return true;
  if (packet.kind != PacketKind::kIcmp6 || packet.payload_at >= frame.size()) return false;
  const uint8_t type = Load8(frame, packet.payload_at);
  return type >= 133 && type <= 137;  // RFC 4861
}

// The sum does not depend on the order of the words, so both versions share it.
uint64_t PseudoHeaderSum(const Packet& packet, uint8_t protocol, size_t length) {
  const size_t address_bytes = packet.version == 4 ? 4 : 16;
  return SumBytes(std::as_bytes(std::span(packet.source)).last(address_bytes)) +
         SumBytes(std::as_bytes(std::span(packet.destination)).last(address_bytes)) +
         htons(protocol) + htonl(static_cast<uint32_t>(length));
}

bool IpChecksumIsRight(Frame frame, const Packet& packet) {
  return packet.version != 4 ||
         FoldSum(SumBytes(frame.subspan(packet.link_bytes, Ipv4Header(frame, packet)))) == 0xFFFF;
}

void FillIpLength(std::span<std::byte> frame, const Packet& packet) {
  const size_t ip_at = packet.link_bytes;
  const auto length = static_cast<uint16_t>(frame.size() - ip_at);
  if (packet.version == 6)
    return Store16(frame, ip_at + 4, static_cast<uint16_t>(length - kIpv6HeaderBytes));
  Store16(frame, ip_at + 2, length);
  FillIpv4Checksum(frame, ip_at);
}

bool TcpChecksumsAreRight(Frame frame, const Packet& packet) {
  if (!IpChecksumIsRight(frame, packet)) return false;
  const auto segment = frame.subspan(packet.tcp_at, packet.end - packet.tcp_at);
  return FoldSum(PseudoHeaderSum(packet) + SumBytes(segment)) == 0xFFFF;
}

void FillIpv4Checksum(std::span<std::byte> frame, size_t ip_at) {
  const auto header = frame.subspan(ip_at, static_cast<size_t>(Load8(frame, ip_at) & 0x0F) * 4);
  StoreRaw16(header, kIpv4ChecksumOffset, 0);
  StoreRaw16(header, kIpv4ChecksumOffset, static_cast<uint16_t>(~FoldSum(SumBytes(header))));
}

void FillTcpChecksums(std::span<std::byte> frame, const Packet& packet) {
  if (packet.version == 4) FillIpv4Checksum(frame, packet.link_bytes);
  const auto segment = frame.subspan(packet.tcp_at, packet.end - packet.tcp_at);
  StoreRaw16(segment, kTcpChecksumOffset, 0);
  const uint64_t sum = PseudoHeaderSum(packet) + SumBytes(segment);
  StoreRaw16(segment, kTcpChecksumOffset, static_cast<uint16_t>(~FoldSum(sum)));
}

void FillPartialTcpChecksum(std::span<std::byte> frame, const Packet& packet) {
  StoreRaw16(frame, packet.tcp_at + kTcpChecksumOffset, FoldSum(PseudoHeaderSum(packet)));
}

void ReplaceSummed(std::span<std::byte> frame, size_t checksum_at, size_t at,
                   std::span<const std::byte> bytes) {
  FALCON_CHECK(bytes.size() % 2 == 0 && at + bytes.size() <= frame.size());
  const auto field = frame.subspan(at, bytes.size());
  uint16_t before = FoldSum(SumBytes(field));
  uint16_t after = FoldSum(SumBytes(bytes));
  if ((at ^ checksum_at) % 2 != 0) {  // the field straddles the checksum's 16-bit words
    before = __builtin_bswap16(before);
    after = __builtin_bswap16(after);
  }
  const uint64_t sum =
      static_cast<uint64_t>(static_cast<uint16_t>(~LoadRaw16(frame, checksum_at))) +
      static_cast<uint16_t>(~before) + after;
  std::memmove(field.data(), bytes.data(), bytes.size());
  StoreRaw16(frame, checksum_at, static_cast<uint16_t>(~FoldSum(sum)));
}

void ReplaceInSegment(std::span<std::byte> frame, const Packet& packet, size_t at,
                      std::span<const std::byte> bytes) {
  FALCON_CHECK(at >= packet.tcp_at && at + bytes.size() <= packet.end);
  ReplaceSummed(frame, packet.tcp_at + kTcpChecksumOffset, at, bytes);
}

void ReplaceSeq(std::span<std::byte> frame, const Packet& packet, size_t offset_in_tcp_header,
                Seq value) {
  std::array<std::byte, 4> bytes;
  Store32(bytes, 0, value);
  ReplaceInSegment(frame, packet, packet.tcp_at + offset_in_tcp_header, bytes);
}

void ReplaceWindow(std::span<std::byte> frame, const Packet& packet, uint16_t window) {
  std::array<std::byte, 2> bytes;
  Store16(bytes, 0, window);
  ReplaceInSegment(frame, packet, packet.tcp_at + kWindowOffset, bytes);
}

size_t DropTcpPayload(std::span<std::byte> frame, Packet* packet) {
  packet->end = packet->payload_at;
  FinishCut(frame, *packet);
  return packet->end;
}

size_t CutSegment(Frame whole, const Packet& packet, size_t from, size_t bytes,
                  std::span<std::byte> into) {
  const size_t head = packet.payload_at;
  FALCON_CHECK(from + bytes <= packet.PayloadBytes() && head + bytes <= into.size());
  std::memcpy(into.data(), whole.data(), head);
  std::memcpy(into.data() + head, whole.data() + head + from, bytes);
  uint8_t flags = packet.flags;
  if (from > 0) flags &= static_cast<uint8_t>(~kTcpCwr);
  if (from + bytes < packet.PayloadBytes()) flags &= static_cast<uint8_t>(~(kTcpFin | kTcpPsh));
  if (from > 0 && packet.urgent <= from) flags &= static_cast<uint8_t>(~kTcpUrg);
  const bool urgent = (flags & kTcpUrg) != 0;
  into[packet.tcp_at + 13] = std::byte{flags};
  Store16(into, packet.tcp_at + kUrgentOffset,
          urgent ? static_cast<uint16_t>(packet.urgent - from) : uint16_t{0});
  Store32(into, packet.tcp_at + kSeqOffset, packet.seq + static_cast<Seq>(from));
  if (packet.version == 4) {  // should a piece be fragmented again, it must not mix with others
    const size_t id_at = packet.link_bytes + 4;
    Store16(into, id_at, static_cast<uint16_t>(Load16(into, id_at) + from / 8 * 257));
  }
  Packet cut = packet;
  cut.end = head + bytes;
  FinishCut(into.first(cut.end), cut);
  return cut.end;
}

size_t SegmentHeaderBytes(const TcpSegment& segment) {
  const bool v4 = Load16(segment.link, segment.link.size() - 2) == kEtherIpv4;
  return segment.link.size() + (v4 ? kIpv4HeaderBytes : kIpv6HeaderBytes) + kTcpHeaderBytes;
}

size_t FinishSegment(std::span<std::byte> into, const TcpSegment& segment, size_t payload_bytes) {
  const size_t header = SegmentHeaderBytes(segment);
  FALCON_CHECK(header + payload_bytes <= into.size());
  const size_t at = segment.link.size();
  Packet packet;
  packet.link_bytes = at;
  packet.version = header - at == kIpv4HeaderBytes + kTcpHeaderBytes ? 4 : 6;
  packet.tcp_at = header - kTcpHeaderBytes;
  packet.payload_at = header;
  packet.end = header + payload_bytes;
  packet.source = segment.source;
  packet.destination = segment.destination;
  std::memset(into.data(), 0, header);
  std::memcpy(into.data(), segment.link.data(), at);
  if (packet.version == 4) {
    into[at] = std::byte{0x45};
    Store16(into, at + 2, static_cast<uint16_t>(packet.end - at));
    Store16(into, at + 6, 0x4000);  // don't fragment
    into[at + 8] = std::byte{64};
    into[at + 9] = std::byte{kProtocolTcp};
    std::memcpy(into.data() + at + 12, segment.source.data() + 12, 4);
    std::memcpy(into.data() + at + 16, segment.destination.data() + 12, 4);
  } else {
    into[at] = std::byte{0x60};
    Store16(into, at + 4, static_cast<uint16_t>(packet.end - at - kIpv6HeaderBytes));
    into[at + 6] = std::byte{kProtocolTcp};
    into[at + 7] = std::byte{64};
    std::memcpy(into.data() + at + 8, segment.source.data(), 16);
    std::memcpy(into.data() + at + 24, segment.destination.data(), 16);
  }
  const size_t tcp = packet.tcp_at;
  Store16(into, tcp, segment.source_port);
  Store16(into, tcp + 2, segment.destination_port);
  Store32(into, tcp + kSeqOffset, segment.seq);
  Store32(into, tcp + kAckOffset, segment.ack);
  into[tcp + 12] = std::byte{0x50};
  into[tcp + 13] =
      std::byte{static_cast<uint8_t>(segment.flags | (segment.urgent != 0 ? kTcpUrg : 0))};
  Store16(into, tcp + kUrgentOffset, segment.urgent);
  Store16(into, tcp + kWindowOffset, segment.window);
  FillTcpChecksums(into, packet);
  return packet.end;
}

}  // namespace falcon
