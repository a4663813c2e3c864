#include "vm/packet/ack_run.h"

#include <algorithm>

namespace falcon {

bool AckRun::Add(Frame frame) {
  if (frame.size() > frame_.size()) return false;
  const Packet packet = ParseFrame(frame);
  if (packet.kind != PacketKind::kTcp || packet.flags != kTcpAck || packet.PayloadBytes() > 0 ||
      packet.OptionBytes() > 0)
    return false;
  if (bytes_ == 0) {
    first_ack_ = packet.ack;
  } else if (!Continues(frame, packet)) {
    return false;
  }
  std::ranges::copy(frame, frame_.begin());
  bytes_ = frame.size();
  last_ = packet;
  return true;
}

bool AckRun::Continues(Frame frame, const Packet& packet) const {
  // The first two bytes of either IP header hold the ECN field.
  const size_t prefix = packet.link_bytes + 2;
  return std::ranges::equal(frame.first(prefix), Frame(frame_).first(prefix)) &&
         packet.source == last_.source && packet.destination == last_.destination &&
         packet.source_port == last_.source_port &&
         packet.destination_port == last_.destination_port && packet.seq == last_.seq &&
         SeqBefore(last_.ack, packet.ack) && packet.ack - first_ack_ <= kMaxBytes;
}

}  // namespace falcon
