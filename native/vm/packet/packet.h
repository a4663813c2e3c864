// Reading and making Ethernet frames. Every byte that is read here may have been chosen by an
// attacker, so each field is read only after its presence is proved, and what cannot be proved is
// not TCP.
//
// Two answers besides "TCP" matter: kOther is passed on as it is (ARP, UDP, fragments, anything
// unknown), and kMalformed is what no guest would take (an IP or TCP header that contradicts the
// frame's length).
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <span>

namespace falcon {

using Frame = std::span<const std::byte>;

inline constexpr size_t kEthernetHeaderBytes = 14;
inline constexpr size_t kVlanTagBytes = 4;
inline constexpr size_t kMaxVlanTags = 2;
inline constexpr size_t kMacsBytes = 12;
inline constexpr size_t kCardTagBytes = 4;  // of frames that are not of the first card (cards.h)
inline constexpr size_t kMaxLinkBytes =
    kEthernetHeaderBytes + kCardTagBytes + kMaxVlanTags * kVlanTagBytes;
inline constexpr size_t kMaxFrameBytes = kMaxLinkBytes + 65535;
inline constexpr size_t kIpv4HeaderBytes = 20;
inline constexpr size_t kIpv6HeaderBytes = 40;
inline constexpr size_t kTcpHeaderBytes = 20;
inline constexpr size_t kMaxTcpOptionBytes = 40;

inline constexpr uint16_t kEtherIpv4 = 0x0800;
inline constexpr uint16_t kEtherArp = 0x0806;
inline constexpr uint16_t kEtherVlan = 0x8100, kEtherVlanOuter = 0x88A8;
inline constexpr uint16_t kEtherCard = 0x05FE;
inline constexpr uint16_t kEtherIpv6 = 0x86DD;

inline constexpr uint8_t kTcpFin = 0x01, kTcpSyn = 0x02, kTcpRst = 0x04, kTcpPsh = 0x08,
                         kTcpAck = 0x10, kTcpUrg = 0x20, kTcpCwr = 0x80;

// Sequence numbers live on a circle of 2^32; a is before b if going forward from a reaches b within
// half of it.
using Seq = uint32_t;
[[nodiscard]] constexpr int32_t SeqDistance(Seq from, Seq to) {
  return static_cast<int32_t>(to - from);
}
[[nodiscard]] constexpr bool SeqBefore(Seq a, Seq b) { return SeqDistance(a, b) > 0; }
[[nodiscard]] constexpr Seq SeqMax(Seq a, Seq b) { return SeqBefore(a, b) ? b : a; }
[[nodiscard]] constexpr Seq SeqMin(Seq a, Seq b) { return SeqBefore(a, b) ? a : b; }

using Mac = std::array<uint8_t, 6>;
// An IPv6 address, or an IPv4 address as ::ffff:a.b.c.d.
using Address = std::array<uint8_t, 16>;

[[nodiscard]] Address Ipv4Address(const std::byte* four_bytes);
[[nodiscard]] bool IsMappedIpv4(const Address& address);

[[nodiscard]] inline uint8_t Load8(Frame bytes, size_t at) {
  return static_cast<uint8_t>(bytes[at]);
}
[[nodiscard]] inline uint16_t Load16(Frame bytes, size_t at) {
  return static_cast<uint16_t>(Load8(bytes, at) << 8 | Load8(bytes, at + 1));
}
[[nodiscard]] inline uint32_t Load32(Frame bytes, size_t at) {
  return static_cast<uint32_t>(Load16(bytes, at)) << 16 | Load16(bytes, at + 2);
}
inline void Store16(std::span<std::byte> bytes, size_t at, uint16_t value) {
  bytes[at] = static_cast<std::byte>(value >> 8);
  bytes[at + 1] = static_cast<std::byte>(value & 0xFF);
}
inline void Store32(std::span<std::byte> bytes, size_t at, uint32_t value) {
  Store16(bytes, at, static_cast<uint16_t>(value >> 16));
  Store16(bytes, at + 2, static_cast<uint16_t>(value & 0xFFFF));
}

enum class PacketKind : uint8_t { kOther, kArp, kIcmp6, kTcp, kMalformed };

// Where things are in a frame; offsets are from its first byte. For kOther only link_bytes and
// ether_type (and, with version set, the addresses) mean something.
struct Packet {
  PacketKind kind = PacketKind::kOther;
  uint8_t version = 0;  // 4, 6, or 0: not IP
  uint16_t ether_type = 0;
  size_t link_bytes = 0;  // Ethernet header and tags
  size_t payload_at = 0;  // of the transport protocol's payload (TCP), or of the ICMPv6 header
  size_t end = 0;         // of the IP packet; what follows is padding
  size_t tcp_at = 0;
  Address source{}, destination{};
  uint16_t source_port = 0, destination_port = 0;
  Seq seq = 0, ack = 0;
  uint8_t flags = 0;
  uint16_t window = 0;
  uint16_t urgent = 0;  // the pointer; means something with kTcpUrg

