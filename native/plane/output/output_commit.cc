#include "plane/output/output_commit.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "os/check.h"
#include "vm/packet/frame_content.h"
#include "vm/packet/large_frame.h"

namespace falcon {
namespace {

constexpr int kFramesPerRound = 128;
constexpr int kMarksPerRound = 1024;
constexpr size_t kAckBytesMost = 1 << 20;
// An ACK waits so long for a backup that may have stalled. Then a commit releases it.
constexpr Nanoseconds kAckTimeout = 4 * kMillisecond;
// A frame without a flow that other guests have not produced after so long, they will not produce.
// A guest that asks somebody outside picks its own ports and numbers for that.
constexpr Nanoseconds kUnlikely = 50 * kMillisecond;

}  // namespace

OutputCommit::OutputCommit(Parts parts)
    : parts_(std::move(parts)),
      held_(parts_.options->held_bytes),
      acks_(std::min(parts_.options->held_bytes, kAckBytesMost)),
      comparison_(parts_.options->members + parts_.options->spare_members, parts_.flows->slots()) {}

void OutputCommit::SetRule(OutputRule rule) {
  FALCON_CHECK(!rule.alone || rule.relied.empty());
  if (rule.alone) {
    held_.Release(HeldOutput::kAll);
  } else {
    held_.Hold();
  }
  // A rule may repeat a capture that has been made.
  for (Relied& one : rule.relied) {
    const Relied* before = Find(one.peer);
    if (one.covered == Relied::kAtCapture && before != nullptr && before->since == one.since)
      one.covered = before->covered;
    if (backlogs_[one.peer].since() != one.since) backlogs_[one.peer].Invalidate();
  }
  for (const Relied& one : std::exchange(rule_, std::move(rule)).relied) {
    if (!ReliesOn(one.peer) && backlogs_[one.peer].since() != one.since) BeginBacklog(one);
  }
  may_release_ = true;
}

void OutputCommit::BeginBacklog(const Relied& one) {
  OutputBacklog& backlog = backlogs_[one.peer];
  const Acknowledged& repaired = repairs_[one.peer].held;
  backlog = OutputBacklog(one.since, std::max(one.since == captured_op_ ? captured_ : one.covered,
                                              repaired.since == one.since ? repaired.covered : 0));
  if (one.covered == Relied::kAtCapture || comparison_.IsReplaced(one.peer, one.since))
    backlog.Invalidate();
}

void OutputCommit::NoteBacklog(const HeldOutput::Waiting& one) {
  for (PeerId peer = 0; peer < kMaxMembers; ++peer) {
    OutputBacklog& backlog = backlogs_[peer];
    if (!backlog.valid() || one.number <= backlog.covered()) continue;
    if (comparison_.HasSaid(peer, backlog.since(), one.place)) {
      // Its mark may have come before this guest's own.
      backlog.Match(one.place);
    } else if (!comparison_.CanBeSaid(one.place) || comparison_.Differs(peer, backlog.since())) {
      backlog.Invalidate();
    } else if (one.place.flow == 0 || !parts_.flows->IsOver(one.place)) {
      backlog.Add(one.place, parts_.clock->Now());
    }
  }
}

void OutputCommit::FillBacklog(PlaneSnapshot* snapshot) const {
  for (PeerId peer = 0; peer < kMaxMembers; ++peer) {
    const OutputBacklog& backlog = backlogs_[peer];
    if (!backlog.valid() || comparison_.Differs(peer, backlog.since())) continue;
    const uint32_t bit = 1U << peer;
    snapshot->backlog.fed |= bit;
    snapshot->lag[peer] = backlog.Age(parts_.clock->Now());
    // Frames that were released before the rule may not have left yet.
    const Relied* one = Find(peer);
    if (one != nullptr && one->since == backlog.since() && backlog.caught_up() &&
        held_.Front().empty())
      snapshot->backlog.current |= bit;
  }
}

void OutputCommit::Streamed(PeerId peer, Op since, uint64_t covered, Op input) {
  FALCON_CHECK(covered <= held_.last());
  streamed_[peer] = {since, covered, input};
  executing_ &= ~(1U << peer);
  may_release_ = true;
}

void OutputCommit::Captured(Op op) {
  captured_ = held_.Hold();
  captured_op_ = op;
  comparison_.Captured(op);
  for (Relied& one : rule_.relied) one.covered = std::min(one.covered, captured_);
}

const Relied* OutputCommit::Find(PeerId peer) const {
  const auto one = std::ranges::find(rule_.relied, peer, &Relied::peer);
  return one == rule_.relied.end() ? nullptr : &*one;
}

uint64_t OutputCommit::CoveredBy(const Relied& one) const {
  uint64_t covered = one.covered;
  for (const Acknowledged* held : {&streamed_[one.peer], &repairs_[one.peer].held}) {
    if (held->since == one.since) covered = std::max(covered, held->covered);
  }
  return covered;
}

bool OutputCommit::HoldsAllReleased(PeerId peer) const {
  const uint64_t released = std::max(held_.until(), newest_released_);
  // Before a new primary's first set, output waits whoever holds it.
  if (rule_.relied.empty() && !rule_.alone) return streamed_[peer].covered >= released;
  const Relied* one = Find(peer);
  return one != nullptr && CoveredBy(*one) >= released;
}

bool OutputCommit::Executes(const Relied& one) const {
  return given_[one.peer].since == one.since && (executing_ >> one.peer & 1) != 0;
}

bool OutputCommit::NeedsCommits() const {
  const bool acks = acks_.bytes() > 0;
  if (held_.until() == HeldOutput::kAll) return acks;
  if (acks && parts_.clock->Now() - acks_.since() >= kAckTimeout) return true;
  return rule_.relied.empty() || std::ranges::any_of(rule_.relied, [&](const Relied& one) {
           return !Executes(one) && streamed_[one.peer].since != one.since;
         });
}

uint32_t OutputCommit::AwaitedByAcks() const {
  if (acks_.bytes() == 0) return 0;
  uint32_t awaited = 0;
  for (const Relied& one : rule_.relied) awaited |= 1U << one.peer;
  return awaited;
}

Op OutputCommit::InputHeldBy(const Relied& one) const {
  const Given& kept = kept_[one.peer];
  const Op kept_input = kept.since == one.since ? kept.input : 0;
  if (Executes(one)) {
    const Acknowledged& repaired = repairs_[one.peer].held;
    const Op repaired_input = repaired.since == one.since ? repaired.input : 0;
    return std::max({given_[one.peer].input, kept_input, repaired_input});
  }
  const Acknowledged& streamed = streamed_[one.peer];
  return streamed.since == one.since ? std::max(kept_input, streamed.input) : 0;
}

Op OutputCommit::SafeInput() const {
  if (held_.until() == HeldOutput::kAll || parts_.options->trusts_input) return UINT64_MAX;
  // Until this primary has committed a set, its guest may have input that no log and no backup has.
  if (rule_.relied.empty()) return 0;
  Op held_by_all = UINT64_MAX;
  for (const Relied& one : rule_.relied) held_by_all = std::min(held_by_all, InputHeldBy(one));
  return std::max(held_by_all, parts_.replication->commit_op());
}

bool OutputCommit::IsCovered(const HeldOutput::Waiting& one) const {
  if (one.number <= held_.until()) return true;
  const bool safe = one.input <= SafeInput();
  if (safe && one.place.flow != 0 && parts_.flows->IsOver(one.place)) return true;
  return !rule_.relied.empty() && std::ranges::all_of(rule_.relied, [&](const Relied& backup) {
    return one.number <= CoveredBy(backup) ||
           (safe && comparison_.HasSaid(backup.peer, backup.since, one.place));
  });
}

bool OutputCommit::MayTransmit() const {
  if (!parts_.gate->open() || parts_.events->failed()) return false;
  // Every change of role must close the gate, or two hosts would transmit.
  FALCON_CHECK(parts_.replication->leading());
  return parts_.gate->MayRelease(parts_.clock->Now());
}

void OutputCommit::Transmit(const HeldOutput::Waiting& one) {
  newest_released_ = std::max(newest_released_, one.number);
  NoteBacklog(one);
  parts_.transmit(one.frame);
}

int OutputCommit::ReleaseAcks(Nanoseconds now) {
  int frames = 0;
  HeldOutput::Waiting one{};
  for (uint64_t at = acks_.first(); frames < kFramesPerRound && acks_.Next(&at, &one); ++frames) {
    if (one.input > SafeInput() || !MayTransmit()) break;
    parts_.transmit(one.frame);
    acks_.Remove(one.position, now);
  }
  return frames;
}

int OutputCommit::Release(Nanoseconds now) {
  slow_responses_.Observe(held_.since(), now);
  if (const Op safe = SafeInput(); std::exchange(safe_input_, safe) != safe) may_release_ = true;
  // First, so that no acknowledgement follows a later one.
  int frames = ReleaseAcks(now);
  HeldOutput::Waiting one{};
  // Checkpoints cover frames in their order.
  const bool in_order = may_release_ && !WantsMarks();
  if (may_release_) order_.Reset();
  for (uint64_t at = held_.first(); may_release_ && held_.Next(&at, &one);) {
    const bool covered = IsCovered(one);
    if (!covered && in_order) break;
    if (!covered || order_.MustWait(one.frame, one.position)) continue;
    if (frames >= kFramesPerRound || !MayTransmit()) return frames;
    Transmit(one);
    // A large frame costs about as much as a fourth of its segments.
    frames += 1 + static_cast<int>(SegmentsOf(one.frame) / 4);
    held_.Remove(one.position, now);
  }
  if (std::exchange(may_release_, false)) NoteBehind(now);
  return frames;
}

bool OutputCommit::Lacks(const Relied& backup, const HeldOutput::Waiting& one) const {
  return one.number > CoveredBy(backup) &&
         !comparison_.HasSaid(backup.peer, backup.since, one.place);
}

bool OutputCommit::LacksOldest(const Relied& backup) const {
  uint64_t at = held_.first();
  HeldOutput::Waiting oldest{};
  return held_.Next(&at, &oldest) && Lacks(backup, oldest);
}

bool OutputCommit::CannotMatch(const Relied& backup, Nanoseconds now) const {
  uint64_t at = held_.first();
  HeldOutput::Waiting oldest{};
  if (!held_.Next(&at, &oldest)) return false;
  const bool unmatchable = last_unmatchable_ > std::max(CoveredBy(backup), held_.until()) ||
                           (oldest.place.flow == 0 && now - held_.since() > kUnlikely);
  return unmatchable && Lacks(backup, oldest);
}

void OutputCommit::NoteBehind(Nanoseconds now) {
  const auto before = std::exchange(behind_since_, {});
  const size_t needed = parts_.replication->quorum() - 1;
  uint64_t at = held_.first();
  HeldOutput::Waiting oldest{};
  if (rule_.relied.size() <= needed || !held_.Next(&at, &oldest)) return;
  // One whose resync is still on its way covers nothing.
  const auto is_ahead = [&](const Relied& one) {
    const bool loaded = Executes(one) || streamed_[one.peer].since == one.since;
    return (loaded || oldest.number > one.covered) && !Lacks(one, oldest) &&
           !comparison_.Differs(one.peer, one.since);
  };
  if (std::cmp_less(std::ranges::count_if(rule_.relied, is_ahead), needed)) return;
  for (const Relied& one : rule_.relied) {
    if (Lacks(one, oldest))
      behind_since_[one.peer] = before[one.peer] != 0 ? before[one.peer] : now;
  }
}

void OutputCommit::GuestEnds() {
  held_.Clear();
  acks_.Clear();
  order_.Reset();
}

void OutputCommit::GuestBegins(Op since) {
  since_ = since;
  listener_ = 0;
  comparison_.BeginAnew();
}

void OutputCommit::StopLeading() {
  const bool was_leading = std::exchange(leads_, false);
  rule_.relied.clear();
  streamed_ = {};
  given_ = kept_ = {};
  repairs_ = {};
  if (was_leading) comparison_.ForgetMembers();
  executing_ = 0;
  backlogs_ = {};
  GuestEnds();
}

ReleaseMode OutputCommit::ModeOf(uint16_t port) const {
  for (const auto& [of, release] : parts_.options->release_of_ports) {
    if (of == port) return release;
  }
  return parts_.options->release;
}

bool OutputCommit::Take(Frame frame, Op input) {
  const OutputPlace place = PlaceOf(frame);
  if (!MayTransmit()) return false;
  if (held_.Take(frame, parts_.clock->Now(), place, input)) {
    Transmit({0, held_.last(), place, input, frame});
  } else {
    may_release_ = true;
    if (rule_.relied.empty()) ReportWait();
  }
  return true;
}

void OutputCommit::ReportWait() {
  if (std::exchange(reported_rule_, rule_.number) != rule_.number)
    parts_.events->Emit(PlaneEvent::Kind::kOutputWaits);
}

bool OutputCommit::TakeAck(Frame frame, Op input) {
  if (checkpoints_only_) return Take(frame, input);
  if (!MayTransmit()) return false;
  // Nobody releases these by number, so each is kept.
  if (input > SafeInput() || acks_.bytes() > 0)
    return !acks_.Take(frame, parts_.clock->Now(), {}, input);
  parts_.transmit(frame);
  return true;
}

bool OutputCommit::IsEarlyReset(Frame frame) {
  return held_.bytes() > 0 && ParseFrame(frame).Has(kTcpRst) && order_.MustWait(frame);
}

OutputPlace OutputCommit::PlaceOf(Frame frame) {
  // No guest can match this place, so only a checkpoint covers the frame.
  if (!WantsMarks()) return comparison_.OwnFrame(0);
  const PlaneOptions& options = *parts_.options;
  const ReleaseMode mode =
      options.release_of_ports.empty() ? options.release : ModeOf(PortOf(frame));
  if (mode == ReleaseMode::kSynchronised || checkpoints_only_) {
    ExpectDifference();
    return comparison_.OwnFrame(0);
  }
  const OutputPlace place = parts_.flows->PlaceOf(frame);
  if (place.flow != 0) {
    const uint64_t kind = Habits::KindOf(place.flow, place.place, place.port);
    if (habits_.WillDiffer(kind, parts_.clock->Now())) ExpectDifference();
    return place;
  }
  const uint64_t content = ContentOf(frame);
  if (content == 0) {
    ExpectDifference();
  } else {
    parts_.replication->SendMark(since_, {0, content, 0});
  }
  return comparison_.OwnFrame(content);
}

void OutputCommit::ExpectDifference() {
  if (!parts_.replication->leading() || !parts_.gate->open()) return;
  last_unmatchable_ = last_predicted_ = held_.last() + 1;
  if (held_.until() != HeldOutput::kAll) ReportWait();
}

bool OutputCommit::WantsMarks() const {
  if (executing_ != 0 || rule_.relied.empty()) return true;
  for (PeerId peer = 0; peer < kMaxMembers; ++peer) {
    const OutputBacklog& backlog = backlogs_[peer];
    if (backlog.valid() && streamed_[peer].since != backlog.since()) return true;
  }
  return std::ranges::any_of(
      rule_.relied, [this](const Relied& one) { return streamed_[one.peer].since != one.since; });
}

void OutputCommit::Marked(const OutputMark& mark, uint32_t slot, uint16_t port) {
  if (ModeOf(port) != ReleaseMode::kCompared) return;
  comparison_.Own(mark, slot, Habits::KindOf(mark.flow, mark.place, port));
  parts_.replication->SendMark(since_, mark);
}

void OutputCommit::TellInput(Op delivered, bool responded, Nanoseconds now) {
  // Well below the time after which a waiting acknowledgement asks for a commit.
  constexpr Nanoseconds kResponseWait = kMillisecond;
  const bool single = told_.since == since_ && told_.input + 1 == delivered;
  if (single && !responded && parts_.replication->PrimaryAwaits() == Awaits::kBackups) {
    input_mark_due_ = std::min(input_mark_due_, now + kResponseWait);
    if (now < input_mark_due_) return;
  }
  input_mark_due_ = INT64_MAX;
  SendInputMark(kInputMark, {since_, delivered});
}

void OutputCommit::SendInputMark(uint64_t kind, Given given) {
  Replication& replication = *parts_.replication;
  if (replication.PrimaryAwaits() == Awaits::kUnsaid) return;
  if (std::exchange(told_, given) != given)
    replication.SendMark(given.since, {kind, given.input, replication.view()});
}

void OutputCommit::TakeInputMark(PeerId from, const MarkRecord& record) {
  // An op of an earlier view may have been cut, and used again.
  if (!parts_.replication->leading() || record.mark.hash != parts_.replication->view()) return;
  const bool executes = record.mark.flow == kInputMark;
  (executes ? given_ : kept_)[from] = {record.since, record.mark.place};
  if (executes) executing_ |= 1U << from;
}

int OutputCommit::PollMarks(bool running) {
  Replication& replication = *parts_.replication;
  // A new primary, or a new connection, has none of the earlier marks.
  if (running && std::exchange(listener_, replication.listener()) != replication.listener()) {
    parts_.flows->RepeatMarks();
    told_ = {};
  }
  PeerId from = 0;
  MarkRecord record{};
  bool output = false;
  for (int taken = 0; taken < kMarksPerRound && replication.NextMark(&from, &record); ++taken) {
    if (record.mark.flow == kInputMark || record.mark.flow == kKeptInputMark) {
      TakeInputMark(from, record);
      continue;
    }
    if (record.mark.flow == kRepairedMark) {
      TakeRepairedMark(from, record);
      continue;
    }
    output = true;
    const std::optional<OutputPlace> said = comparison_.Theirs(from, record.since, record.mark);
    if (said.has_value() && backlogs_[from].since() == record.since) backlogs_[from].Match(*said);
  }
  // Release sees what input has become safe.
  if (!output) return 0;
  may_release_ = true;
  const uint64_t kind = comparison_.TakeDifference();
  if (kind != 0 && habits_.Differed(kind, parts_.clock->Now())) last_predicted_ = held_.last();
  const uint32_t before = std::exchange(reported_differing_, comparison_.differing());
  if ((reported_differing_ & ~before) != 0 && replication.leading())
    parts_.events->Emit(PlaneEvent::Kind::kOutputWaits);
  return 1;
}

void OutputCommit::FillSnapshot(PlaneSnapshot* s) const {
  s->held_since = held_.since();
  // Before the first in-sync set, no commit releases an ACK.
  if (s->held_since == 0 && rule_.relied.empty() && !rule_.alone) s->held_since = acks_.since();
  s->held_waited = held_.waited();
  s->held_bytes = held_.bytes();
  s->held_dropped = held_.dropped() + acks_.dropped();
  std::ranges::copy(held_.waits(), s->held_waits.begin());
  s->held_rule = rule_.number;
  FillBacklog(s);
  const Nanoseconds now = parts_.clock->Now();
  const Nanoseconds held = now - held_.since();
  for (const Relied& one : rule_.relied) {
    const bool differs = CannotMatch(one, now) || comparison_.Differs(one.peer, one.since);
    if (differs && RepairGranted(one.peer) == 0) s->held_differing |= 1U << one.peer;
    if (!LacksOldest(one)) continue;
    const Nanoseconds since = behind_since_[one.peer];
    s->lag[one.peer] = std::max({s->lag[one.peer], since == 0 ? 0 : std::min(now - since, held),
                                 held - parts_.options->resync_after});
  }
}

}  // namespace falcon
