// Who makes room in a full table, and how places are freed whose connections nobody has any more.
//
// A backup must know every connection that the primary still serves, and its guest must not go on
// with one that is over. So what only the primary knows to be over, because its guest has given up
// a client that vanished, or because the table is full, ends through the log: as a reset, as the
// client would send it.
#include <algorithm>

#include "vm/flows/flow_engine.h"

namespace falcon {

Flow* FlowEngine::LongestIdle(std::optional<FlowSources::Place> of) {
  const Flow* longest = nullptr;
  for (uint32_t slot = 0; slot < index_.slots(); ++slot) {
    const Flow& flow = index_.at(slot);
    if (!flow.used || flow.list != FlowIndex::kNoList || flow.ending) continue;
    if (of.has_value() && index_.sources().Of(flow.key.client) != *of) continue;
    if (longest == nullptr || flow.last_heard < longest->last_heard) longest = &flow;
  }
  return longest == nullptr ? nullptr : &index_.Edit(longest->index);
}

// The host that has so many connections that one of them has to make room for a host with few, how
// busy it may be; or none. It is one that fills a good part of the table by itself: when many hosts
// together fill it, none of them is to lose what it has.
std::optional<FlowSources::Place> FlowEngine::CrowdBefore(const Address& client, Nanoseconds now) {
  FlowSources& sources = index_.sources();
  const FlowSources::Place crowd = sources.Heaviest();
  const FlowSources::Place own = sources.Of(client);
  const size_t least = std::max<size_t>(kCrowd * (sources.count(own) + sources.taken(own, now) + 1),
                                        options_.max_flows / kCrowd);
  if (own == crowd || sources.count(crowd) < least) return std::nullopt;
  return crowd;
}

// Made for clients that have proved their address, not for SYNs: a flood of those must not end
// connections.
bool FlowEngine::MakeRoomFor(Frame frame, const Packet& packet, Flow* flow, Nanoseconds now) {
  if (flow->has_room || live() < options_.max_flows) return true;
  // Its SYN would have passed a full table. Pending SYNs are counted approximately, so a few flows
  // take spare slots.
  if (MayPass(packet.destination_port)) return true;
  const auto crowd = CrowdBefore(packet.source, now);
  Flow* idle = nullptr;
  if (crowd.has_value()) {
    idle = LongestIdle(crowd);
  } else if (now >= admission_.full_until) {
    idle = LongestIdle();
    if (idle != nullptr && now - idle->last_heard < options_.idle_at_least) {
      admission_.full_until = idle->last_heard + options_.idle_at_least;
      idle = nullptr;
    }
  }
  if (idle == nullptr || !EndForAll(idle, now)) {
    RefuseClient(frame, packet);
    return false;
  }
  AbortToClient(idle);
  if (crowd.has_value()) index_.sources().Took(index_.sources().Of(packet.source));
  ++(crowd.has_value() ? counters_.evicted_crowd : counters_.evicted_idle);
  flow->has_room = true;
  return true;
}

// An empty segment from the guest to whoever sent this one.
TcpSegment FlowEngine::AnswerTo(Frame frame, const Packet& packet,
                                std::array<std::byte, kMaxLinkBytes>* link) const {
  TcpSegment segment;
  segment.link = LinkBack(frame, packet, link);
  segment.source = packet.destination;
  segment.destination = packet.source;
  segment.source_port = packet.destination_port;
  segment.destination_port = packet.source_port;
  return segment;
}

// As a host without that service answers (RFC 9293, 3.10.7.1).
void FlowEngine::RefuseClient(Frame frame, const Packet& packet) {
  ++counters_.refused_full;
  std::array<std::byte, kMaxLinkBytes> link;
  TcpSegment segment = AnswerTo(frame, packet, &link);
  if (packet.Has(kTcpAck)) {
    segment.seq = packet.ack;
    segment.flags = kTcpRst;
  } else {
    segment.ack = packet.seq + packet.SeqLength();
    segment.flags = kTcpRst | kTcpAck;
  }
  ToWire(scratch().first(FinishSegment(scratch(), segment, 0)), true);
}

bool FlowEngine::HasHandshakeRoom(size_t most, Nanoseconds now) {
  const Flow* oldest = index_.Oldest(FlowIndex::kHalfOpen);
  const size_t opening = index_.count(FlowIndex::kHalfOpen) + pending_.count(now);
  // An old handshake is evicted only when a SYN is delivered, so a whole burst may count on it.
  const bool has_old = oldest != nullptr && now - oldest->last_heard >= kHandshakeGrace;
  return opening < (has_old ? most + options_.max_half_open / 8 + 1 : most);
}

void FlowEngine::AnswerWithCookie(Frame frame, const Packet& packet, Nanoseconds now) {
  if (!serving_) return;
  ++counters_.cookies_sent;
  admission_.cookies_until = now + 2 * SynCookies::kSlot;
  const SynOptions options =
      ReadSynOptions(frame.subspan(packet.OptionsAt(), packet.OptionBytes()));
  const SynCookies::Offer offer{options.mss, options.sack};
  std::array<std::byte, kMaxLinkBytes> link;
  TcpSegment segment = AnswerTo(frame, packet, &link);
  segment.seq = admission_.cookies.Make(KeyOfClient(packet), packet.seq, offer, now);
  segment.ack = packet.seq + 1;
  segment.flags = kTcpSyn | kTcpAck;
  segment.window = kCookieWindowBytes;
  const uint16_t mss = packet.version == 4 ? 1460 : 1440;
  ToWire(scratch().first(SynCookies::FinishSyn(scratch(), segment, {mss, options.sack})), true);
}

std::optional<SynCookies::Offer> FlowEngine::CookieOf(const Packet& packet, Nanoseconds now) const {
  if (now >= admission_.cookies_until || !serving_ || !packet.Has(kTcpAck) || packet.Has(kTcpRst))
    return std::nullopt;
  return admission_.cookies.Read(KeyOfClient(packet), packet.seq - 1, packet.ack - 1, now);
}

// The acknowledgement itself is not proposed: it would come before the guests' SYN-ACKs. The client
// repeats it when it hears the one of this guest, which has another number, or sends data.
void FlowEngine::ProposeSynOf(Frame frame, const Packet& packet, const SynCookies::Offer& offer,
                              Nanoseconds now) {
  // Whoever has proved its address has places beside those of a flood. If they are taken, it comes
  // again. More are kept than that: two on their way may count as one.
  const size_t most = options_.max_half_open + options_.max_half_open / 4;
  if (!admission_.MayPropose() || !HasHandshakeRoom(most, now)) return;
  ++counters_.cookies_taken;
  TcpSegment segment;
  segment.link = frame.first(packet.link_bytes);
  segment.source = packet.source;
  segment.destination = packet.destination;
  segment.source_port = packet.source_port;
  segment.destination_port = packet.destination_port;
  segment.seq = packet.seq - 1;
  segment.flags = kTcpSyn;
  segment.window = packet.window;
  pending_.Add(index_.Hash(KeyOfClient(packet)), KeyOfClient(packet), segment.seq, now);
  Propose(scratch().first(SynCookies::FinishSyn(scratch(), segment, offer)));
}

void FlowEngine::Propose(Frame frame) {
  admission_.Proposal(admission_.proposal_count++).Set(frame);
}

// A guest that has something to send to its client and is silent has given it up, or waits for the
// client's end. Who still has the connection answers to an acknowledgement out of place, who has
// not, with a reset; neither moves the guest's own timers.
void FlowEngine::AskGuest(Flow* flow, Nanoseconds now) {
  if (flow->asks >= kMaxAsks && admission_.guest_spoke_at > flow->last_heard + kAskAfter) {
    (void)EndForAll(flow, now);
    return;
  }
  flow->asks = static_cast<uint8_t>(std::min<int>(flow->asks + 1, kMaxAsks));
  if (!SendAckToGuest(flow, flow->input.acked() - 1)) OweAck(flow);
}

bool FlowEngine::EndForAll(Flow* flow, Nanoseconds now) {
  flow->looked_at = now;
  if (!serving_ || !admission_.MayPropose()) return false;
  ++counters_.ends_proposed;
  flow->ending = true;
  Schedule(flow, now + kAskAfter);  // in case the log had no room
  TcpSegment segment = SegmentToGuest(*flow);
  segment.seq = flow->input.next();
  segment.ack = 0;
  segment.window = 0;
  segment.flags = kTcpRst;
  Propose(scratch().first(FinishSegment(scratch(), segment, 0)));
  return true;
}

size_t FlowEngine::TakeProposal(std::span<std::byte> into) {
  if (admission_.proposal_count == 0) return 0;
  const Frame frame = admission_.Proposal(0).view();
  std::memcpy(into.data(), frame.data(), frame.size());
  admission_.first_proposal = (admission_.first_proposal + 1) % AdmissionState::kMaxProposals;
  --admission_.proposal_count;
  return frame.size();
}

}  // namespace falcon
