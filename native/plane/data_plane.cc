#include "plane/data_plane.h"

#include <algorithm>
#include <utility>

#include "os/check.h"

namespace falcon {
namespace {

// The longest sleeps, for what has no deadline of its own.
constexpr Nanoseconds kSleep = 10 * kMillisecond;
constexpr Nanoseconds kIdleSleep = 50 * kMillisecond;
// The longest deferrals of the log. Each commit wakes several threads on every member.
constexpr Nanoseconds kDefer = 40 * kMillisecond;
constexpr Nanoseconds kIdleDefer = 400 * kMillisecond;
constexpr Nanoseconds kProgressInterval = 100 * kMillisecond;

}  // namespace

DataPlane::DataPlane(const PlaneOptions& options, Clock* clock, Fabric* fabric, Wal* wal,
                     const RecoveredLog& recovered, VmRings* rings, WireSink* wire)
    : clock_(clock),
      fabric_(fabric),
      wal_(wal),
      release_interval_(options.release_interval),
      gate_(options.gate),
      replication_(options, clock, fabric, wal, recovered, &events_),
      port_(options, clock, &replication_, &gate_, rings, wire, &sessions_, &events_),
      stream_(options, clock, fabric, &replication_, &port_, &events_),
      sessions_(options, clock, fabric, &replication_, &port_, &events_, &stream_) {
  FALCON_CHECK(options.members >= 1 && options.members + options.spare_members <= kMaxMembers &&
               options.self < options.members);
  FALCON_CHECK(fabric->region(0).size() >= RegionBytes(options));
  replication_.SetWitness(rings == nullptr);
  replication_.BeforeCut([this](Op last) { port_.LogCut(last); });
}

// ---- roles

void DataPlane::StopLeading() {
  gate_.Close();
  port_.StopLeading();
  caught_up_told_ = false;
}

void DataPlane::Promise(View view) {
  if (replication_.Promise(view)) StopLeading();
}

void DataPlane::Lead(View view) {
  if (replication_.Lead(view)) StopLeading();
}

void DataPlane::Follow(View view, PeerId primary, Op agree_op, const LogPosition& base) {
  if (replication_.Follow(view, primary, agree_op, base)) StopLeading();
}

void DataPlane::Resign(View view) {
  if (view != replication_.view() || !(leading() || replication_.about_to_lead())) return;
  replication_.BecomeIdle();
  StopLeading();
}

void DataPlane::HoldInput(View view) {
  if (!LeadsIn(view)) return;
  port_.HoldInput(true);
  PlaneEvent& event = events_.Emit(PlaneEvent::Kind::kInputHeld);
  event.view = view;
  event.op = last_op();
}

void DataPlane::ReleaseInput(View view) {
  if (view == replication_.view()) port_.HoldInput(false);
}

void DataPlane::Surrender(View view) {
  if (!LeadsIn(view)) return;
  gate_.Surrender();
  events_.Emit(PlaneEvent::Kind::kSurrendered).view = view;
}

void DataPlane::Reclaim(View view) {
  if (LeadsIn(view) && gate_.surrendered()) gate_.Reclaim();
}

void DataPlane::OpenGate(View view) {
  if (LeadsIn(view)) gate_.Arm();
}

void DataPlane::ReleaseOutput(View view, OutputRule rule) {
  if (LeadsIn(view) && port_.commit() != nullptr) port_.commit()->SetRule(std::move(rule));
}

void DataPlane::SetGuest(GuestMode mode, Op boot_op) {
  port_.SetGuest(mode, boot_op);
  if (mode == GuestMode::kRunning) return;
  // The gate opens again when another guest has caught up.
  gate_.Shut();
  caught_up_told_ = false;
}

[[gnu::flatten]] bool DataPlane::Propose(EntryKind kind, std::span<const std::byte> payload) {
  if (!leading() || !replication_.AppendOwn(kind, payload)) return false;
  BeDue();
  return true;
}

// ---- one round

// A command that waited for the log to be at rest may have changed it, or made this replica lead.
int DataPlane::Rest() {
  const Replication::AtRest done = replication_.Rest();
  if (done == Replication::AtRest::kAnew) port_.LogBegunAnew(last_op());
  return done == Replication::AtRest::kNothing ? 0 : 1;
}

void DataPlane::PollLease(Nanoseconds now) {
  if (gate_.Beat(now, decider_at_))
    replication_.TellRound(gate_.round(), gate_.stretch(), gate_.WitnessRest(now));
  if (gate_.Level()) return;
  gate_.Acknowledged(replication_.AcknowledgedRound(1));
  if (const uint32_t stretch = gate_.stretch(); stretch > 1)
    gate_.Acknowledged(replication_.AcknowledgedRound(stretch), stretch);
}

void DataPlane::PollGate(Nanoseconds now) {
  if (!caught_up_told_ && port_.CaughtUp()) {
    caught_up_told_ = true;
    PlaneEvent& event = events_.Emit(PlaneEvent::Kind::kCaughtUp);
    event.view = replication_.view();
    event.at = now;
  }
  // By the time that the writes to the tap will go by.
  if (!gate_.armed() || gate_.open() || !gate_.Open(clock_->Now())) return;
  port_.TakeOver(now);
  stream_.Continue(now);
  PlaneEvent& event = events_.Emit(PlaneEvent::Kind::kGateOpened);
  event.view = replication_.view();
  event.at = now;
}

// The control plane sleeps under light load. It is needed when the lease ends, on either side, and
// when output is held for long.
Nanoseconds DataPlane::IdleEndsAt() const {
  if (!gate_.idle()) return INT64_MAX;
  if (!leading()) return replication_.GrantEndsAt(gate_.unstretched_lease());
  const Nanoseconds late = port_.commit() != nullptr ? port_.commit()->LateAt() : INT64_MAX;
  return std::min(late, gate_.lease_end());
}

int DataPlane::PollOutput(Nanoseconds now) {
  const int done = port_.PollEgress(now);
  if (const Nanoseconds due = IdleEndsAt(); now >= due) {
    gate_.SetIdle(0);
    events_.Emit(PlaneEvent::Kind::kOverdue).at = due;
  }
  return done;
}

// Without frames the log would stand still, and not expose a rollback of this host. So it gets an
// empty entry after traffic, unless the epochs show that the guest has flushed no disk.
void DataPlane::LogProgress(Nanoseconds now) {
  const uint64_t traffic = port_.unlogged_traffic();
  if (traffic <= progress_traffic_ || now - progress_at_ < kProgressInterval) return;
  if (!gate_.open() || stream_.ShowsNoFlushSince(progress_at_ + 1)) return;
  if (!Propose(EntryKind::kNoop, {})) return;
  progress_at_ = now;
  progress_traffic_ = traffic;
}

int DataPlane::PollOnce(Nanoseconds now) {
  if (events_.failed()) {
    port_.PollDirectInput();
    return stream_.PollStandby(now);
  }
  ++polls_;
  looks_ = 0;
  const bool quiet = fabric_->IsQuiet();
  int done = quiet ? 0 : fabric_->Poll();
  done += replication_.PollUrgent(now);
  if (!events_.full()) done += replication_.PollPeers(now);
  done += replication_.PollWal();
  done += Rest();
  if (replication_.FinishLead()) {
    gate_.Begin(now);
    port_.Lead(now);
    replication_.MarkWords();
  }
  if (replication_.role() == PlaneRole::kFollowing) done += replication_.LearnCommit();
  done += port_.PollIngress(now);
  // What peers wait for goes first: the entries, and a backup's acknowledgement.
  replication_.NoteTaken();
  if (leading()) {
    if (port_.commit() != nullptr) done += replication_.SendDeferred(port_.commit()->executing());
    done += replication_.FeedPeers(true);
    replication_.AdvanceCommit();
  } else {
    replication_.PostWords();
  }
  replication_.HandToWal();
  if (leading()) PollLease(now);
  // Delivery comes between an answer and the next request, so that a vm-sync gets its turn.
  done += stream_.PollSender(now);
  done += port_.PollDelivery(now);
  port_.PollDirectInput();
  done += stream_.PollStandby(now);
  done += PollOutput(now);
  stream_.RequestIfDue(now);
  LogProgress(now);
  // Only the log's progress exposes a rollback of the primary, so it must follow a flush soon.
  const bool lazy = gate_.idle() && stream_.ShowsNoFlushSince(now - kIdleDefer);
  const Nanoseconds defer = lazy ? kIdleDefer : kDefer;
  replication_.Defer(port_.MayDeferLog() ? defer : 0, now);
  if (leading() && port_.commit() != nullptr)
    done += replication_.SendDeferred(port_.commit()->AwaitedByAcks());
  if (leading()) done += replication_.FeedPeers(false);
  done += sessions_.Poll(now);
  sessions_.LetLeave();
  if (leading()) PollGate(now);
  port_.PollOutputs(now);
  port_.PollLan(now);
  replication_.SetEvictionFloor(port_.needed_op(), port_.paced_op());
  replication_.PostWords();
  if (quiet) done += fabric_->Poll();
  replication_.WakeWal(now);
  // On a full volume the writer may be waiting for a segment to reuse.
  if (now >= next_release_ || wal_->failed()) {
    next_release_ = now + release_interval_;
    replication_.ReleaseWal(std::min(port_.delivered_op(), kept_op_));
  }
  if (done > 0) ++busy_polls_;
  if (done >= kFullRound) BeDue();
  return done;
}

bool DataPlane::ArmWake() {
  replication_.FlushWal();  // who sleeps does not come back for it
  fabric_->ArmWake();
  wal_->ArmWake();
  return !events_.failed() && port_.ArmWake();
}

void DataPlane::DisarmWake() {
  fabric_->DisarmWake();
  wal_->DisarmWake();
  port_.DisarmWake();
}

Nanoseconds DataPlane::NextDeadline(Nanoseconds now) const {
  Nanoseconds next = std::min(now + (gate_.idle() ? kIdleSleep : kSleep), port_.NextDeadline(now));
  next = std::min({next, sessions_.NextDeadline(now), stream_.NextDeadline(now),
                   replication_.NextDeadline(now), events_.failed() ? next : IdleEndsAt()});
  if (leading() && !gate_.surrendered()) next = std::min(next, gate_.next_heartbeat());
  // The guest tells nobody when its ring has run empty: looked after while somebody waits for it.
  if (leading() && !caught_up_told_ && port_.running())
    next = std::min(next, now + kMillisecond / 2);
  return std::max(next, now);
}

void DataPlane::FillSnapshot(PlaneSnapshot* s) const {
  *s = {};
  replication_.FillSnapshot(s);
  port_.FillSnapshot(s);
  stream_.FillSnapshot(s);
  s->repairs = sessions_.repairs().totals();
  s->lease_end = gate_.lease_end();
  s->gate_open = gate_.open();
  s->gate_armed = gate_.armed();
  s->fabric = fabric_->counters();
  s->polls = polls_;
  s->busy_polls = busy_polls_;
}

}  // namespace falcon
