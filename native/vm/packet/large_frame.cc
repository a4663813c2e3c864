#include "vm/packet/large_frame.h"

#include "vm/rings/checkpoint_layout.h"

namespace falcon {

size_t MssOf(Frame frame) {
  FalconLargeFrame trailer{};
  if (frame.size() < FALCON_LARGE_FRAME_MSS_MIN) return 0;
  std::memcpy(&trailer, frame.last(sizeof trailer).data(), sizeof trailer);
  if (trailer.magic != FALCON_LARGE_FRAME_MAGIC || trailer.mss < FALCON_LARGE_FRAME_MSS_MIN)
    return 0;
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

}  // namespace falcon
