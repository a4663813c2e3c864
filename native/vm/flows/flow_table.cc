// Opening and ending flows, and what the ways through the table share.
#include "vm/flows/flow_table.h"

#include <algorithm>

#include "os/check.h"
#include "vm/flows/flow_engine.h"
#include "vm/flows/state/flow_loader.h"

namespace falcon {

FlowEngine::FlowEngine(const FlowOptions& options, FlowSink* sink)
    : options_(options),
      sink_(sink),
      macs_(options.vm_mac, options.more_macs),
      guard_(macs_, options.vm_addresses, options.any_address),
      index_(SlotsFor(options), options.hash_seed),
      neighbours_(options.max_neighbours, options.hash_seed, macs_),
      held_(options.hold_bytes),
      retained_(options.retain_bytes),
      book_(options.output, index_.slots()),
      blocked_(index_.slots()),
      moved_(index_.slots()),
      admission_(options.hash_seed),
      fragments_(options.max_fragmented),
      guest_fragments_(kMaxGuestFragmented),
      scratch_(std::make_unique<std::byte[]>(3 * kMaxFrameBytes)) {
  FALCON_CHECK(sink != nullptr && options.max_flows > 0 && options.max_half_open > 0);
  FALCON_CHECK(options.hold_bytes_per_flow < (size_t{1} << 28) &&
               options.retain_bytes_per_flow < (size_t{1} << 28));
}

std::unique_ptr<FlowTable> MakeFlowTable(const FlowOptions& options, FlowSink* sink) {
  return std::make_unique<FlowEngine>(options, sink);
}

bool FlowEngine::IsForVm(Frame frame) const {
  return frame.size() >= sizeof(Mac) &&
         std::memcmp(frame.data(), macs_.Of(frame).data(), sizeof(Mac)) == 0;
}

bool FlowEngine::ToGuest(Frame frame) {
  if (!sink_->ToGuest(frame)) return false;
  ++counters_.frames_to_guest;
  return true;
}

void FlowEngine::ToWire(Frame frame, bool at_once) {
  ++counters_.frames_to_wire;
  if (at_once) {
    sink_->ToWireAtOnce(frame);
  } else {
    sink_->ToWire(frame);
  }
}

// ---- opening and ending

bool FlowEngine::EvictOne() {
  Flow* flow = index_.Oldest(FlowIndex::kClosed);
  if (flow == nullptr) {
    flow = index_.Oldest(FlowIndex::kHalfOpen);
    if (flow != nullptr) {
      ++counters_.evicted_half_open;
    } else {
      flow = LongestIdle();
      if (flow == nullptr) return false;
      // The primary has not ended it: its client may go on.
      ++counters_.evicted_idle;
      Diverge(flow, FlowDivergence::kHoldBound);
    }
    RetireGuestSide(flow);
  } else if (flow->diverged()) {
    RetireGuestSide(flow);
  }
  Remove(flow);
  return true;
}

// A backup keeps more than a primary: what the primary still knows, every backup must still know.
Flow* FlowEngine::Open(const FlowKey& key, Nanoseconds now) {
  const size_t half_open = index_.count(FlowIndex::kHalfOpen);
  Flow* oldest = index_.Oldest(FlowIndex::kHalfOpen);
  const bool young = oldest != nullptr && now - oldest->last_heard < kHandshakeGrace;
  if (half_open >= MostHalfOpen(young)) {
    ++counters_.evicted_half_open;
    RetireGuestSide(oldest);
    Remove(oldest);
  }
  if (index_.size() >= index_.slots()) (void)EvictOne();
  Flow* flow = index_.Add(key);
  if (flow == nullptr) return nullptr;
  index_.MoveTo(flow, FlowIndex::kHalfOpen);
  ++counters_.flows_opened;
  return flow;
}

// Tells the guest that a connection which the table forgets is over, so that it neither completes
// it untranslated nor takes the next one on these ports for it.
void FlowEngine::RetireGuestSide(Flow* flow) {
  const bool through = flow->input.finished() && flow->output.finished();
  if (through || flow->guest_reset_at != 0 || flow->reset_offered) return;
  const Seq seq = flow->input.acked();
  if (!SendResetToGuest(flow, seq)) ++counters_.dropped_to_guest;
  if (flow->input.offered() != seq && !SendResetToGuest(flow, flow->input.offered()))
    ++counters_.dropped_to_guest;
}

void FlowEngine::Remove(Flow* flow) {
  if (!flow->closed) ++counters_.flows_closed;
  book_.Close(*flow, role_ == FlowRole::kPrimary);
  flow->input.Close(held_);
  flow->output.Close(retained_);
  record_.Remove(flow->index);
  index_.Remove(flow);
}

void FlowEngine::CloseFlow(Flow* flow) {
  if (flow->closed) return;
  flow->closed = true;
  ++counters_.flows_closed;
  if (flow->defined) index_.MoveTo(flow, FlowIndex::kClosed);
  Schedule(flow, ExpiryOf(*flow));
}

// A connection that was over before it began (refused, or reset by its client) is tried again.
void FlowEngine::ReopenFlow(Flow* flow) {
  if (!flow->closed) return;
  flow->closed = false;
  ++counters_.flows_opened;
}

void FlowEngine::CheckFinished(Flow* flow) {
  if (flow->closed || !flow->input.finished() || flow->input.acked() != flow->input.next()) return;
  if (flow->output.finished()) CloseFlow(flow);
}

void FlowEngine::Diverge(Flow* flow, FlowDivergence why) {
  flow->divergence = why;
  ++counters_.diverged;
  Record(*flow);
  book_.Lose(*flow, why);
  index_.MoveTo(flow, FlowIndex::kClosed);  // it must not keep others out of the table
  flow->input.Close(held_);
  flow->output.Close(retained_);
  flow->syn_offer_at = flow->hold_until = flow->reoffer_at = 0;
  flow->ack_owed = false;
  if (role_ == FlowRole::kPrimary) AbortToClient(flow);
}

void FlowEngine::Reset() {
  for (uint32_t i = 0; i < index_.slots(); ++i) {
    if (index_.at(i).used) Remove(&index_.Edit(i));
  }
  pending_.Clear();
  fragments_.Clear();
  guest_fragments_.Clear();
  admission_.proposal_count = 0;
  admission_.full_until = 0;
  neighbours_.Clear();
  chatter_.Clear();
  stations_.Clear();
  book_.Clear();
  blocked_.Clear();
  moved_.Clear();
  ForgetAwaited();
  behind_ = false;
  counters_.asked_since = counters_.refuses_since = 0;
}

FlowCounters FlowEngine::counters() const {
  FlowCounters counters = counters_;
  counters.flows = index_.size();
  counters.half_open = index_.count(FlowIndex::kHalfOpen);
  counters.stations = stations_.all().size();
  counters.stations_evicted = stations_.evicted();
  counters.max_flows = options_.max_flows;
  counters.max_half_open = options_.max_half_open;
  counters.fragments_lost = fragments_.lost() + guest_fragments_.lost();
  counters.retained_bytes = retained_.stored_bytes();
  counters.held_bytes = held_.stored_bytes();
  counters.output_gaps = book_.gaps();
  return counters;
}

// ---- state transfer

FlowState FlowEngine::state() {
  return {options_, index_, held_, retained_, book_, blocked_, neighbours_, pending_, admission_};
}

Status FlowEngine::Load(std::span<const std::byte> saved, Nanoseconds now) {
  FlowLoader loader(state(), saved, now);
  if (Status status = loader.Check(); !status.ok()) return status;
  Reset();
  loader.Apply();
  for (const uint32_t slot : index_.deadlines.order()) {
    counters_.flows_opened += !index_.at(slot).closed;
    Record(index_.at(slot));
  }
  if (!serving_) {
    admission_.proposal_count = 0;
    for (uint32_t slot = 0; slot < index_.slots(); ++slot) {
      Flow& flow = index_.Edit(slot);
      flow.has_room = flow.ending = false;
      if (flow.used && flow.opened_here) Adopt(&flow);
    }
  }
  return Ok();
}

void FlowEngine::Facts(std::vector<FlowFacts>* out) const {
  for (uint32_t slot = 0; slot < index_.slots(); ++slot) {
    const Flow& flow = index_.at(slot);
    if (!flow.used || !flow.defined || flow.closed) continue;
    const Seq said = flow.ready() ? flow.guest_next - flow.Delta() : Seq{0};
    out->push_back({flow.key.client, flow.key.vm, flow.key.client_port, flow.key.vm_port,
                    flow.client_iss, flow.wire_iss, flow.client_ack, said,
                    static_cast<uint32_t>(flow.divergence)});
  }
}

// ---- time

void FlowEngine::Schedule(Flow* flow, Nanoseconds when) {
  DeadlineHeap& deadlines = index_.deadlines;
  if (!deadlines.Holds(flow->index) || when < deadlines.time(flow->index))
    deadlines.Set(flow->index, when);
}

void FlowEngine::Reschedule(Flow* flow, Nanoseconds now) {
  Nanoseconds when = std::max(ExpiryOf(*flow), now);
  for (const Nanoseconds due : {flow->syn_offer_at, flow->hold_until, flow->reoffer_at}) {
    if (due != 0) when = std::min(when, due);
  }
  index_.deadlines.Set(flow->index, when);
}

void FlowEngine::ArmReoffer(Flow* flow, Nanoseconds now) {
  if (flow->reoffer_at != 0 || ClientRepeats(*flow) || flow->input.acked() == flow->input.next())
    return;
  if (flow->diverged() || flow->guest_reset_at != 0) return;
  flow->reoffer_at = now + (options_.reoffer_after << flow->reoffers);
  Schedule(flow, flow->reoffer_at);
}

// ---- the line of flows that have something for a guest whose ring was full

void FlowEngine::Block(Flow* flow) { blocked_.Push(flow->index); }

void FlowEngine::Unblock(Nanoseconds now) {
  for (size_t left = blocked_.count(); left > 0; --left) {
    const uint32_t slot = blocked_.Front();
    blocked_.Pop();
    if (!index_.at(slot).used) continue;
    Service(&index_.Edit(slot), now);
    if (blocked_.Has(slot)) return;  // full again
  }
}

void FlowEngine::OweAck(Flow* flow) {
  flow->ack_owed = true;
  Block(flow);
}

void FlowEngine::Service(Flow* flow, Nanoseconds now) {
  if (flow->diverged()) return;
  if (!flow->guest_iss_known) {
    if (!flow->closed && flow->syn_offer_at != 0) OfferSyn(flow, now);
    Reschedule(flow, now);
    return;
  }
  if (!flow->defined) return;
  const bool sent = Pump(flow, now);
  if (flow->ack_owed && !sent && !SendAckToGuest(flow, PlaceForAck(*flow))) OweAck(flow);
}

// ---- segments for the guest

void FlowEngine::OfferSyn(Flow* flow, Nanoseconds now) {
  if (flow->handshake.length == 0) {
    flow->syn_offer_at = 0;
    return;
  }
  if (!ToGuest(flow->handshake.view())) {
    flow->syn_offer_at = now + options_.reoffer_after;
    return Block(flow);
  }
  flow->syn_offers = static_cast<uint8_t>(std::min<int>(flow->syn_offers + 1, UINT8_MAX));
  const int back_off = std::min<int>(flow->syn_offers, Flow::kMaxBackOff);
  const bool again =
      flow->defined || (role_ == FlowRole::kBackup && flow->syn_offers < kMaxSynOffersUndefined);
  flow->syn_offer_at = again ? now + (options_.reoffer_after << (back_off - 1)) : 0;
}

bool FlowEngine::Pump(Flow* flow, Nanoseconds now) {
  if (!flow->ready() || flow->diverged() || flow->guest_reset_at != 0) return false;
  InputStream& input = flow->input;
  InputStream::Piece piece;
  bool sent = false;
  while (input.NextPiece(input.offered(), input.next(), SegmentBytesForGuest(*flow), &piece)) {
    if (!OfferPiece(flow, piece)) break;
    sent = true;
  }
  if (flow->client_reset && !flow->reset_offered && input.offered() == input.next()) {
    flow->reset_offered = SendResetToGuest(flow, input.next());
    if (!flow->reset_offered) Block(flow);
  }
  if (sent) ArmReoffer(flow, now);
  return sent;
}

bool FlowEngine::OfferPiece(Flow* flow, const InputStream::Piece& piece) {
  TcpSegment segment = SegmentToGuest(*flow);
  segment.seq = piece.seq;
  segment.urgent = piece.urgent;
  segment.flags =
      static_cast<uint8_t>(kTcpAck | (piece.bytes > 0 ? kTcpPsh : 0) | (piece.fin ? kTcpFin : 0));
  const size_t header = SegmentHeaderBytes(segment);
  flow->input.Read(held_, piece, scratch().subspan(header, piece.bytes));
  if (!ToGuest(scratch().first(FinishSegment(scratch(), segment, piece.bytes)))) {
    Block(flow);
    return false;
  }
  flow->ack_owed = false;
  flow->input.MarkOffered(piece.seq,
                          piece.seq + static_cast<Seq>(piece.bytes) + (piece.fin ? 1 : 0));
  NoteAsked(flow, piece.bytes > 0);
  return true;
}

bool FlowEngine::SendAckToGuest(Flow* flow, Seq seq, TcpSegment segment) {
  segment.seq = seq;
  segment.flags = kTcpAck;
  if (!ToGuest(scratch().first(FinishSegment(scratch(), segment, 0)))) return false;
  ++counters_.local_acks;
  flow->ack_owed = false;
  return true;
}

bool FlowEngine::SendResetToGuest(Flow* flow, Seq seq) {
  TcpSegment segment = SegmentToGuest(*flow);
  segment.seq = seq;
  segment.ack = 0;
  segment.window = 0;
  segment.flags = kTcpRst;
  return ToGuest(scratch().first(FinishSegment(scratch(), segment, 0)));
}

TcpSegment FlowEngine::SegmentToGuest(const Flow& flow) const {
  TcpSegment segment;
  segment.link = flow.to_guest.view();
  segment.source = flow.key.client;
  segment.destination = flow.key.vm;
  segment.source_port = flow.key.client_port;
  segment.destination_port = flow.key.vm_port;
  if (flow.ready()) {
    segment.ack = flow.AckForGuest();
    segment.window = WindowForGuest(flow, segment.ack);
  }
  return segment;
}

TcpSegment FlowEngine::SegmentToWire(const Flow& flow) const {
  TcpSegment segment;
  segment.link = flow.to_wire.view();
  segment.source = flow.key.vm;
  segment.destination = flow.key.client;
  segment.source_port = flow.key.vm_port;
  segment.destination_port = flow.key.client_port;
  segment.ack = flow.input.acked();
  segment.window = WindowForWire(flow, flow.guest_window);
  return segment;
}

size_t FlowEngine::SegmentBytesForGuest(const Flow& flow) const {
  return std::min<size_t>(flow.guest_options.mss, flow.v4() ? 1460 : 1440);
}

// If the acknowledgement is clamped, the window grows by as much: its right edge is the client's,
// and a guest that lags behind a full client can still send what that client has long received.
uint16_t FlowEngine::WindowForGuest(const Flow& flow, Seq ack) const {
  return WidenedWindow(flow, flow.client_window, flow.client_ack + flow.Delta() - ack);
}

uint16_t FlowEngine::WidenedWindow(const Flow& flow, uint16_t window, Seq behind) {
  const uint8_t scale = flow.ClientScale();
  const uint64_t wide = window + ((static_cast<uint64_t>(behind) + (1u << scale) - 1) >> scale);
  return static_cast<uint16_t>(std::min<uint64_t>(wide, UINT16_MAX));
}

// The client may not have more on its way than every replica can hold for its guest. An active
// backup's guest may lag by another window.
uint16_t FlowEngine::WindowForWire(const Flow& flow, uint16_t window) const {
  // Until the guest has answered, its scale is not known.
  const uint8_t scale = flow.GuestScale();
  constexpr size_t kNarrowBytes = 256 << 10;
  const size_t held = options_.hold_bytes_per_flow;
  // Where replication limits the rate, the second half adds little, and delays other clients.
  const size_t wide = sink_->RespondsSlowly() ? held / 2 : held;
  const size_t bytes = sink_->AllowsWideWindows() ? wide : std::min(held / 2, kNarrowBytes);
  const size_t most = std::max<size_t>(1, bytes >> scale);
  return static_cast<uint16_t>(std::min<size_t>(window, most));
}

}  // namespace falcon
