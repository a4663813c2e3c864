#include "vm/packet/fragments.h"

#include <algorithm>

#include "os/check.h"
#include "vm/packet/cards.h"

namespace falcon {
namespace {

constexpr uint8_t kDestinationOptions = 60;
constexpr uint8_t kNotCapable = 0, kExperienced = 3;  // of congestion notification (RFC 3168)

}  // namespace

Fragments::Fragments(size_t packets)
    : kept_(packets),
      data_(std::make_unique_for_overwrite<std::byte[]>(packets * (kMaxPacketBytes + 1))) {
  FALCON_CHECK(packets > 0);
}

void Fragments::Clear() {
  for (Kept& kept : kept_) kept.used = false;
  whole_ = nullptr;
}

bool Fragments::Read(Frame frame, const Packet& packet, Piece* piece) {
  const size_t at = packet.link_bytes;
  piece->key.source = packet.source;
  piece->key.destination = packet.destination;
  piece->key.version = packet.version;
  piece->key.card = CardOf(frame);
  if (packet.version == 4) {
    const uint16_t field = Load16(frame, at + 6);
    piece->data_at = at + static_cast<size_t>(Load8(frame, at) & 0x0F) * 4;
    piece->head = piece->data_at;
    piece->key.id = Load16(frame, at + 4);
    piece->protocol = Load8(frame, at + 9);
    piece->congestion = Load8(frame, at + 1) & 3;
    piece->offset = static_cast<size_t>(field & 0x1FFF) * kUnitBytes;
    piece->last = (field & 0x2000) == 0;
  } else {
    const Ipv6Chain chain = WalkIpv6(frame, at, packet.end);
    const uint16_t field = Load16(frame, chain.at + 2);
    piece->data_at = chain.at + kFragmentHeaderBytes;
    piece->head = chain.at;
    piece->next_at = chain.next_at;
    piece->key.id = Load32(frame, chain.at + 4);
    piece->protocol = Load8(frame, chain.at);
    piece->congestion = Load8(frame, at + 1) >> 4 & 3;
    piece->offset = field & 0xFFF8;
    piece->last = (field & 1) == 0;
  }
  piece->bytes = packet.end - piece->data_at;
  const size_t before = piece->head - at;  // of the whole packet's length
  const auto header = frame.subspan(at, before);
  if (packet.version == 4 && FoldSum(SumBytes(header)) != 0xFFFF) return false;
  return piece->bytes > 0 && (piece->last || piece->bytes % kUnitBytes == 0) &&
         piece->head <= kMaxHeadBytes && piece->offset + piece->bytes + before <= kMaxPacketBytes;
}

void Fragments::Begin(const Key& key, Nanoseconds now, Kept* kept) {
  kept->used = true;
  kept->refused = kept->complete = false;
  kept->key = key;
  kept->since = now;
  kept->received = kept->total = kept->reached = kept->largest = kept->head = 0;
  kept->congestion = 0;
  kept->units.reset();
}

// The place of a packet, a new one if it has none. The oldest makes room, one that is through
// first.
Fragments::Kept* Fragments::Find(const Key& key, Nanoseconds now) {
  Kept* room = nullptr;
  const auto rank = [](const Kept& kept) {
    return !kept.used ? Nanoseconds{INT64_MIN}
                      : kept.since - (kept.complete || kept.refused ? 2 * kMaxAge : 0);
  };
  for (Kept& kept : kept_) {
    if (kept.used && now - kept.since > kMaxAge) {
      lost_ += !kept.complete && !kept.refused;
      kept.used = false;
    }
    if (kept.used && kept.key == key) return &kept;
    if (room == nullptr || rank(kept) < rank(*room)) room = &kept;
  }
  lost_ += room->used && !room->complete && !room->refused;
  Begin(key, now, room);
  return room;
}

Fragments::Taken Fragments::Take(Frame frame, const Packet& packet, Nanoseconds now) {
  if (packet.kind != PacketKind::kOther || packet.version == 0) return Taken::kOther;
  const size_t at = packet.link_bytes;
  if (packet.version == 4) {
    if ((Load16(frame, at + 6) & 0x3FFF) == 0 || Load8(frame, at + 9) != kProtocolTcp)
      return Taken::kOther;
  } else {
    if (IsMappedIpv4(packet.source) || IsMappedIpv4(packet.destination)) return Taken::kOther;
    const Ipv6Chain chain = WalkIpv6(frame, at, packet.end);
    if (chain.next != kIpv6Fragment) return Taken::kOther;
    const uint8_t protocol = Load8(frame, chain.at);
    if (protocol != kProtocolTcp && protocol != kDestinationOptions) return Taken::kOther;
  }
  Piece piece;
  if (!Read(frame, packet, &piece)) return Taken::kRefused;
  Kept* kept = Find(piece.key, now);
  if (kept->refused) return Taken::kRefused;
  Taken taken = Add(frame, piece, kept);
  if (taken == Taken::kRefused && kept->complete) {  // the next packet with this number
    Begin(piece.key, now, kept);
    taken = Add(frame, piece, kept);
  }
  if (taken == Taken::kRefused) {
    kept->refused = true;
    ++lost_;
  }
  return taken;
}

Fragments::Taken Fragments::Add(Frame frame, const Piece& piece, Kept* kept) {
  const size_t end = piece.offset + piece.bytes;
  const auto data = frame.subspan(piece.data_at, piece.bytes);
  std::byte* place = DataOf(*kept) + piece.offset;
  size_t covered = 0;
  const size_t first = piece.offset / kUnitBytes, behind = (end + kUnitBytes - 1) / kUnitBytes;
  for (size_t unit = first; unit < behind; ++unit) covered += kept->units[unit] ? 1 : 0;
  if (covered > 0) {
    // The network may repeat a fragment. Anything else that overlaps is an attack or broken.
    const bool repeated = covered == behind - first && end <= kept->reached &&
                          std::memcmp(place, data.data(), data.size()) == 0;
    if (!repeated) return Taken::kRefused;
  } else {
    if (piece.last ? kept->total != 0 || kept->reached > end
                   : kept->total != 0 && end > kept->total) {
      return Taken::kRefused;
    }
    std::memcpy(place, data.data(), data.size());
    for (size_t unit = first; unit < behind; ++unit) kept->units.set(unit);
    kept->received += piece.bytes;
    kept->reached = std::max(kept->reached, end);
    if (piece.last) kept->total = end;
  }
  kept->largest = std::max(kept->largest, piece.data_at + piece.bytes);
  kept->congestion |= static_cast<uint8_t>(1 << piece.congestion);
  if (piece.offset == 0 && kept->head == 0) {
    kept->head = piece.head;
    kept->next_at = piece.next_at;
    kept->protocol = piece.protocol;
    std::memcpy(kept->head_bytes.data(), frame.data(), piece.head);
  }
  if (kept->total == 0 || kept->received != kept->total) return Taken::kKept;
  kept->complete = true;
  whole_ = kept;
  return Taken::kWhole;
}

size_t Fragments::Write(std::span<std::byte> into) const {
  FALCON_CHECK(whole_ != nullptr);
  const Kept& kept = *whole_;
  const size_t length = kept.head + kept.total;
  const bool experienced = (kept.congestion & 1 << kExperienced) != 0;
  if (length > into.size() || (experienced && (kept.congestion & 1 << kNotCapable) != 0)) return 0;
  std::memcpy(into.data(), kept.head_bytes.data(), kept.head);
  std::memcpy(into.data() + kept.head, DataOf(kept), kept.total);
  size_t at = kEthernetHeaderBytes;
  while (Load16(into, at - 2) != kEtherIpv4 && Load16(into, at - 2) != kEtherIpv6)
    at += kVlanTagBytes;
  if (kept.key.version == 4) {
    if (experienced) into[at + 1] |= std::byte{kExperienced};
    Store16(into, at + 2, static_cast<uint16_t>(length - at));
    Store16(into, at + 6, 0);
    FillIpv4Checksum(into, at);
  } else {
    if (experienced) into[at + 1] |= std::byte{kExperienced << 4};
    Store16(into, at + 4, static_cast<uint16_t>(length - at - kIpv6HeaderBytes));
    into[kept.next_at] = std::byte{kept.protocol};
  }
  return length;
}

}  // namespace falcon
