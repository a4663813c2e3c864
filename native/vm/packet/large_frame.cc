#include "vm/packet/large_frame.h"

#include "vm/packet/cards.h"

namespace falcon {
namespace {

// As QEMU writes it. test/native/tap_wire_test.cc makes its frames by that layout.
struct Trailer {
  uint32_t magic;
  uint32_t mss;
};
constexpr uint32_t kTrailerMagic = 0x4f53474c;
constexpr uint32_t kMssLeast = 500;

}  // namespace

size_t MssOf(Frame frame) {
  Trailer trailer{};
  if (frame.size() < kMssLeast) return 0;
  std::memcpy(&trailer, frame.last(sizeof trailer).data(), sizeof trailer);
  if (trailer.magic != kTrailerMagic || trailer.mss < kMssLeast) return 0;
  const Packet packet = ParseFrame(frame);
  const bool fits = packet.kind == PacketKind::kTcp &&
                    packet.end + sizeof trailer == frame.size() &&
                    packet.PayloadBytes() > trailer.mss;
  return fits ? trailer.mss : 0;
}

size_t SegmentsOf(Frame frame) {
  const size_t mss = MssOf(frame);
  return mss == 0 ? 1 : (ParseFrame(frame).PayloadBytes() + mss - 1) / mss;
}

bool MayStayWhole(Frame frame, const Packet& packet) {
  const size_t link_bytes = kEthernetHeaderBytes + (CardOf(frame) == 0 ? 0 : kCardTagBytes);
  const size_t ip_bytes = packet.version == 4 ? kIpv4HeaderBytes : kIpv6HeaderBytes;
  return packet.tcp_at == link_bytes + ip_bytes && (packet.flags & ~kTcpPsh) == kTcpAck;
}

size_t AppendMss(std::span<std::byte> frame, size_t bytes, size_t mss) {
  const Trailer trailer{kTrailerMagic, static_cast<uint32_t>(mss)};
  if (mss < kMssLeast || bytes > UINT16_MAX || bytes + sizeof trailer > frame.size()) return bytes;
  std::memcpy(&frame[bytes], &trailer, sizeof trailer);
  return bytes + sizeof trailer;
}

}  // namespace falcon
