// Output commit on the data plane, with `output.release: compared` or `synchronised`.
//
// A frame of the primary's guest leaves when every backup of the rule covers it: that backup's
// guest has produced the same bytes, or it holds a checkpoint that was taken after the frame.
// src/backups/commit.ts makes the rule. A backup uses this only to send its marks.
//
// Guests get input before it is committed. So a frame that no checkpoint covers also waits until
// the input before it is safe: committed, or held by every backup of the rule. A passive one holds
// its epoch and what it keeps for the replay, and an active one what its guest has been given.
#pragma once

#include <array>
#include <functional>
#include <vector>

#include "plane/gate.h"
#include "plane/output/comparison.h"
#include "plane/output/habits.h"
#include "plane/output/output_backlog.h"
#include "plane/output/output_order.h"
#include "plane/output/slow_responses.h"
#include "plane/plane_events.h"
#include "plane/plane_types.h"
#include "plane/replication/replication.h"

namespace falcon {

class OutputCommit {
 public:
  // All of it outlives the OutputCommit.
  struct Parts {
    const PlaneOptions* options;
    Clock* clock;
    Replication* replication;
    const Gate* gate;
    FlowTable* flows;
    PlaneEvents* events;
    std::function<void(Frame)> transmit;
  };
  explicit OutputCommit(Parts parts);

  // ---- the rule
  void SetRule(OutputRule rule);
  // The peer that joined the stream at `since` holds an epoch that covers output up to there, and
  // has the log up to `input`.
  void Streamed(PeerId peer, Op since, uint64_t covered, Op input);
  // A state is captured behind the vm-sync `op`. It covers all output so far; later output waits.
  void Captured(Op op);
  [[nodiscard]] uint64_t captured() const { return captured_; }
  [[nodiscard]] bool ReliesOn(PeerId peer) const { return Find(peer) != nullptr; }
  // Output waits for backups, and not for this one.
  [[nodiscard]] bool IsSpare(PeerId peer) const { return !rule_.relied.empty() && !ReliesOn(peer); }
  [[nodiscard]] bool HoldsAllReleased(PeerId peer) const;
  // Some output waits for the log, or soon will.
  [[nodiscard]] bool NeedsCommits() const;
  // As bits: the backups whose guests execute the input, and so need it at once.
  [[nodiscard]] uint32_t executing() const { return executing_; }
  // As bits: the backups that need the input now, because an ACK waits until they hold it.
  [[nodiscard]] uint32_t AwaitedByAcks() const;

  // ---- repairs of active backups (plane/repair/repairs.h)
  // The `since` of the peer's guest, if the rule grants its repair; otherwise 0.
  [[nodiscard]] Op RepairGranted(PeerId peer) const;
  // Its guest's output differs, will differ, or is overdue.
  [[nodiscard]] bool NeedsRepair(PeerId peer, Nanoseconds now) const;
  // When output that is held now will be overdue; INT64_MAX: none is held.
  [[nodiscard]] Nanoseconds OverdueAt() const {
    return held_.since() == 0 ? INT64_MAX : held_.since() + parts_.options->repair_after;
  }
  // The first checkpoint of a repair is taken. The peer's marks count no more.
  void RepairReplaces(PeerId peer, Op since);
  // As Streamed.
  void RepairCovers(PeerId peer, uint64_t covered, Op input);
  // The peer's marks count again once it has reported that it continues from this epoch.
  void RepairEnds(PeerId peer, uint64_t repair, uint64_t epoch, uint64_t compared_frames);
  // That guest is not repaired again. The control plane learns why output waits for it.
  void RepairFailed(PeerId peer, Op since);
  // The last frame after which a difference was expected.
  [[nodiscard]] uint64_t last_predicted() const { return last_predicted_; }
  [[nodiscard]] uint64_t RepairedUntil(PeerId peer) const { return repairs_[peer].held.covered; }
  // As Habits::Expire.
  void CompareAgain() { habits_.Expire(parts_.clock->Now()); }
  [[nodiscard]] uint64_t compared_frames() const { return comparison_.frames_made(); }
  // On the backup: its guest continues from this epoch; 0: from its own state.
  void TellRepaired(uint64_t repair, uint64_t epoch);

