#include "vm/packet/segment_run.h"

#include <array>
#include <cstring>
#include <utility>

namespace falcon {
namespace {

constexpr size_t kIpv4LengthOffset = 2;
constexpr size_t kIpv4IdOffset = 4;
constexpr size_t kIpv4SumOffset = 10;
constexpr size_t kIpv6LengthOffset = 4;
constexpr size_t kTcpFlagsOffset = 13;
constexpr size_t kHeaderBytesMax =
    kMaxLinkBytes + kIpv6HeaderBytes + kTcpHeaderBytes + kMaxTcpOptionBytes;
// The kernel's limit for a GSO frame includes the link's header.
constexpr size_t kMergedBytesMax = UINT16_MAX;

bool IsPlainData(Frame frame, const Packet& packet) {
  const size_t ip_bytes = packet.version == 4 ? kIpv4HeaderBytes : kIpv6HeaderBytes;
  return packet.kind == PacketKind::kTcp && (packet.flags | kTcpPsh) == (kTcpAck | kTcpPsh) &&
         packet.tcp_at == packet.link_bytes + ip_bytes && packet.PayloadBytes() > 0 &&
         packet.end == frame.size();
}

// The headers without the fields that differ between the segments of a run.
std::array<std::byte, kHeaderBytesMax> CommonHeaders(Frame frame, const Packet& packet) {
  std::array<std::byte, kHeaderBytesMax> headers{};
  std::memcpy(headers.data(), frame.data(), packet.payload_at);
  if (packet.version == 4) {
    for (const size_t field : {kIpv4LengthOffset, kIpv4IdOffset, kIpv4SumOffset})
      Store16(headers, packet.link_bytes + field, 0);
  } else {
    Store16(headers, packet.link_bytes + kIpv6LengthOffset, 0);
  }
  Store32(headers, packet.tcp_at + kSeqOffset, 0);
  Store16(headers, packet.tcp_at + kTcpChecksumOffset, 0);
  headers.at(packet.tcp_at + kTcpFlagsOffset) = std::byte{0};
  return headers;
}

}  // namespace

bool SegmentRun::Add(Frame frame) {
  const Packet packet = ParseFrame(frame);
  if (!IsPlainData(frame, packet)) return false;
  const bool fits = segments_ == 0 ? !packet.Has(kTcpPsh) : Continues(frame, packet);
  if (!fits || !TcpChecksumsAreRight(frame, packet)) return false;
  if (segments_++ == 0) {
    first_ = packet;
    frame_.assign(frame.begin(), frame.end());
  } else {
    const Frame payload = frame.subspan(packet.payload_at);
    frame_.insert(frame_.end(), payload.begin(), payload.end());
    frame_[first_.tcp_at + kTcpFlagsOffset] = std::byte{packet.flags};
  }
  open_ = !packet.Has(kTcpPsh) && packet.PayloadBytes() == first_.PayloadBytes();
  return true;
}

bool SegmentRun::Continues(Frame frame, const Packet& packet) const {
  const size_t id_at = first_.link_bytes + kIpv4IdOffset;
  return open_ && packet.payload_at == first_.payload_at &&
         packet.PayloadBytes() <= first_.PayloadBytes() &&
         frame_.size() + packet.PayloadBytes() <= kMergedBytesMax &&
         packet.seq - first_.seq == frame_.size() - first_.payload_at &&
         CommonHeaders(frame, packet) == CommonHeaders(frame_, first_) &&
         (packet.version == 6 ||
          Load16(frame, id_at) == static_cast<uint16_t>(Load16(frame_, id_at) + segments_));
}

SegmentRun::Merged SegmentRun::Take() {
  const size_t segments = std::exchange(segments_, 0);
  if (segments == 0) return {};
  if (segments == 1) return {frame_};
  FillIpLength(frame_, first_);
  return {frame_, first_.PayloadBytes()};
}

}  // namespace falcon