  [[nodiscard]] bool Has(uint8_t flag) const { return (flags & flag) != 0; }
  [[nodiscard]] size_t PayloadBytes() const { return end - payload_at; }
  // Where the urgent data ends that the segment announces (RFC 6093). A pointer of 0, which nobody
  // should send, is the same as 1 to Linux.
  [[nodiscard]] Seq UrgentEnd() const { return seq + (urgent == 0 ? 1u : urgent); }
  [[nodiscard]] size_t OptionsAt() const { return tcp_at + kTcpHeaderBytes; }
  [[nodiscard]] size_t OptionBytes() const { return payload_at - OptionsAt(); }
  // Sequence numbers that the segment takes.
  [[nodiscard]] uint32_t SeqLength() const {
    return static_cast<uint32_t>(PayloadBytes()) + (Has(kTcpSyn) ? 1 : 0) + (Has(kTcpFin) ? 1 : 0);
  }
};

[[nodiscard]] Packet ParseFrame(Frame frame);

// ARP and IPv6 neighbour discovery, router solicitations included.
[[nodiscard]] bool IsNeighbourTalk(Frame frame, const Packet& packet);

// Where the UDP header stands, over IPv4 or IPv6 without extension headers; of fragments, in the
// first alone. 0: there is none.
inline constexpr size_t kUdpHeaderBytes = 8;
[[nodiscard]] size_t UdpHeaderAt(Frame frame, const Packet& packet);

// The Internet checksum (RFC 1071): sums are kept in the byte order of memory, so nothing is
// swapped.
[[nodiscard]] uint64_t SumBytes(std::span<const std::byte> data);
[[nodiscard]] uint16_t FoldSum(uint64_t sum);

// True if the IPv4 header checksum (v4) and the TCP checksum of a kTcp frame are right.
[[nodiscard]] bool TcpChecksumsAreRight(Frame frame, const Packet& packet);
// Writes both checksums afresh.
void FillTcpChecksums(std::span<std::byte> frame, const Packet& packet);
// Writes the sum of the pseudo-header alone, which a NIC's checksum offload completes.
void FillPartialTcpChecksum(std::span<std::byte> frame, const Packet& packet);
// Replaces an even number of bytes inside the TCP segment and updates its checksum by the
// difference (RFC 1624), so that a segment that was damaged stays recognisably damaged.
void ReplaceInSegment(std::span<std::byte> frame, const Packet& packet, size_t at,
                      std::span<const std::byte> bytes);
void ReplaceSeq(std::span<std::byte> frame, const Packet& packet, size_t offset_in_tcp_header,
                Seq value);
void ReplaceWindow(std::span<std::byte> frame, const Packet& packet, uint16_t window);
// Shortens a kTcp frame so that it has no payload, and sets both checksums. Returns the frame's new
// length.
size_t DropTcpPayload(std::span<std::byte> frame, Packet* packet);
// Makes a segment of its own of `bytes` of a segment's payload, from `from` on, with the flags that
// belong to this part. Returns the frame's length, at most that of the whole.
size_t CutSegment(Frame whole, const Packet& packet, size_t from, size_t bytes,
                  std::span<std::byte> into);

// Replaces an even number of bytes at an even distance from a checksum that covers them.
void ReplaceSummed(std::span<std::byte> frame, size_t checksum_at, size_t at,
                   std::span<const std::byte> bytes);
void FillIpv4Checksum(std::span<std::byte> frame, size_t ip_at);
// Makes the IP packet end where the frame does.
void FillIpLength(std::span<std::byte> frame, const Packet& packet);
[[nodiscard]] bool IpChecksumIsRight(Frame frame, const Packet& packet);
[[nodiscard]] uint64_t PseudoHeaderSum(const Packet& packet, uint8_t protocol, size_t length);

inline constexpr size_t kSeqOffset = 4, kAckOffset = 8, kWindowOffset = 14, kTcpChecksumOffset = 16,
                        kUrgentOffset = 18;
inline constexpr uint8_t kProtocolIcmp = 1, kProtocolTcp = 6, kProtocolIcmp6 = 58;

// Walks the extension headers of an IPv6 packet, from the fixed header at `at` to `end`.
struct Ipv6Chain {
  size_t at = 0;        // of what follows the headers that were walked
  size_t next_at = 0;   // of the field that names it
  uint8_t next = 0;     // its protocol; kIpv6Fragment for a piece of a packet
  bool broken = false;  // a header is cut short, or there are too many
};
inline constexpr uint8_t kIpv6Fragment = 44;
inline constexpr size_t kFragmentHeaderBytes = 8;
[[nodiscard]] Ipv6Chain WalkIpv6(Frame frame, size_t at, size_t end);

// A TCP segment without options to be made.
struct TcpSegment {
  Frame link;  // Ethernet header with VLAN tags and the ether type
  Address source{}, destination{};
  uint16_t source_port = 0, destination_port = 0;
  Seq seq = 0, ack = 0;
  uint8_t flags = 0;
  uint16_t window = 0;
  uint16_t urgent = 0;  // the pointer; 0: nothing is urgent
};

// Bytes before the payload.
[[nodiscard]] size_t SegmentHeaderBytes(const TcpSegment& segment);
// Writes headers round the payload that the caller has put at into[SegmentHeaderBytes()...].
// Returns the frame's length. `into` must be large enough.
size_t FinishSegment(std::span<std::byte> into, const TcpSegment& segment, size_t payload_bytes);

}  // namespace falcon
