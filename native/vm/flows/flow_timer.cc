// What time and changes of role bring.
#include <algorithm>

#include "vm/flows/flow_engine.h"

namespace falcon {

Nanoseconds FlowEngine::Tick(Nanoseconds now) {
  now_ = now;
  Unblock(now);
  book_.Tick(now);
  RecordStations(now);
  for (int i = 0; i < kTickFlows; ++i) {
    if (index_.deadlines.empty() || index_.deadlines.first_time() > now) break;
    OnDeadline(&index_.Edit(index_.deadlines.first()), now);
  }
  if (index_.deadlines.empty()) return now + kTickBound;
  return std::clamp(index_.deadlines.first_time(), now, now + kTickBound);
}

void FlowEngine::GuestWritable(Nanoseconds now) {
  now_ = now;
  Unblock(now);
}

void FlowEngine::Stood(Nanoseconds span, Nanoseconds now) {
  const auto later = [span](Nanoseconds& time) { time = time == 0 ? 0 : time + span; };
  later(awaited_since_);
  later(roomless_since_);
  later(counters_.asked_since);
  later(counters_.refuses_since);
  for (uint32_t i = 0; i < index_.slots(); ++i) {
    if (!index_.at(i).used) continue;
    Flow& flow = index_.Edit(i);
    for (Nanoseconds* time : {&flow.hold_until, &flow.last_heard, &flow.asked_at, &flow.spoke_at,
                              &flow.heard_at, &flow.probed_at, &flow.looked_at})
      later(*time);
    Reschedule(&flow, now);
  }
}

// When Expire is to look at a flow. What the primary still proposes, every backup must still know:
// a backup keeps a connection until the log has ended it, and a half-open one longer than the
// primary.
Nanoseconds FlowEngine::ExpiryOf(const Flow& flow) const {
  const bool backup = role_ == FlowRole::kBackup;
  if (!flow.defined) return flow.last_heard + kHalfOpenTimeout * (backup ? 2 : 1);
  if (flow.diverged()) return flow.last_heard + kDivergedTimeout;
  if (flow.EndedInLog() && flow.closed) return flow.last_heard + options_.closed_linger;
  if (!serving_) return flow.last_heard + kNever;
  const Nanoseconds again = flow.looked_at == 0 ? 0 : flow.looked_at + kAskAfter;
  if (flow.closed) return std::max(flow.last_heard + options_.closed_linger, again);
  if (!flow.WaitsForClient() && !flow.ending) return flow.last_heard + kNever;
  return std::max(flow.last_heard + kAskAfter, again);
}

bool FlowEngine::Expire(Flow* flow, Nanoseconds now) {
  if (flow->defined && !flow->diverged() && !flow->EndedInLog()) {
    // Only this replica's guest has ended the connection, or may have given it up.
    flow->looked_at = now;
    if (flow->closed || flow->ending) {
      (void)EndForAll(flow, now);
    } else {
      AskGuest(flow, now);
    }
    return false;
  }
  if (!flow->defined || flow->diverged()) RetireGuestSide(flow);
  Remove(flow);
  return true;
}

void FlowEngine::OnDeadline(Flow* flow, Nanoseconds now) {
  if (now >= ExpiryOf(*flow) && Expire(flow, now)) return;
  if (flow->hold_until != 0 && now >= flow->hold_until) {
    flow->hold_until = 0;
    if (!flow->diverged()) Diverge(flow, FlowDivergence::kNoSynAck);
  }
  if (flow->syn_offer_at != 0 && now >= flow->syn_offer_at) {
    ++counters_.reoffered;
    OfferSyn(flow, now);
  }
  if (flow->reoffer_at != 0 && now >= flow->reoffer_at) Reoffer(flow, now);
  Reschedule(flow, now);
}

// The guest has not acknowledged what it was given (it dropped it, or is slow), or says that it has
// no window (an update may have got lost): again, less and less often.
void FlowEngine::Reoffer(Flow* flow, Nanoseconds now) {
  flow->reoffer_at = 0;
  const InputStream& input = flow->input;
  if (ClientRepeats(*flow) || flow->diverged() || !flow->ready() || flow->guest_reset_at != 0 ||
      flow->reset_offered || input.acked() == input.next()) {
    return;
  }
  Seq from = input.acked();
  InputStream::Piece piece;
  int sent = 0;
  const size_t most = SegmentBytesForGuest(*flow);
  while (sent < kReofferSegments && input.NextPiece(from, input.offered(), most, &piece)) {
    if (!OfferPiece(flow, piece)) break;
    ++counters_.reoffered;
    ++sent;
    from = piece.seq + static_cast<Seq>(piece.bytes) + (piece.fin ? 1 : 0);
  }
  if (sent == 0 && !SendAckToGuest(flow, input.acked() - 1)) OweAck(flow);
  Pump(flow, now);
  flow->reoffers = static_cast<uint8_t>(std::min<int>(flow->reoffers + 1, Flow::kMaxBackOff));
  flow->reoffer_at = now + (options_.reoffer_after << flow->reoffers);
}

void FlowEngine::SetRole(FlowRole role) {
  if (role == role_) return;
  role_ = role;
  serving_ = false;
  admission_.proposal_count = 0;
  pending_.Clear();
  moved_.Clear();
  for (uint32_t i = 0; i < index_.slots(); ++i) {
    if (!index_.at(i).used) continue;
    Flow& flow = index_.Edit(i);
    Adopt(&flow);
    // What this replica proposed may not have stayed in the log.
    if (flow.defined && !options_.synchronised)
      flow.released = SeqMin(flow.released, flow.client_ack);
    // What this guest has said, its clients may have heard from the primary before.
    if (role == FlowRole::kPrimary) moved_.Push(i);
  }
}

// From now on nobody repeats what this guest lacks but this table.
void FlowEngine::Adopt(Flow* flow) {
  flow->opened_here = flow->has_room = flow->ending = false;
  if (role_ != FlowRole::kBackup || flow->diverged()) return;
  if (!flow->input.keeping()) Diverge(flow, FlowDivergence::kHoldBound);
  ArmReoffer(flow, flow->last_heard);
}

void FlowEngine::TakeOver(Nanoseconds now) {
  const bool served = serving_;
  behind_ = false;  // from now on clients know what this guest says
  role_ = FlowRole::kPrimary;
  serving_ = true;
  for (uint32_t i = 0; i < index_.slots(); ++i) {
    if (!index_.at(i).used) continue;
    Flow& flow = index_.Edit(i);
    // Another primary's SYN-ACK may be what the client of a half-open flow has seen.
    if (!served) flow.opened_here = false;
    if (flow.diverged()) {
      AbortToClient(&flow);
      AskLostClient(flow);
    } else if (!flow.defined && flow.guest_iss_known && !flow.closed) {
      // The guest itself repeats a SYN-ACK that was too long to keep.
      if (flow.handshake.length > 0) {
        ++counters_.retained_resent;
        ToWire(flow.handshake.view(), true);
      }
    } else if (flow.ready() && !flow.client_reset) {
      // The client may not repeat what another guest has acknowledged.
      if (flow.input.acked() != flow.input.next()) record_.Add(flow);
      ResendRetained(&flow);
    }
    Reschedule(&flow, now);
  }
}

void FlowEngine::ResendRetained(Flow* flow) {
  const OutputStream& output = flow->output;
  const Seq end = output.end();
  const bool fin_left =
      output.fin_known() && end == output.fin();  // else beyond what was kept, or acknowledged
  const size_t most = std::min<size_t>(flow->client_options.mss, flow->v4() ? 1460 : 1440);
  TcpSegment segment = SegmentToWire(*flow);
  Seq at = output.begin();
  while (SeqBefore(at, end) || (fin_left && at == end)) {
    size_t bytes = std::min<size_t>(most, end - at);
    segment.urgent = output.UrgentAt(at, &bytes);
    const bool last = at + static_cast<Seq>(bytes) == end;
    const size_t header = SegmentHeaderBytes(segment);
    output.Read(retained_, at, scratch().subspan(header, bytes));
    segment.seq = at;
    segment.flags = static_cast<uint8_t>(kTcpAck | (bytes > 0 ? kTcpPsh : 0) |
                                         (last && fin_left ? kTcpFin : 0));
    ++counters_.retained_resent;
    const Seq until = at + static_cast<Seq>(bytes) + (last && fin_left ? 1 : 0);
    const bool known = options_.synchronised && !SeqBefore(flow->released, until);
    ToWire(scratch().first(FinishSegment(scratch(), segment, bytes)), known);
    at += static_cast<Seq>(bytes);
    if (last) break;
  }
}

// A connection that this replica's guest does not have as its client knows it cannot be continued:
// better a reset now than a client that waits for ever.
void FlowEngine::AbortToClient(Flow* flow) {
  if (!flow->defined || flow->client_reset) return;
  if (flow->to_wire.length ==
      0) {  // the guest never spoke: back where the client's frames come from
    flow->to_wire = flow->to_guest;
    std::memcpy(flow->to_wire.bytes.data(), flow->to_guest.bytes.data() + 6, 6);
    std::memcpy(flow->to_wire.bytes.data() + 6, macs_.Of(flow->to_guest.view()).data(), 6);
  }
  TcpSegment segment = SegmentToWire(*flow);
  segment.seq = flow->client_ack;
  segment.ack = flow->input.next();
  segment.flags = kTcpRst | kTcpAck;
  ToWire(scratch().first(FinishSegment(scratch(), segment, 0)), true);
}

// An inherited flow does not know which reset its client would accept. The client answers a segment
// outside its window with an acknowledgement, and that tells.
void FlowEngine::AskLostClient(const Flow& flow) {
  if (!flow.defined || flow.client_reset || flow.client_ack != 0) return;
  TcpSegment segment = SegmentToWire(flow);
  segment.flags = kTcpAck;
  ToWire(scratch().first(FinishSegment(scratch(), segment, 0)), true);
}

}  // namespace falcon
