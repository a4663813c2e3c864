// Answers before questions.
//
// The log orders what clients send. That is not enough: a guest that lags gets the input of several
// connections at once, and its service may read them in another order than the primary's did. One
// client deletes a key and is answered, another then sets it: a guest that takes the two the other
// way round has lost a write that was acknowledged.
//
// So the log also says what clients could know. Before an input that a service can see, the primary
// puts how far the output on other connections had been released by then (a `released` entry:
// nothing while one client talks alone). Every replica gives its guest what stands behind such an
// entry only when its own guest has said as much. Answers that were on their way at the same time
// may still have been made in different orders; what shows that is found by comparing outputs.
#include <algorithm>

#include "vm/flows/flow_engine.h"

namespace falcon {

void FlowEngine::NoteAsked(Flow* flow, bool data) {
  flow->asked_at = now_;
  // A client that only ends its side owes the service nothing, and is owed nothing.
  if (data && IsWatched(*flow) && counters_.asked_since == 0) counters_.asked_since = now_;
  flow->open_by = 0;
  if (flow->unanswered < UINT8_MAX) ++flow->unanswered;
}

void FlowEngine::NoteSaid(Flow* flow, Seq bytes, Nanoseconds now) {
  flow->spoke_at = now;
  // A lagging guest's response to an earlier request shows progress, but leaves the latest open.
  const bool late = bytes <= flow->overdue;
  flow->overdue = late ? flow->overdue - bytes : 0;
  if (IsWatched(*flow)) counters_.asked_since = late ? now : 0;
  flow->probed_at = 0;
  if (flow->unanswered > 0) --flow->unanswered;
  if (role_ == FlowRole::kPrimary) moved_.Push(flow->index);
}

std::span<const std::byte> FlowEngine::ReleasedBefore() {
  released_.clear();
  moved_seen_ = 0;
  if (!admitted_seen_ || options_.synchronised) return {};
  while (moved_seen_ < moved_.count() && released_.size() < kMaxReleased) {
    const uint32_t slot = moved_.At(moved_seen_++);
    const Flow& flow = index_.at(slot);
    // What is said on one connection comes in its order anyway.
    if (slot == admitted_slot_ || !flow.used || !flow.ready() || flow.diverged()) continue;
    const Seq position = flow.Said();
    if (!SeqBefore(flow.released, position)) continue;
    released_.push_back({.client = flow.key.client,
                         .vm = flow.key.vm,
                         .client_port = flow.key.client_port,
                         .vm_port = flow.key.vm_port,
                         .position = position});
  }
  if (released_.empty()) ReleasedLogged();  // the line keeps nothing that says nothing
  return std::as_bytes(std::span(released_));
}

void FlowEngine::ReleasedLogged() {
  bool own = false;
  for (; moved_seen_ > 0; --moved_seen_) {
    own = own || moved_.Front() == admitted_slot_;
    moved_.Pop();
  }
  if (own) moved_.Push(admitted_slot_);
  for (const ReleasedItem& item : released_) {
    Flow* flow = index_.Find({item.client, item.vm, item.client_port, item.vm_port});
    if (flow != nullptr) flow->released = item.position;
  }
}

void FlowEngine::ForgetAwaited() {
  awaited_ = 0;
  awaited_since_ = 0;
  foreseen_slot_ = FlowIndex::kNone;
  roomless_since_ = 0;
}

bool FlowEngine::HasSaid(std::span<const std::byte> released, Nanoseconds now) {
  now_ = now;
  const size_t items = released.size() / sizeof(ReleasedItem);
  if (awaited_since_ == 0) awaited_since_ = now;
  for (; awaited_ < items; ++awaited_) {
    ReleasedItem item;
    std::memcpy(&item, released.data() + awaited_ * sizeof item, sizeof item);
    Flow* flow = index_.Find({item.client, item.vm, item.client_port, item.vm_port});
    if (flow == nullptr) continue;
    if (Awaits(flow, item.position, now)) return false;
    flow->released = SeqMax(flow->released, item.position);
  }
  ForgetAwaited();
  return true;
}

bool FlowEngine::HasAnswered(Nanoseconds now) {
  now_ = now;
  if (options_.synchronised) return true;
  if (awaited_since_ == 0) awaited_since_ = now;
  for (; awaited_ < index_.slots(); ++awaited_) {
    Flow* flow = &index_.Edit(static_cast<uint32_t>(awaited_));
    if (!flow->used || !flow->defined || flow->closed) continue;
    // What its client has acknowledged, somebody has said; what else the primary before has said
    // is not known. A service that has not answered for a while is not going to.
    if (Awaits(flow, flow->client_ack, now)) return false;
    if (flow->unanswered > 0 && now - flow->asked_at < kAnswerTime && !behind_) return false;
  }
  ForgetAwaited();
  return true;
}

// Whether what comes next has to wait for this guest to say what the network has heard up to
// `position`.
bool FlowEngine::Awaits(Flow* flow, Seq position, Nanoseconds now) {
  // A connection that either side has reset has no more to say; one that was lost here is healed.
  if (behind_ || !flow->defined || flow->diverged() || flow->guest_reset_at != 0 ||
      flow->client_reset)
    return false;
  if (flow->guest_iss_known) {
    const Seq said = flow->Said();
    if (!SeqBefore(said, position)) return false;
    if (foreseen_slot_ != flow->index) {
      foreseen_slot_ = flow->index;
      foreseen_ack_ = flow->client_ack;
      foreseen_told_ = SeqMin(foreseen_ack_, said);
      foreseen_window_ = flow->client_window;
      foreseen_wider_ = false;
      ++counters_.answers_awaited;
    }
    TellForeseen(flow);
    // The client has all of the primary's answer. This guest has begun one since it was asked last,
    // is free to go on, and does not: its answer is shorter.
    const bool heard = !SeqBefore(SeqMax(flow->client_ack, foreseen_ack_), position);
    const bool began = SeqBefore(flow->released, said) && flow->spoke_at >= flow->asked_at;
    if (heard && began && HasFallenSilent(flow, now)) {
      flow->output.ClientAcknowledged(retained_, position);
      flow->open_by = position - said;
      flow->short_by += flow->open_by;
      Record(*flow);
      ++counters_.answers_shorter;
      return false;
    }
    // Its client has vanished in the middle of an answer, and this guest was not as far: it cannot
    // go on without acknowledgements. Its service has had the question.
    const bool stuck = SeqBefore(SeqMax(flow->client_ack, foreseen_ack_), said);
    if (!heard && began && stuck && now - awaited_since_ >= kClientGone &&
        HasFallenSilent(flow, now))
      return false;
  }
  if (now - awaited_since_ < options_.output.wait) return true;
  ++counters_.answers_missed;
  behind_ = true;
  return false;
}

// A guest that stands still, or waits for a processor, says nothing either. So it is asked
// something that any guest answers at once, and is silent only if it has nothing to add to that.
bool FlowEngine::HasFallenSilent(Flow* flow, Nanoseconds now) {
  if (now - flow->spoke_at < kQuiet) return false;
  if (flow->probed_at != 0 && flow->heard_at > flow->probed_at)
    return HasRested(flow->heard_at, now);
  if (flow->probed_at == 0 || now - flow->probed_at >= kProbeAgain) {
    if (ProbeGuest(*flow)) flow->probed_at = now;
  }
  return false;
}

// Its kernel answers at once, while the service may wait for its turn, or the whole guest for a
// processor: as long as there is work, an answer may go on.
bool FlowEngine::HasRested(Nanoseconds from, Nanoseconds now) {
  const bool looked_away = now - rest_seen_ >= kLookedAway;
  rest_seen_ = now;
  if (rest_since_ >= from && !looked_away) {
    if (now - rest_since_ < kQuiet) return false;
    const Nanoseconds busy = sink_->GuestBusy();
    if (busy < 0 || rest_busy_ < 0) return now - from >= kQuietAtWork;
    if (busy - rest_busy_ <= (now - rest_since_) / kRestShare) return true;
  }
  rest_since_ = now;
  rest_busy_ = sink_->GuestBusy();
  return false;
}

// Nobody has asked it anything meanwhile: it has only paused, for a timer or for a disk. What it
// adds stands where the primary's stood.
void FlowEngine::TakeBackShorter(Flow* flow, Seq more) {
  const Seq back = std::min(more, flow->open_by);
  flow->short_by -= back;
  Record(*flow);
  flow->open_by -= back;
  if (flow->open_by == 0) --counters_.answers_shorter;
}

// A byte that the guest has had is acknowledged at once. Empty segments out of place are answered
// only now and then (Linux: tcp_invalid_ratelimit).
bool FlowEngine::ProbeGuest(const Flow& flow) {
  TcpSegment segment = SegmentToGuest(flow);
  segment.seq = flow.input.acked() - 1;
  segment.flags = kTcpAck;
  scratch()[SegmentHeaderBytes(segment)] = std::byte{0};
  return ToGuest(scratch().first(FinishSegment(scratch(), segment, 1)));
}

void FlowEngine::Foresee(Frame frame) {
  const Packet packet = ParseFrame(frame);
  if (foreseen_slot_ == FlowIndex::kNone || packet.kind != PacketKind::kTcp ||
      !packet.Has(kTcpAck) || packet.Has(kTcpSyn) || packet.Has(kTcpRst))
    return;
  Flow* flow = index_.Find(KeyOfClient(packet));
  if (flow == nullptr || flow->index != foreseen_slot_ || !flow->ready() ||
      !PlausibleAck(*flow, packet.ack))
    return;
  const bool wider = packet.ack == foreseen_ack_ && packet.window > foreseen_window_;
  if (!wider && !SeqBefore(foreseen_ack_, packet.ack)) return;
  foreseen_wider_ = true;
  foreseen_ack_ = packet.ack;
  foreseen_window_ = packet.window;
  TellForeseen(flow);
}

// As far as this guest has sent what is acknowledged. Its bookkeeping alone is touched: what a
// service reads comes at its place in the log.
void FlowEngine::TellForeseen(Flow* flow) {
  const Seq sent = flow->guest_next - flow->Delta();
  const Seq ack = SeqMin(foreseen_ack_, sent);
  if (!SeqBefore(foreseen_told_, ack) && !foreseen_wider_) return;
  TcpSegment segment = SegmentToGuest(*flow);
  segment.ack = ack + flow->Delta();
  segment.window = WidenedWindow(*flow, foreseen_window_, foreseen_ack_ - ack);
  if (!SendAckToGuest(flow, PlaceForAck(*flow), segment)) return;
  foreseen_told_ = ack;
  foreseen_wider_ = false;
}

}  // namespace falcon
