#include "plane/tap_wire.h"

#include <sys/uio.h>
#include <unistd.h>

#include <array>
#include <cerrno>
#include <cstring>

#include "vm/packet/cards.h"
#include "vm/packet/large_frame.h"
#include "vm/rings/ring_layout.h"

namespace falcon {
namespace {

// Does what QEMU does to a frame that it reads (native/qemu/net/falcon-offload.c), so that equal
// frames are equal in the log and in a backup's pool. Returns the frame's length.
size_t Complete(const GsoHeader& header, std::span<std::byte> room, size_t bytes) {
  const size_t field = size_t{header.checksum_start} + header.checksum_offset;
  if ((header.flags & GsoHeader::kNeedsChecksum) != 0 && field + sizeof(uint16_t) <= bytes) {
    const uint16_t sum = FoldSum(SumBytes(room.first(bytes).subspan(header.checksum_start)));
    const auto checksum = static_cast<uint16_t>(sum == UINT16_MAX ? sum : ~sum);
    std::memcpy(&room[field], &checksum, sizeof checksum);
  }
  const bool is_large = header.type == GsoHeader::kTcp4 || header.type == GsoHeader::kTcp6;
  return is_large ? AppendMss(room, bytes, header.segment_bytes) : bytes;
}

}  // namespace

TapWire::TapWire(const std::vector<UniqueFd>* taps, bool gso)
    : taps_(taps),
      header_bytes_(gso ? sizeof(GsoHeader) : 0),
      read_(header_bytes_ + FALCON_FRAME_MAX_BYTES - kCardTagBytes),
      tagged_(FALCON_FRAME_MAX_BYTES) {}

bool TapWire::Write(Frame frame) {
  sources_.Sent(frame);
  if (const size_t mss = MssOf(frame); mss != 0 && segments()) {
    const bool wrote = WriteRun();
    return WriteLarge(frame, mss) && wrote;
  }
  if (!merges_) return WriteNow(frame);
  if (AddToRun(frame)) return true;
  const bool wrote = WriteRun();
  return (AddToRun(frame) || WriteNow(frame)) && wrote;
}

bool TapWire::EndBurst(bool send) {
  merges_ = false;
  return send ? WriteRun() : run_.Take().frame.empty() && datagrams_.Take().frame.empty();
}

bool TapWire::AddToRun(Frame frame) {
  return (datagrams_.empty() && run_.Add(frame)) ||
         (merges_datagrams_ && run_.empty() && datagrams_.Add(frame));
}

bool TapWire::WriteDatagrams() {
  const auto [frame, payload_bytes, udp_at] = datagrams_.Take();
  if (payload_bytes == 0) return WriteNow(frame);
  const size_t at = udp_at - (CardOf(frame) == 0 ? 0 : kCardTagBytes);
  return WriteNow(frame, {.flags = GsoHeader::kNeedsChecksum,
                          .type = GsoHeader::kUdp,
                          .header_bytes = static_cast<uint16_t>(at + kUdpHeaderBytes),
                          .segment_bytes = static_cast<uint16_t>(payload_bytes),
                          .checksum_start = static_cast<uint16_t>(at),
                          .checksum_offset = DatagramRun::kChecksumOffset});
}

bool TapWire::WriteRun() {
  if (!datagrams_.empty()) return WriteDatagrams();
  const auto [frame, mss] = run_.Take();
  if (mss == 0) return frame.empty() || WriteNow(frame);
  return WriteLarge(frame, mss);
}

bool TapWire::WriteLarge(Frame frame, size_t mss) {
  const Packet packet = ParseFrame(frame);
  headers_.assign(frame.data(), frame.data() + packet.payload_at);
  FillPartialTcpChecksum(headers_, packet);
  const size_t tag = CardOf(frame) == 0 ? 0 : kCardTagBytes;
  const GsoHeader header{.flags = GsoHeader::kNeedsChecksum,
                         .type = packet.version == 4 ? GsoHeader::kTcp4 : GsoHeader::kTcp6,
                         .header_bytes = static_cast<uint16_t>(packet.payload_at - tag),
                         .segment_bytes = static_cast<uint16_t>(mss),
                         .checksum_start = static_cast<uint16_t>(packet.tcp_at - tag),
                         .checksum_offset = kTcpChecksumOffset};
  return WriteNow(headers_, header, frame.subspan(packet.payload_at, packet.PayloadBytes()));
}

bool TapWire::WriteNow(Frame frame, GsoHeader header, Frame payload) {
  const size_t card = CardOf(frame);
  if (card >= taps_->size()) return false;
  const auto [macs, rest] = card == 0 ? std::array{frame, Frame{}} : AroundTag(frame);
  const iovec pieces[] = {{&header, header_bytes_},
                          {const_cast<std::byte*>(macs.data()), macs.size()},
                          {const_cast<std::byte*>(rest.data()), rest.size()},
                          {const_cast<std::byte*>(payload.data()), payload.size()}};
  const auto wrote = TEMP_FAILURE_RETRY(writev((*taps_)[card].get(), pieces, std::size(pieces)));
  return wrote == static_cast<ssize_t>(header_bytes_ + macs.size() + rest.size() + payload.size());
}

Frame TapWire::Read() {
  for (size_t tried = 0; tried < taps_->size(); ++tried) {
    const size_t card = next_++ % taps_->size();
    const ssize_t got = read((*taps_)[card].get(), read_.data(), read_.size());
    if (got < static_cast<ssize_t>(header_bytes_ + kEthernetHeaderBytes)) continue;
    GsoHeader header{};
    if (header_bytes_ != 0) std::memcpy(&header, read_.data(), sizeof header);
    const auto room = std::span(read_).subspan(header_bytes_);
    const Frame frame =
        room.first(Complete(header, room, static_cast<size_t>(got) - header_bytes_));
    // Only this side says which NIC a frame is of.
    if (Load16(frame, kMacsBytes) == kEtherCard) continue;
    return card == 0 ? frame : TagFrame(frame, card, tagged_);
  }
  return {};
}

}  // namespace falcon
