// One lane of sessions (sessions.h): it runs one state transfer or verification after the other
// (transfer.h, verify.h).
//
// Commands name the session that they are for; one that is over takes none. What fails comes back
// as kTransferFailed.
#pragma once

#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "fabric/fabric.h"
#include "os/aside.h"
#include "os/clock.h"
#include "plane/plane_events.h"
#include "plane/port/guest_port.h"
#include "plane/repair/repairs.h"
#include "plane/replication/replication.h"
#include "plane/session_checkpoint.h"
#include "plane/session_pace.h"
#include "plane/step_queue.h"
#include "plane/stream/stream.h"
#include "plane/transfer/transfer.h"
#include "plane/transfer/verify.h"

namespace falcon {

class SessionLane {
 public:
  // All arguments outlive the sessions.
  SessionLane(const PlaneOptions& options, Clock* clock, Fabric* fabric, Replication* replication,
              GuestPort* port, PlaneEvents* events, TransferBases* bases, StepQueue* backlog,
              Stream* stream, Repairs* repairs)
      : self_(options.self),
        digest_threads_(options.digest_threads),
        reserve_inbox_(options.reserve_inbox),
        video_bytes_(options.video_bytes),
        clock_(clock),
        fabric_(fabric),
        replication_(replication),
        port_(port),
        events_(events),
        bases_(bases),
        backlog_(backlog),
        stream_(stream),
        repairs_(repairs),
        aside_(std::make_unique<Aside>(options.digest_threads != 0)) {}
  ~SessionLane() { End(); }
  SessionLane(const SessionLane&) = delete;
  SessionLane& operator=(const SessionLane&) = delete;

  [[nodiscard]] bool Has(SessionId session) const;
  [[nodiscard]] bool Spares(PeerId peer) const {
    return source_ != nullptr && source_->options().peer == peer && source_->options().must_stage;
  }

  // The guest here is about to stand still for this session, and may go on as what it is.
  void Rest(SessionId session);
  void Open(TransferOptions options);
  void Attach(SessionId session, std::string_view inbox, std::string_view ram);
  // Source, before the first round: as TransferOptions::disk_changes.
  void LimitDisks(SessionId session, std::span<const std::byte> changes);
  // The guest has written these pages.
  void Changed(const PageSet& pages);
  // It has written unknown ones: a session that relies on the dirty log fails.
  void MissedChanges(const Status& why);
  void Failed(SessionId session, const Status& why);
  void Round(SessionId session, uint32_t round, RoundPages pages, bool final);
  void Sync(SessionId session);
  // After kTransferHeld: takes the checkpoint, and begins the last round. Answered by
  // kTransferCaptured.
  void Capture(SessionId session, SessionCheckpoint::Order order);
  // Then. `path`: the session's file, to which the control plane may have added.
  void Send(SessionId session, const std::string& path);
  void Look(SessionId session);
  void Take(SessionId session, const std::string& path);
  void Release(SessionId session);
  void Rings(SessionId session);
  // Target: the guest that was here is none any more, and what has arrived takes its place.
  void Apply(SessionId session);
  // `passive`: it joins the checkpoint stream.
  void Install(SessionId session, bool passive = false);
  void Close(SessionId session);
  void CloseAny();
  void DropParts();
  // The last that is asked of it: no session is there any more, nor what it held of the fabric,
  // which may then go. Waits for what is done aside. Idempotent.
  void End();

  int Poll(Nanoseconds now);
  // The buffers of a session that is over, until nothing is sent from them any more.
  void LetLeave();
  // A session always has something to do.
  [[nodiscard]] bool active() const { return transfer_ != nullptr || waiting_.has_value(); }
  [[nodiscard]] Nanoseconds NextDeadline(Nanoseconds now) const;

  bool StandsBehind(Op op, std::span<const std::byte> payload);

 private:
  // How often a session is looked at that waits for what rings no doorbell (digests, work aside):
  // while a guest stands still, and while it runs, since each look interrupts it.
  static constexpr Nanoseconds kUrgentLook = 100 * kMicrosecond;
  static constexpr Nanoseconds kPatientLook = 500 * kMicrosecond;
  // So long after a session the next finds what it has left. The guest's memory is mapped, and
  // with verbs locked, for as long.
  static constexpr Nanoseconds kStanding = 10 * kSecond;
  // How many times as long as a step took a patient session rests: a quarter of the time is its
  // own. A step that was kept from running seems long: no rest is, since a guest may stand still by
  // then.
  static constexpr int kRests = 3;
  static constexpr Nanoseconds kRestMost = kMillisecond;
  // A wake-up takes 30 to 50 us: steps are joined until they are worth one.
  static constexpr Nanoseconds kStepLeast = 100 * kMicrosecond;

  void Begin(TransferOptions options);
  size_t TakePending();
  int PollCheckpoint();
  int PatientSteps();
  [[nodiscard]] bool Hurries(Nanoseconds now);
  void TellArrival();
  void GoOnApplying();
  void LookAtWhatRests();
  void EndRest(SessionId session);
  void OpenPrepared();
  PlaneEvent& Emit(PlaneEvent::Kind kind, SessionId session);
  void Failed(SessionId session, const std::string& why);
  [[nodiscard]] bool InSession(SessionId session) const {
    return transfer_ != nullptr && !opening_ && transfer_->options().session == session;
  }

  PeerId self_;
  int digest_threads_;
  bool reserve_inbox_;
  size_t video_bytes_;
  // What the last session has left for the next, for a while.
  std::shared_ptr<StandingParts> parts_;
  Nanoseconds closed_at_ = 0;
  Clock* clock_;
  Fabric* fabric_;
  Replication* replication_;
  GuestPort* port_;
  PlaneEvents* events_;
  TransferBases* bases_;
  StepQueue* backlog_;  // a step that relies on the reported changes must wait for it
  Stream* stream_;
  Repairs* repairs_;

  std::unique_ptr<TransferSession> transfer_;
  TransferSource* source_ = nullptr;  // transfer_, as what it is
  TransferTarget* target_ = nullptr;
  VerifySession* verify_ = nullptr;
  std::unique_ptr<SessionCheckpoint> checkpoint_;  // from Capture until Send
  std::unique_ptr<TransferSession> leaving_;
  std::optional<TransferOptions>
      waiting_;  // a session that begins once that has left, and no backlog is left
  uint64_t leaving_generation_ = 0;
  uint64_t leaving_ticket_ = 0;
  PageSet pending_;       // source: collected during the round that runs, by other lanes
  bool holds_ = false;    // delivery stands behind this session's vm-sync
  bool arrived_ = false;  // target: the whole state, which may be ahead of the log
  std::vector<TransferNews> transfer_news_;
  // A patient session is looked at then; before, when something wakes this thread, unless it rests.
  Nanoseconds transfer_due_ = 0;
  Nanoseconds transfer_worked_at_ = 0;
  bool transfer_rests_ = false;
  SessionPace pace_;
  bool opening_ = false;  // transfer_: is being prepared
  bool applying_ = false;
  bool captured_ = false;  // checkpoint_: has been reported
  SessionId rested_ = 0;   // whose guest rests, or did; 0: nobody's
  AsideTicket prepared_;
  Status prepare_status_;
  std::unique_ptr<Aside> aside_;
};

}  // namespace falcon