  // ---- this replica's guest
  // Its state dates from this entry on.
  void GuestBegins(Op since);
  [[nodiscard]] Op since() const { return since_; }
  // What is held never leaves.
  void GuestEnds();
  void Lead() {
    leads_ = true;
    comparison_.Lead();
  }
  void StopLeading();
  [[nodiscard]] ReleaseMode ModeOf(uint16_t port) const;
  // `input`: the last frame of the log that the guest has been given. False: the gate has dropped
  // it.
  [[nodiscard]] bool Take(Frame frame, Op input);
  // The same for a frame that tells only of input, such as an acknowledgement.
  [[nodiscard]] bool TakeAck(Frame frame, Op input);
  // Whether the frame is a reset that would overtake held output of its connection.
  [[nodiscard]] bool IsEarlyReset(Frame frame);
  // False on a primary whose backups are all passive.
  [[nodiscard]] bool WantsMarks() const;
  void Marked(const OutputMark& mark, uint32_t slot, uint16_t port);
  // A backup's running guest has been given the log up to `delivered`. The mark for a single entry
  // waits a moment for the guest's response, so that the primary wakes once for both.
  void TellInput(Op delivered, bool responded, Nanoseconds now);
  // When a waiting input mark is sent without a response; INT64_MAX: none waits.
  [[nodiscard]] Nanoseconds input_mark_due() const { return input_mark_due_; }
  // A passive guest that joined the stream at `since` will replay the log up to here.
  void TellKeptInput(Op since, Op kept) { SendInputMark(kKeptInputMark, {since, kept}); }
  // The guest gets input that no log has. What it acknowledges is then safe only in a checkpoint,
  // even if later input is logged again: a backup may still lack the earlier.
  void RequireCheckpoints() { checkpoints_only_ = !parts_.options->trusts_input; }
  [[nodiscard]] bool requires_checkpoints() const { return checkpoints_only_; }
  // A client may have reset a connection, whose output then need not wait.
  void InputDelivered() { may_release_ = true; }
  // The number of the last frame that was taken.
  [[nodiscard]] uint64_t last() const { return held_.last(); }
  // When the oldest frame will have been held for long; INT64_MAX: none is held.
  [[nodiscard]] Nanoseconds LateAt() const {
    return held_.since() == 0 ? INT64_MAX : held_.since() + parts_.options->stream_late;
  }
  [[nodiscard]] bool RespondsSlowly() const { return slow_responses_.recent(); }
  // The guest has to wait.
  [[nodiscard]] bool full() const { return held_.IsFull(); }
  // It soon will, unless a checkpoint covers what is held.
  [[nodiscard]] bool filling() const { return held_.bytes() >= parts_.options->held_bytes / 4; }

  // Each returns how much was done.
  int PollMarks(bool running);
  int Release(Nanoseconds now);
  void FillSnapshot(PlaneSnapshot* snapshot) const;

 private:
  [[nodiscard]] const Relied* Find(PeerId peer) const;
  [[nodiscard]] uint64_t CoveredBy(const Relied& one) const;
  [[nodiscard]] bool Executes(const Relied& one) const;
  [[nodiscard]] Op InputHeldBy(const Relied& one) const;
  void TakeInputMark(PeerId from, const MarkRecord& record);
  // Input up to here survives the primary.
  [[nodiscard]] Op SafeInput() const;
  [[nodiscard]] bool IsCovered(const HeldOutput::Waiting& one) const;
  [[nodiscard]] bool MayTransmit() const;
  // The only ways out.
  void Transmit(const HeldOutput::Waiting& one);
  int ReleaseAcks(Nanoseconds now);
  // Output stops waiting for this backup.
  void BeginBacklog(const Relied& one);
  void NoteBacklog(const HeldOutput::Waiting& one);
  void FillBacklog(PlaneSnapshot* snapshot) const;
  [[nodiscard]] bool Lacks(const Relied& backup, const HeldOutput::Waiting& one) const;
  // No guest will produce some of the output that waits for this backup.
  [[nodiscard]] bool CannotMatch(const Relied& backup, Nanoseconds now) const;
  [[nodiscard]] bool LacksOldest(const Relied& backup) const;
  void TakeRepairedMark(PeerId from, const MarkRecord& record);
  void NoteBehind(Nanoseconds now);
  // Where marks tell of this frame.
  [[nodiscard]] OutputPlace PlaceOf(Frame frame);
  // No other guest will produce the next frame, so it needs a checkpoint soon.
  void ExpectDifference();
  // Tells the engine, once for each rule.
  void ReportWait();

  struct Acknowledged {
    Op since = 0;
    uint64_t covered = 0;
    Op input = 0;
  };
  struct Repair {
    Acknowledged held;
    uint64_t id = 0, epoch = 0, compared_frames = 0;  // as RepairEnds
    Op failed_since = 0;
  };
  struct Given {
    Op since = 0;
    Op input = 0;
    bool operator==(const Given&) const = default;
  };
  void SendInputMark(uint64_t kind, Given given);

  Parts parts_;
  HeldOutput held_;
  HeldOutput acks_;
  OutputOrder order_{&held_};
  Comparison comparison_;
  Habits habits_;
  SlowResponses slow_responses_;
  OutputRule rule_;
  std::array<Acknowledged, kMaxMembers> streamed_{};
  std::array<Given, kMaxMembers> given_{};  // to active guests
  std::array<Given, kMaxMembers> kept_{};   // by passive ones
  std::array<Repair, kMaxMembers> repairs_{};
  uint32_t executing_ = 0;
  Given told_;  // to `listener_`, of the guest here
  Nanoseconds input_mark_due_ = INT64_MAX;
  std::array<OutputBacklog, kMaxMembers> backlogs_;
  // Since when each has lacked the oldest held frame although f others cover it; 0: it does not.
  std::array<Nanoseconds, kMaxMembers> behind_since_{};
  Op safe_input_ = 0;  // as of the last Release
  Op since_ = 0;
  uint64_t captured_ = 0;
  Op captured_op_ = 0;
  uint64_t newest_released_ = 0;
  uint64_t last_unmatchable_ = 0;
  uint64_t last_predicted_ = 0;
  bool leads_ = false;
  bool checkpoints_only_ = false;
  bool may_release_ = false;  // a frame may have become covered
  // So that each is reported once.
  uint64_t reported_rule_ = UINT64_MAX;
  uint32_t reported_differing_ = 0;
  uint64_t listener_ = 0;  // who has received this guest's earlier marks
};

}  // namespace falcon
