// Frames of this replica's guest on their way to the network.
#include "vm/flows/flow_engine.h"
#include "vm/packet/large_frame.h"

namespace falcon {

void FlowEngine::FromGuest(Frame frame, Nanoseconds now) {
  now_ = now;
  ++counters_.frames_from_guest;
  admission_.guest_spoke_at = now;
  const Packet packet = ParseFrame(frame);
  if (!guard_.Allows(frame, packet)) return void(++counters_.forged);
  stations_.Sent(frame, packet);
  if (!GatherFromGuest(frame, packet, now)) TakeFromGuest(frame, packet, now);
}

void FlowEngine::TakeFromGuest(Frame frame, const Packet& packet, Nanoseconds now) {
  Flow* flow = packet.kind == PacketKind::kTcp ? index_.Find(KeyOfGuest(packet)) : nullptr;
  if (flow == nullptr) {
    if (role_ == FlowRole::kBackup) AnswerNeighbourQuestion(frame, packet);
    CountDatagram(frame, packet);
    if (packet.kind == PacketKind::kTcp) NotePassed(packet);
    // An acknowledgement waits too: without a flow, nobody repeats input that a backup's guest
    // drops.
    return ToWire(TranslateErrorToWire(frame, packet), IsNeighbourTalk(frame, packet));
  }
  if (MssOf(frame) == 0 && !TcpChecksumsAreRight(frame, packet)) {
    // Nobody will take it. Nothing is learnt from it, above all no byte to be sent again in a frame
    // that is right.
    ++counters_.malformed;
    return flow->ready() ? SendTranslated(frame, packet, flow) : ToWire(frame);
  }
  flow->to_wire.Set(frame, packet);
  if (flow->diverged()) {
    // A primary's client has been told that this connection is over.
    if (role_ == FlowRole::kBackup) {
      ToWire(frame);
    } else if (packet.Has(kTcpAck) && !packet.Has(kTcpRst) && !SendResetToGuest(flow, packet.ack)) {
      ++counters_.dropped_to_guest;
    }
  } else if (packet.Has(kTcpSyn) && packet.Has(kTcpAck)) {
    EmitSynAck(frame, packet, flow, now);
  } else if (packet.Has(kTcpSyn)) {
    if (flow->closed) Remove(flow);  // the guest opens a connection of its own on these ports
    ToWire(frame);
  } else {
    EmitSegment(frame, packet, flow, now);
  }
}

void FlowEngine::AnswerNeighbourQuestion(Frame frame, const Packet& packet) {
  const size_t length = neighbours_.Answer(frame, packet, scratch());
  if (length == 0) return;
  if (ToGuest(scratch().first(length))) {
    ++counters_.neighbour_answers;
  } else {
    ++counters_.dropped_to_guest;  // the guest asks again
  }
}

void FlowEngine::CountDatagram(Frame frame, const Packet& packet) {
  const size_t at = UdpHeaderAt(frame, packet);
  const size_t length = at == 0 ? 0 : Load16(frame, at + 4);
  if (length >= kUdpHeaderBytes) book_.Datagram(Load16(frame, at), length - kUdpHeaderBytes);
}

void FlowEngine::EmitSynAck(Frame frame, const Packet& packet, Flow* flow, Nanoseconds now) {
  const bool established = flow->guest_iss_known && flow->guest_next != flow->guest_iss + 1;
  const bool another = !flow->guest_iss_known || packet.seq != flow->guest_iss;
  const auto options = frame.subspan(packet.OptionsAt(), packet.OptionBytes());
  if (role_ == FlowRole::kPrimary && !flow->guest_iss_known && MayPass(packet.source_port) &&
      !AreClean(options)) {
    Remove(flow);  // it answers an earlier copy of the SYN, which has passed with all its options
    return ToWire(frame);
  }
  if (packet.ack != flow->client_iss + 1 || (another && established)) return ToWire(frame, true);
  if (another) {
    // A guest under a flood may forget a SYN and answer its repetition with another number.
    flow->earlier_guest_iss_known = flow->guest_iss_known;
    flow->earlier_guest_iss = flow->guest_iss;
    flow->guest_iss_known = true;
    if (IsWatched(*flow)) counters_.refuses_since = 0;
    flow->guest_iss = packet.seq;
    flow->guest_next = packet.seq + 1;
    flow->guest_options = ReadSynOptions(options);
    flow->handshake.Set(frame);
    flow->syn_offer_at = flow->hold_until = 0;
    flow->guest_reset_at = 0;
    Record(*flow);
  }
  flow->guest_window = packet.window;
  flow->input.GuestAcknowledged(held_, packet.ack, packet.window);
  if (!flow->defined) {
    ToWire(frame, true);
    if (flow->client_reset && !ClientRepeats(*flow) && !SendResetToGuest(flow, packet.ack))
      Block(flow);
    return;
  }
  SendTranslated(frame, packet, flow);
  flow->ack_owed = !ClientRepeats(*flow);
  Service(flow, now);
  ArmReoffer(flow, now);
}

void FlowEngine::EmitSegment(Frame frame, const Packet& packet, Flow* flow, Nanoseconds now) {
  if (packet.Has(kTcpRst)) NoteGuestReset(packet, flow, now);
  if (!flow->ready()) return ToWire(frame);
  if (!packet.Has(kTcpRst)) LearnFromGuest(packet, flow, frame, now);
  SendTranslated(frame, packet, flow);
  if (packet.Has(kTcpRst)) return;
  AnswerForClient(packet, flow, now);
  if (flow->input.offered() != flow->input.next() || flow->client_reset) Pump(flow, now);
  CheckFinished(flow);
}

// A reset ends the connection unless it answers a segment that was never part of it.
void FlowEngine::NoteGuestReset(const Packet& packet, Flow* flow, Nanoseconds now) {
  if (flow->guest_reset_at != 0) return;
  if (!flow->guest_iss_known && packet.ack != flow->client_iss + 1) return;
  if (flow->guest_iss_known && !flow->defined && packet.seq != flow->guest_iss + 1) return;
  flow->guest_reset_at = now;
  flow->looked_at = 0;
  flow->syn_offer_at = flow->reoffer_at = 0;
  book_.Cut(*flow);
  CloseFlow(flow);
}

void FlowEngine::LearnFromGuest(const Packet& packet, Flow* flow, Frame frame, Nanoseconds now) {
  flow->last_heard = flow->heard_at = now;
  flow->asks = 0;
  if (packet.Has(kTcpAck)) {
    const uint32_t window = static_cast<uint32_t>(packet.window) << flow->GuestScale();
    flow->guest_window = packet.window;
    if (flow->input.GuestAcknowledged(held_, packet.ack, window)) {
      flow->reoffers = 0;
      flow->reoffer_at = 0;
      roomless_since_ = 0;  // room comes back, or will
      ArmReoffer(flow, now);
      if (flow->input.acked() == flow->input.next() && !flow->NeedsTable())
        record_.Remove(flow->index);
    }
  }
  const Seq end = packet.seq + packet.SeqLength();
  if (!SeqBefore(flow->guest_next, packet.seq) && SeqBefore(flow->guest_next, end)) {
    const Seq added = end - flow->guest_next;
    if (flow->open_by > 0) TakeBackShorter(flow, added);
    flow->guest_next = end;
    NoteSaid(flow, added, now);
  }
  if (packet.SeqLength() == 0) return;
  if (serving_) Schedule(flow, now + kAskAfter);
  if (packet.Has(kTcpUrg)) flow->output.MarkUrgent(packet.UrgentEnd() - flow->Delta());
  const auto payload = frame.subspan(packet.payload_at, packet.PayloadBytes());
  const uint64_t before = options_.compared ? book_.position(*flow) : 0;
  const bool hashed = !options_.synchronised || sink_->WantsMarks();
  book_.Emit(*flow, packet.seq - flow->OwnDelta(), payload, packet.Has(kTcpFin), hashed, now);
  if (options_.compared && hashed) TellMarks(*flow, before);
  counters_.retain_dropped +=
      flow->output.Append(retained_, packet.seq - flow->Delta(), payload, packet.Has(kTcpFin),
                          options_.retain_bytes_per_flow);
}

// The client has acknowledged, in the log, bytes that this guest sends only now, or sends again:
// nobody else will tell it. A client that a primary serves itself speaks for itself.
void FlowEngine::AnswerForClient(const Packet& packet, Flow* flow, Nanoseconds now) {
  if (ClientRepeats(*flow)) return;
  if (flow->reset_offered) {
    if (!SendResetToGuest(flow, packet.ack)) ++counters_.dropped_to_guest;
    return;
  }
  const bool acknowledged =
      packet.SeqLength() > 0 && SeqBefore(packet.seq, flow->client_ack + flow->Delta());
  // A probe of an idle connection or of a closed window. A few are answered, in case the guest
  // missed an update; more would hide from the guest that its client is gone.
  const bool probe = packet.SeqLength() == 0 && packet.seq + 1 == flow->AckForGuest() &&
                     flow->probe_answers < kMaxProbeAnswers;
  if (!acknowledged && !probe) return;
  if (probe) ++flow->probe_answers;
  if (Pump(flow, now)) return;
  if (!SendAckToGuest(flow, PlaceForAck(*flow))) OweAck(flow);
}

void FlowEngine::Left(Frame frame) {
  const Packet packet = ParseFrame(frame);
  Flow* flow = packet.kind == PacketKind::kTcp ? index_.Find(KeyOfGuest(packet)) : nullptr;
  if (flow == nullptr || !flow->ready() || packet.Has(kTcpRst)) return;
  const Seq end = packet.seq + packet.SeqLength();
  // What a connection before this one said on the same ports says nothing of this one.
  if (!SeqBefore(flow->Said(), end)) flow->released = SeqMax(flow->released, end);
}

void FlowEngine::TellMarks(const Flow& flow, uint64_t from) {
  const uint64_t name = flow.Name();
  book_.ForEachMark(flow, from, [&](uint64_t place, const OutputHash& hash) {
    sink_->Said({name, place, StartOf(hash)}, flow.index, flow.key.vm_port);
  });
}

void FlowEngine::RepeatMarks() {
  for (uint32_t slot = 0; slot < index_.slots(); ++slot) {
    const Flow& flow = index_.at(slot);
    if (flow.used && flow.ready() && !flow.diverged() && flow.output.waits())
      TellMarks(flow, book_.position(flow));
  }
}

bool FlowEngine::IsOver(const OutputPlace& place) {
  const Flow& flow = index_.at(place.slot);
  return !flow.used || flow.client_reset || flow.Name() != place.flow;
}

// A reset tells that all before it was said, and of nothing else that a client could rely on.
OutputPlace FlowEngine::PlaceOf(Frame frame) {
  const Packet packet = ParseFrame(frame);
  Flow* flow = packet.kind == PacketKind::kTcp ? index_.Find(KeyOfGuest(packet)) : nullptr;
  if (flow == nullptr || !flow->ready() || flow->diverged()) return {};
  const Seq end = packet.seq + static_cast<Seq>(packet.PayloadBytes());
  const uint64_t place = book_.PlaceOf(*flow, end, packet.Has(kTcpFin));
  return {flow->index, flow->key.vm_port, flow->Name(), place};
}

void FlowEngine::SendTranslated(Frame frame, const Packet& packet, Flow* flow) {
  Seq delta = flow->Delta();
  bool at_once = false;
  if (options_.synchronised && !packet.Has(kTcpRst)) {
    // An acknowledgement goes ahead of words that wait, and does not say how many they are: another
    // guest may use other words.
    const Seq begin = packet.seq - delta;
    if (packet.SeqLength() == 0 && SeqBefore(flow->released, begin))
      delta = packet.seq - flow->released;
    at_once = !SeqBefore(flow->released, packet.seq - delta + packet.SeqLength());
  }
  const uint16_t window = packet.Has(kTcpSyn) ? packet.window : WindowForWire(*flow, packet.window);
  if (delta == 0 && window == packet.window) return ToWire(frame, at_once);
  const auto copy = scratch().first(frame.size());
  std::memcpy(copy.data(), frame.data(), frame.size());
  if (delta != 0) ReplaceSeq(copy, packet, kSeqOffset, packet.seq - delta);
  if (window != packet.window) ReplaceWindow(copy, packet, window);
  ToWire(copy, at_once);
}

}  // namespace falcon
