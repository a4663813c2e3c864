// Segments in another wrapping: IP fragments, and the quotes of ICMP errors.
#include <algorithm>

#include "vm/flows/flow_engine.h"
#include "vm/packet/large_frame.h"
#include "vm/packet/quote.h"

namespace falcon {

Admission FlowEngine::Gather(Frame* frame, Packet* packet, Nanoseconds now) {
  const Fragments::Taken taken = fragments_.Take(*frame, *packet, now);
  if (taken == Fragments::Taken::kOther) return Admission::kPropose;
  if (taken == Fragments::Taken::kRefused) return Refuse(true);
  ++counters_.fragments;
  if (taken == Fragments::Taken::kKept) return Admission::kKept;
  *frame = whole().first(fragments_.Write(whole()));
  *packet = ParseFrame(*frame);
  if (packet->kind != PacketKind::kTcp) return Refuse(true);
  ++counters_.reassembled;
  return Admission::kPropose;
}

// A guest that fragments a segment does so because of its size. The client gets as many segments,
// none larger than the largest fragment.
bool FlowEngine::GatherFromGuest(Frame frame, const Packet& packet, Nanoseconds now) {
  const Fragments::Taken taken = guest_fragments_.Take(frame, packet, now);
  if (taken == Fragments::Taken::kOther) return false;
  ++counters_.fragments;
  if (taken == Fragments::Taken::kKept) return true;
  const Frame made = taken == Fragments::Taken::kWhole
                         ? Frame(whole()).first(guest_fragments_.Write(whole()))
                         : Frame();
  const Packet segment = ParseFrame(made);
  const size_t largest = made.empty() ? 0 : guest_fragments_.largest();
  if (segment.kind != PacketKind::kTcp || segment.payload_at >= largest) {
    ++counters_.malformed;  // the guest sends it again
    return true;
  }
  ++counters_.reassembled;
  const size_t most = largest - segment.payload_at;
  if (segment.PayloadBytes() <= most || !TcpChecksumsAreRight(made, segment)) {
    TakeFromGuest(made, segment, now);
    return true;
  }
  for (size_t from = 0; from < segment.PayloadBytes(); from += most) {
    const size_t bytes = std::min(most, segment.PayloadBytes() - from);
    const Frame cut = part().first(CutSegment(made, segment, from, bytes, part()));
    TakeFromGuest(cut, ParseFrame(cut), now);
  }
  return true;
}

bool FlowEngine::SegmentsToGuest(Frame frame, const Packet& packet, const Flow* flow) {
  if (const size_t mss = MssOf(frame); mss != 0 && !packet.Has(kTcpSyn)) {
    const bool whole = MayStayWhole(frame, packet) && sink_->TakesLargeFrames(CardOf(frame));
    return whole ? ToGuest(frame) : CutForGuest(frame, packet, mss);
  }
  const size_t uncut = flow == nullptr ? options_.mtu : kEthernetPacketBytes;
  if (packet.end - packet.link_bytes <= uncut || packet.Has(kTcpSyn) ||
      IsSigned(frame.subspan(packet.OptionsAt(), packet.OptionBytes())))
    return ToGuest(frame);
  const size_t ordinary = kEthernetPacketBytes - (packet.payload_at - packet.link_bytes);
  const size_t announced = flow != nullptr && flow->guest_iss_known
                               ? flow->guest_options.mss - packet.OptionBytes()
                               : ordinary;
  // Only a guest with larger frames announces more than an ordinary one could.
  const bool jumbo = announced > kEthernetPacketBytes;
  const size_t most = jumbo ? announced : std::min(announced, ordinary);
  return packet.PayloadBytes() <= most ? ToGuest(frame) : CutForGuest(frame, packet, most);
}

bool FlowEngine::CutForGuest(Frame frame, const Packet& packet, size_t most) {
  for (size_t from = 0; from < packet.PayloadBytes(); from += most) {
    const size_t bytes = std::min(most, packet.PayloadBytes() - from);
    if (!ToGuest(part().first(CutSegment(frame, packet, from, bytes, part())))) return false;
  }
  return true;
}

Frame FlowEngine::TranslateErrorToGuest(Frame frame, const Packet& packet) {
  Quote quote;
  if (!IsForVm(frame) || !ReadQuote(frame, packet, &quote)) return frame;
  const Flow* flow = index_.Find(KeyOfGuest(quote.segment));
  if (flow == nullptr || !flow->ready() || flow->diverged()) return frame;
  const auto copy = scratch().first(frame.size());
  std::memcpy(copy.data(), frame.data(), frame.size());
  ReplaceQuoted(copy, quote, kSeqOffset, quote.segment.seq + flow->Delta());
  ++counters_.errors_translated;
  return copy;
}

// The guest complains about a segment of a client, whose acknowledgement it has seen translated.
Frame FlowEngine::TranslateErrorToWire(Frame frame, const Packet& packet) {
  Quote quote;
  if (!ReadQuote(frame, packet, &quote) || !quote.HasAck()) return frame;
  const Flow* flow = index_.Find(KeyOfClient(quote.segment));
  if (flow == nullptr || !flow->ready() || flow->diverged()) return frame;
  const auto copy = scratch().first(frame.size());
  std::memcpy(copy.data(), frame.data(), frame.size());
  ReplaceQuoted(copy, quote, kAckOffset, quote.segment.ack - flow->Delta());
  ++counters_.errors_translated;
  return copy;
}

}  // namespace falcon
