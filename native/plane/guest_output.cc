// What this replica's guest says, on its way to the network.
#include <algorithm>
#include <cstring>

#include "plane/guest_port.h"
#include "vm/frame_content.h"

namespace falcon {
namespace {

constexpr int kFramesPerRound = 128;
constexpr int kMarksPerRound = 1024;
// A frame of no connection that others have not said after so long they will not say.
constexpr Nanoseconds kUnlikely = 50 * kMillisecond;
constexpr Nanoseconds kCheckInterval = 10 * kMillisecond;

}  // namespace

int GuestPort::PollEgress(Nanoseconds now) {
  if (rings_ == nullptr) return 0;
  int left = PollMarks();
  if (held_ != nullptr) {
    left += LetGo(now);
    if (egress_waits()) return left;
  }
  const int frames = TakeEgress(now);
  // Others may have said it before.
  if (comparison_ != nullptr) left += replication_->PostMarks() + LetGo(now);
  return frames + left;
}

int GuestPort::TakeEgress(Nanoseconds now) {
  int frames = 0;
  for (; frames < kFramesPerRound; ++frames) {
    const Frame frame = egress_.Front();
    // In this order: QEMU answers a checkpoint before it passes on a frame of the next epoch.
    if (frame.empty() || checkpoints_.Answered()) break;
    deliver_.BeginBurst();
    flows_->FromGuest(frame, now);
    egress_.Pop();
  }
  egress_.Release();
  if (frames > 0) {
    deliver_.Ring();
    next_flow_tick_ = now;  // the next round finds the timers that these frames have set
  }
  if (egress_.corrupt()) events_->Fail({"VM_LINK", "the egress ring is corrupt"});
  return frames;
}

// What has waited, and need not any more.
int GuestPort::LetGo(Nanoseconds now) {
  int frames = 0;
  HeldOutput::Waiting one;
  for (uint64_t at = held_->first(); look_at_held_ && held_->Next(&at, &one);) {
    if (!MayLeave(one.number, one.place)) {
      if (comparison_ == nullptr) break;  // nor may what came later
      continue;
    }
    if (frames == kFramesPerRound || !gate_->MayRelease(clock_->Now())) return frames;
    Write(one.frame);
    newest_left_ = std::max(newest_left_, one.number);
    held_->Remove(one.position, now);
    ++frames;
  }
  look_at_held_ = false;
  return frames;
}

bool GuestPort::MayLeave(uint64_t number, const OutputPlace& place) const {
  if (number <= held_->until() || (place.flow != 0 && flows_->IsOver(place))) return true;
  return !relied_.empty() && std::ranges::all_of(relied_, [&](const Relied& one) {
    return number <= CoveredBy(one) || comparison_->HasSaid(one.peer, one.since, place);
  });
}

void GuestPort::ReleaseOutput(uint64_t until, uint64_t rule, std::vector<Relied> relied) {
  if (held_ == nullptr) return;
  held_->Release(until);
  // Output has left as it came, and does not any more.
  if (comparison_ != nullptr && until != HeldOutput::kAll) held_->Hold();
  // What is said again of a capture that has been made changes nothing about that.
  for (Relied& one : relied) {
    const auto before = std::ranges::find_if(relied_, [&](const Relied& other) {
      return other.peer == one.peer && other.since == one.since;
    });
    if (one.covered == Relied::kAtCapture && before != relied_.end()) one.covered = before->covered;
  }
  relied_ = std::move(relied);
  rule_ = rule;
  look_at_held_ = true;
}

void GuestPort::WhoIsAwaited(PlaneSnapshot* s) const {
  s->held_rule = rule_;
  uint64_t at = held_->first();
  HeldOutput::Waiting oldest{};
  const bool waits = held_->Next(&at, &oldest);
  // Whoever asks somebody outside chooses numbers for it, which another guest does not.
  const bool unlikely =
      waits && oldest.place.flow == 0 && clock_->Now() - held_->since() > kUnlikely;
  for (const Relied& one : relied_) {
    const uint32_t bit = 1u << one.peer;
    const bool lacks = waits && oldest.number > one.covered &&
                       !comparison_->HasSaid(one.peer, one.since, oldest.place);
    if (lacks) (unlikely ? s->held_differing : s->held_unsaid) |= bit;
    // Of two members, the one that has become a copy since lacks less.
    const bool unlike = lacks && unlike_ > std::max(one.covered, held_->until());
    if (unlike || comparison_->Differs(one.peer, one.since)) s->held_differing |= bit;
  }
}

ReleaseMode GuestPort::ReleaseOf(uint16_t port) const {
  for (const auto& [of, release] : options_.release_of_ports) {
    if (of == port) return release;
  }
  return options_.release;
}

void GuestPort::ToWire(Frame frame) {
  if (!options_.release_of_ports.empty() && held_ != nullptr &&
      ReleaseOf(PortOf(frame)) == ReleaseMode::kImmediate)
    return ToWireAtOnce(frame);
  const Nanoseconds now = clock_->Now();
  const OutputPlace place = comparison_ != nullptr ? PlaceOf(frame) : OutputPlace{};
  if (!replication_->leading() || !gate_->MayRelease(now)) {
    ++frames_gated_;
  } else if (held_ == nullptr || held_->Take(frame, now, place)) {
    Write(frame);
  } else {
    look_at_held_ = true;
    if (comparison_ == nullptr && held_->since() == now)
      events_->Emit(PlaneEvent::Kind::kOutputWaits);
  }
}

OutputPlace GuestPort::PlaceOf(Frame frame) {
  const bool one_for_all =
      options_.release_of_ports.empty() && options_.release == ReleaseMode::kCompared;
  if (!one_for_all && ReleaseOf(PortOf(frame)) == ReleaseMode::kSynchronised) {
    NoteUnlike();
    return comparison_->OwnFrame(0);
  }
  const OutputPlace place = flows_->PlaceOf(frame);
  if (place.flow != 0) {
    const uint64_t kind = Habits::KindOf(place.flow, place.place, place.port);
    if (habits_.WillDiffer(kind, clock_->Now())) NoteUnlike();
    return place;
  }
  const uint64_t content = ContentOf(frame);
  if (content == 0)
    NoteUnlike();
  else
    replication_->SendMark(speaks_since_, {0, content, 0});
  return comparison_->OwnFrame(content);
}

void GuestPort::NoteUnlike() {
  if (!replication_->leading() || !gate_->open()) return;
  unlike_ = held_->last() + 1;
  if (held_->until() == HeldOutput::kAll || told_unlike_rule_ == rule_) return;
  told_unlike_rule_ = rule_;  // once, until something is done about it
  events_->Emit(PlaneEvent::Kind::kOutputWaits);
}

void GuestPort::Said(const OutputMark& mark, uint32_t slot, uint16_t port) {
  if (ReleaseOf(port) != ReleaseMode::kCompared) return;
  comparison_->Own(mark, slot, Habits::KindOf(mark.flow, mark.place, port));
  replication_->SendMark(speaks_since_, mark);
}

void GuestPort::SpeaksSince(Op op) {
  speaks_since_ = op;
  told_listener_ = 0;
  if (comparison_ != nullptr) comparison_->BeginAnew();
}

int GuestPort::PollMarks() {
  if (comparison_ == nullptr) return 0;
  // Who leads now has not heard what was said to another, or over an earlier connection.
  const uint64_t listener = replication_->listener();
  if (told_listener_ != listener && running()) {
    told_listener_ = listener;
    flows_->RepeatMarks();
  }
  PeerId from = 0;
  MarkRecord record{};
  int taken = 0;
  for (; taken < kMarksPerRound && replication_->NextMark(&from, &record); ++taken)
    comparison_->Theirs(from, record.since, record.mark);
  if (taken == 0) return 0;
  look_at_held_ = true;
  if (const uint64_t kind = comparison_->TakeDifference(); kind != 0)
    habits_.Differed(kind, clock_->Now());
  const uint32_t differing = comparison_->differing();
  if ((differing & ~told_differing_) != 0 && replication_->leading())
    events_->Emit(PlaneEvent::Kind::kOutputWaits);
  told_differing_ = differing;
  return 1;
}

void GuestPort::ToWireAtOnce(Frame frame) {
  if (replication_->leading() && gate_->MayRelease(clock_->Now())) {
    Write(frame);
  } else {
    ++frames_gated_;
  }
}

void GuestPort::Write(Frame frame) {
  if (held_ != nullptr) flows_->Left(frame);
  if (wire_->Write(frame)) {
    ++frames_out_;
  } else {
    ++wire_errors_;
  }
}

// What of the outputs is to be compared, and what comparing has shown, for the deciding thread.
void GuestPort::PollOutputs(Nanoseconds now) {
  if (rings_ == nullptr || events_->full()) return;
  Announce(now);
  if (flows_->HasVerdicts())
    flows_->TakeVerdicts(&events_->Emit(PlaneEvent::Kind::kVerdicts).bytes);
  // Guests that say something else until they are copies are not compared.
  if (held_ != nullptr) return;
  if (!gate_->open() || guest_ != GuestMode::kRunning || now < next_check_) return;
  next_check_ = now + kCheckInterval;
  check_payload_.assign(sizeof(uint32_t), std::byte{0});
  check_tails_.clear();
  const auto self = static_cast<uint16_t>(options_.self);
  if (!flows_->CollectChecks(self, now, &check_payload_, &check_tails_)) return;
  const auto length = static_cast<uint32_t>(check_payload_.size() - sizeof(uint32_t));
  std::memcpy(check_payload_.data(), &length, sizeof length);
  PlaneEvent& event = events_->Emit(PlaneEvent::Kind::kCheckDue);
  event.view = replication_->view();
  event.bytes = check_payload_;
  event.bytes.insert(event.bytes.end(), check_tails_.begin(), check_tails_.end());
}

void GuestPort::Announce(Nanoseconds now) {
  if (!gate_->open()) return;
  for (const auto& frame : announcer_.Poll(flows_->stations(), now)) ToWireAtOnce(frame);
}

}  // namespace falcon
