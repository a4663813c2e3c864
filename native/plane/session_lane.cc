#include "plane/session_lane.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "os/back_off.h"
#include "os/bytes.h"
#include "os/check.h"

namespace falcon {

PlaneEvent& SessionLane::Emit(PlaneEvent::Kind kind, SessionId session) {
  PlaneEvent& event = events_->Emit(kind);
  event.op = session;
  return event;
}

void SessionLane::Failed(SessionId session, const std::string& why) {
  Emit(PlaneEvent::Kind::kTransferFailed, session).bytes = PlaneEvents::BytesOf(why);
}

void SessionLane::Failed(SessionId session, const Status& why) {
  Failed(session, std::string(why.code()) + " " + why.detail());
}

bool SessionLane::Has(SessionId session) const {
  return (transfer_ != nullptr && transfer_->options().session == session) ||
         (waiting_.has_value() && waiting_->session == session);
}

void SessionLane::Rest(SessionId session) {
  rested_ = session;
  port_->Rest();
}

void SessionLane::EndRest(SessionId session) {
  if (rested_ != session) return;
  rested_ = 0;
  // A guest that was outrun rests no more, and delivery may stand at the vm-sync by now.
  if (port_->resting()) port_->GoOn();
}

// A guest that is kept misses what the log has no room to keep for it.
void SessionLane::LookAtWhatRests() {
  if (rested_ == 0 || !port_->resting() || !replication_->IsFullBehind(port_->needed_op())) return;
  port_->Outrun();
  Emit(PlaneEvent::Kind::kTransferOutrun, rested_);
}

void SessionLane::Open(TransferOptions options) {
  CloseAny();
  if (rested_ == options.session) port_->Rest();
  options.digest_threads = digest_threads_;
  options.reserve_inbox = reserve_inbox_;
  options.video_bytes = video_bytes_;
  LetLeave();
  if (leaving_ != nullptr || !backlog_->empty()) {
    waiting_ = std::move(options);
    return;
  }
  Begin(std::move(options));
}

void SessionLane::Begin(TransferOptions options) {
  // The session before, if it still has them, is put away before this one is prepared.
  if (parts_ == nullptr) parts_ = std::make_shared<StandingParts>();
  options.parts = parts_;
  if (options.verify) {
    auto verify = MakeVerifySession(std::move(options), fabric_, aside_.get());
    verify_ = verify.get();
    transfer_ = std::move(verify);
  } else if (options.source) {
    auto source = MakeTransferSource(std::move(options), fabric_, aside_.get());
    source_ = source.get();
    transfer_ = std::move(source);
  } else {
    const TransferBase* base = options.based ? bases_->Since(options.peer) : nullptr;
    auto target = MakeTransferTarget(std::move(options), fabric_, aside_.get(), base);
    target_ = target.get();
    transfer_ = std::move(target);
  }
  // It is destroyed aside, too, so it is there for as long as this takes.
  prepared_ = aside_->Do([this, made = transfer_.get()] { prepare_status_ = made->Prepare(); });
  opening_ = true;
}

// What was prepared aside is opened to the peer.
void SessionLane::OpenPrepared() {
  opening_ = false;
  const SessionId session = transfer_->options().session;
  std::string inbox, ram;
  Status status = prepare_status_;
  if (status.ok()) status = transfer_->Open(&inbox, &ram);
  if (!status.ok()) return Failed(session, status);
  const bool beside = target_ != nullptr && target_->beside() && port_->resting();
  if (!beside) EndRest(session);
  PlaneEvent& event = Emit(PlaneEvent::Kind::kTransferOpened, session);
  event.numbers[0] = beside ? 1 : 0;
  event.bytes = {static_cast<std::byte>(inbox.size() & 0xFF),
                 static_cast<std::byte>(inbox.size() >> 8)};
  Append(&event.bytes, PlaneEvents::BytesOf(inbox));
  Append(&event.bytes, PlaneEvents::BytesOf(ram));
}

void SessionLane::Attach(SessionId session, std::string_view inbox, std::string_view ram) {
  if (!InSession(session) || source_ == nullptr) return;
  if (Status s = source_->Attach(inbox, ram); !s.ok()) Failed(session, s);
}

void SessionLane::LimitDisks(SessionId session, std::span<const std::byte> changes) {
  if (InSession(session) && source_ != nullptr) source_->LimitDisks(changes);
}

void SessionLane::Changed(const PageSet& pages) {
  if (transfer_ == nullptr || opening_) return;
  if (pages.pages() != transfer_->options().pages())
    return MissedChanges({"PAGE_SET", "the guest has another size"});
  if (source_ != nullptr) source_->Changed(pages);
  if (pending_.pages() == pages.pages()) pending_.Unite(pages);
  if (verify_ != nullptr) verify_->Changed(pages);
}

void SessionLane::MissedChanges(const Status& why) {
  if (waiting_.has_value() && waiting_->source) Failed(waiting_->session, why);
  if (source_ != nullptr || verify_ != nullptr) Failed(transfer_->options().session, why);
}

void SessionLane::Round(SessionId session, uint32_t round, RoundPages pages, bool final) {
  if (backlog_->Defers([=, this] { Round(session, round, pages, final); })) return;
  if (!InSession(session) || source_ == nullptr) return;
  TakePending();
  pending_ = PageSet(final ? 0 : source_->options().pages());
  source_->Round(round, pages, final, bases_);
}

// Empties `pending_`, and returns how many pages it had.
size_t SessionLane::TakePending() {
  const size_t pages = pending_.Count();
  const bool small = pending_.parts() <= kStepParts;
  aside_->Do([freed = std::exchange(pending_, PageSet())] {}, small);
  return pages;
}

void SessionLane::Sync(SessionId session) {
  if (!InSession(session) || !transfer_->options().source) return;
  const VmSyncPayload payload{session, self_, transfer_->options().peer, {}};
  if (!replication_->leading() ||
      !replication_->AppendOwn(EntryKind::kVmSync, std::as_bytes(std::span(&payload, 1))))
    Failed(session, "LEADERSHIP_LOST the vm-sync was not proposed");
}

// If the vm-sync is of the session that runs here, nothing behind it is delivered.
bool SessionLane::StandsBehind(Op op, std::span<const std::byte> payload) {
  VmSyncPayload sync{};
  if (payload.size() != sizeof sync) return false;
  std::memcpy(&sync, payload.data(), sizeof sync);
  if (!InSession(sync.session)) return false;
  Emit(PlaneEvent::Kind::kTransferHeld, sync.session).numbers[0] = op;
  holds_ = true;
  return true;
}

void SessionLane::Capture(SessionId session, SessionCheckpoint::Order order) {
  if (backlog_->Defers([=, this] { Capture(session, order); })) return;
  if (!InSession(session) || source_ == nullptr || !holds_ || checkpoint_ != nullptr) return;
  // The guest may have been lost, and delivery with it.
  if (port_->held_op() == 0) return Failed(session, "GUEST_WRONG_STATE the guest has gone");
  checkpoint_ = std::make_unique<SessionCheckpoint>(stream_, source_, order);
}

int SessionLane::PollCheckpoint() {
  if (checkpoint_ == nullptr || captured_) return 0;
  if (checkpoint_->taken() && !checkpoint_->order().paused) holds_ = false;
  if (!checkpoint_->may_copy() && !checkpoint_->done()) return 0;
  repairs_->CollectEpochs();
  if (checkpoint_->may_copy()) {
    checkpoint_->Copy();
    return 1;
  }
  const SessionId session = source_->options().session;
  if (!checkpoint_->status().ok()) {
    Failed(session, checkpoint_->status());
    checkpoint_.reset();
    return 1;
  }
  captured_ = true;
  checkpoint_->Finish();
  TakePending();
  source_->Round(checkpoint_->order().round, RoundPages::kPending, true, bases_);
  if (!checkpoint_->order().passive) repairs_->Synced(source_->options(), checkpoint_->op());
  Emit(PlaneEvent::Kind::kTransferCaptured, session).numbers = {
      static_cast<uint64_t>(checkpoint_->pause()),
      port_->commit() == nullptr ? 0 : port_->commit()->captured(),
      checkpoint_->device_bytes() + checkpoint_->port_state().size()};
  return 1;
}

void SessionLane::Send(SessionId session, const std::string& path) {
  if (!InSession(session) || source_ == nullptr) return;
  Status status;
  if (source_->options().disks_only()) {
    status = source_->Send(replication_->commit_op(), 0, path, {});
  } else if (captured_ && checkpoint_ != nullptr) {
    status =
        source_->Send(checkpoint_->op(), checkpoint_->boot_op(), path, checkpoint_->port_state());
    checkpoint_.reset();
  }
  if (!status.ok()) Failed(session, status);
}

// A verification begins with a look at a guest that runs.
void SessionLane::Look(SessionId session) {
  if (backlog_->Defers([=, this] { Look(session); })) return;
  if (!InSession(session) || verify_ == nullptr) return;
  verify_->Look();
}

// A verification: the guest stands still, and the state of its devices is in the file.
void SessionLane::Take(SessionId session, const std::string& path) {
  if (backlog_->Defers([=, this] { Take(session, path); })) return;
  if (!InSession(session) || verify_ == nullptr || port_->held_op() == 0) return;
  if (Status s = verify_->Take(port_->held_op(), path, port_->CaptureFacts(clock_->Now())); !s.ok())
    Failed(session, s);
}

void SessionLane::Release(SessionId session) {
  if (!InSession(session)) return;
  if (verify_ != nullptr) verify_->GoesOn(clock_->Now() - port_->held_since());
  // A checkpoint that is taken after this would not be at the vm-sync.
  if (checkpoint_ != nullptr && !checkpoint_->taken()) checkpoint_.reset();
  if (std::exchange(holds_, false)) port_->GoOn();
}

void SessionLane::Rings(SessionId session) {
  if (InSession(session)) port_->RestartRings();
}

void SessionLane::Apply(SessionId session) {
  if (!InSession(session) || target_ == nullptr) return;
  EndRest(session);
  applying_ = true;
}

// Delivery has to come to the vm-sync first: its entries are those of a guest that is gone.
void SessionLane::GoOnApplying() {
  if (!applying_) return;
  if (!target_->options().disks_only() && port_->held_op() != target_->op()) return;
  bool done = false;
  const Status status = target_->Apply(clock_->Now(), &done);
  if (const Status error = target_->retried_error(); !error.ok())
    events_->Emit(PlaneEvent::Kind::kStorageError).bytes = PlaneEvents::TextOf(error);
  applying_ = status.ok() && !done;
  if (!status.ok()) return Failed(target_->options().session, status);
  if (!done) return;
  Emit(PlaneEvent::Kind::kTransferApplied, target_->options().session);
}

void SessionLane::Install(SessionId session, bool passive) {
  if (!InSession(session) || target_ == nullptr) return;
  if (port_->held_op() == 0 || port_->held_op() != target_->op())
    return Failed(session, "SYNC_PEER the state is not of this vm-sync");
  stream_->Forget();
  repairs_->Forget();
  const Status status =
      passive ? stream_->StandBy(target_->options(), target_->plane_state(), target_->boot_op())
              : port_->InstallState(target_->plane_state(), target_->boot_op(), clock_->Now());
  if (!status.ok()) return Failed(session, status);
  // The guest is a copy of the source's, and of nobody else's, since now.
  bases_->ForgetAll();
  bases_->Begin(transfer_->options().peer, transfer_->options().pages(), target_->resident());
  if (!passive) repairs_->Synced(target_->options(), target_->op());
  Emit(PlaneEvent::Kind::kTransferInstalled, session);
}

void SessionLane::CloseAny() {
  waiting_.reset();
  if (transfer_ != nullptr) Close(transfer_->options().session);
}

void SessionLane::Close(SessionId session) {
  EndRest(session);
  if (waiting_.has_value() && waiting_->session == session) waiting_.reset();
  if (transfer_ == nullptr || transfer_->options().session != session) return;
  const PeerId peer = transfer_->options().peer;
  if (checkpoint_ != nullptr && checkpoint_->taken() && !checkpoint_->order().paused)
    holds_ = false;
  checkpoint_.reset();
  captured_ = false;
  // Delivery may stand for another lane's session.
  const bool resumes = std::exchange(holds_, false) || !transfer_->options().source;
  transfer_->End();
  leaving_ = std::move(transfer_);
  leaving_generation_ = replication_->peer(peer).generation;
  leaving_ticket_ = fabric_->Posted(peer);
  closed_at_ = clock_->Now();
  LetLeave();
  source_ = nullptr;
  target_ = nullptr;
  verify_ = nullptr;
  if (resumes) port_->GoOn();
  arrived_ = false;
  applying_ = false;
  opening_ = false;
}

// The buffers of a session that is over, until nothing is sent from them any more.
void SessionLane::LetLeave() {
  if (leaving_ == nullptr) return;
  const PeerLink& peer = replication_->peer(leaving_->options().peer);
  if (peer.up && peer.generation == leaving_generation_ &&
      !replication_->HasLeft(peer.id, leaving_ticket_))
    return;
  aside_->Destroy(std::move(leaving_));
}

void SessionLane::End() {
  waiting_.reset();
  checkpoint_.reset();
  for (std::unique_ptr<TransferSession>* session : {&transfer_, &leaving_}) {
    if (*session == nullptr) continue;
    // Nothing is sent from its buffers any more.
    fabric_->Disconnect((*session)->options().peer);
    (*session)->End();
    aside_->Destroy(std::move(*session));
  }
  source_ = nullptr;
  target_ = nullptr;
  verify_ = nullptr;
  opening_ = false;
  DropParts();
  aside_.reset();
}

// To unmap memory takes as long as it is large.
void SessionLane::DropParts() {
  if (parts_ != nullptr) aside_->Do([parts = std::exchange(parts_, nullptr)] {});
}

// A simulation has no threads, and no host to ask.
bool SessionLane::Hurries(Nanoseconds now) {
  const bool wanted = transfer_->options().urgent || target_ != nullptr;
  return wanted && digest_threads_ != 0 && pace_.MayHurry(*port_, target_ == nullptr, now);
}

// While both guests run: steps that take some time together, and when the next are due.
int SessionLane::PatientSteps() {
  const Nanoseconds began = clock_->Now();
  const bool hurries = Hurries(began);
  transfer_->Hurry(hurries);
  Nanoseconds ended = began;
  int done = 0;
  for (bool more = true; more;) {
    const int step = transfer_->Poll(ended, &transfer_news_);
    done += step;
    const Nanoseconds now = clock_->Now();
    // A simulated clock stands still.
    more = step > 0 && now > ended && now - began < kStepLeast && transfer_->patient();
    ended = now;
  }
  transfer_rests_ = done > 0 && !hurries;
  const Nanoseconds rest = std::min(kRests * (ended - began), kRestMost);
  // A long wait, as for the digests of all memory, does not repay frequent looks.
  if (done > 0) transfer_worked_at_ = ended;
  const bool soon = hurries && ended - transfer_worked_at_ < kPatientLook;
  transfer_due_ = ended + (transfer_rests_ ? rest : soon ? kUrgentLook : kPatientLook);
  return done;
}

int SessionLane::Poll(Nanoseconds now) {
  LookAtWhatRests();
  if (waiting_.has_value()) {
    LetLeave();
    if (leaving_ == nullptr && backlog_->empty()) Begin(*std::exchange(waiting_, std::nullopt));
  }
  if (transfer_ == nullptr) {
    if (leaving_ == nullptr && now - closed_at_ > kStanding) DropParts();
    return 0;
  }
  if (opening_) {
    if (!prepared_.done()) return 0;
    OpenPrepared();
    return 1;
  }
  TellArrival();
  GoOnApplying();
  const int captured = PollCheckpoint();
  // This thread may be a realtime one, and a guest's the ordinary one beside it that gets what is
  // left.
  const bool patient = transfer_->patient();
  if (patient && transfer_rests_ && now < transfer_due_) return captured;
  transfer_news_.clear();
  const SessionId session = transfer_->options().session;
  const PeerId peer = transfer_->options().peer;
  const int done = patient ? PatientSteps() : transfer_->Poll(now, &transfer_news_);
  if (done > 0) fabric_->Ring(peer);
  for (const TransferNews& news : transfer_news_) {
    switch (news.kind) {
      case TransferNews::Kind::kRound: {
        PlaneEvent& event = Emit(PlaneEvent::Kind::kTransferRound, session);
        event.numbers = news.numbers;
        event.pending_pages = TakePending() + stream_->History().unreported_pages();
        break;
      }
      case TransferNews::Kind::kCopied:
        if (checkpoint_ != nullptr) checkpoint_->Copied(now);
        break;
      case TransferNews::Kind::kSent:
        Emit(PlaneEvent::Kind::kTransferSent, session);
        break;
      case TransferNews::Kind::kProgress:
        Emit(PlaneEvent::Kind::kTransferProgress, session).numbers = news.numbers;
        break;
      case TransferNews::Kind::kArrived:
        arrived_ = true;
        break;
      case TransferNews::Kind::kTaken:
        Emit(PlaneEvent::Kind::kTransferTaken, session);
        break;
      case TransferNews::Kind::kVerified: {
        const auto report = verify_->report();
        Emit(PlaneEvent::Kind::kTransferVerified, session)
            .bytes.assign(report.begin(), report.end());
        break;
      }
      case TransferNews::Kind::kFailed:
        Failed(session, news.why);
        break;
    }
  }
  TellArrival();
  return done + captured;
}

// The state may be here before the log is.
void SessionLane::TellArrival() {
  if (!arrived_ || target_ == nullptr) return;
  const bool known = port_->resting() ? replication_->commit_op() >= target_->op()
                                      : port_->held_op() == target_->op();
  if (!known && !target_->options().disks_only()) return;
  arrived_ = false;
  Emit(PlaneEvent::Kind::kTransferArrived, target_->options().session).numbers = {
      target_->op(), target_->boot_op(), target_->IsAtomic() ? 1U : 0U};
}

Nanoseconds SessionLane::NextDeadline(Nanoseconds now) const {
  if (opening_) return now + kPatientLook;
  if (waiting_.has_value()) return now + kUrgentLook;
  if (applying_) return now + (target_->stalled() ? BackOff::kFirstDelay : kUrgentLook);
  if (transfer_ == nullptr || !transfer_->busy()) return now + kSecond;
  // What is due was looked at just before this; a plane that has failed does not look.
  const Nanoseconds look = transfer_due_ > now ? transfer_due_ : now + kPatientLook;
  return transfer_->patient() ? look : now + kUrgentLook;
}

}  // namespace falcon
