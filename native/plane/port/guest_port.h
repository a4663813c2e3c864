// Between the log, this replica's guest and the network: rings, flows, and the order in which the
// guest is given its input.
//
// Where all output waits for the backups, a frame is delivered as soon as it is in this replica's
// log. Every other entry waits for its commit. So a guest may have had frames that a later primary
// cuts from the log. It is a state of the VM all the same, since a client did send them.
//
// With `vm.backups: passive` no other guest executes the input, so a primary's frames bypass the
// log (input_queue.h). Only checkpoints cover its output then, and a lost frame is packet loss.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <vector>

#include "os/process_use.h"
#include "plane/gate.h"
#include "plane/output/output_commit.h"
#include "plane/plane_events.h"
#include "plane/plane_types.h"
#include "plane/port/announcer.h"
#include "plane/port/cut_input.h"
#include "plane/port/input_batch.h"
#include "plane/port/input_queue.h"
#include "plane/port/lan_probe.h"
#include "plane/port/pace.h"
#include "plane/port/port_state.h"
#include "plane/replication/replication.h"
#include "vm/flows/flow_table.h"
#include "vm/flows/state/flow_mirror.h"
#include "vm/lan/ingress_pool.h"
#include "vm/rings/builtin_service.h"
#include "vm/rings/card_rings.h"
#include "vm/rings/checkpoint_channel.h"

namespace falcon {

struct PlaneFacts;

// Told of each vm-sync entry at its place in the order of delivery.
class SyncWatcher {
 public:
  virtual ~SyncWatcher() = default;
  // True: nothing behind it is delivered until GuestPort::GoOn.
  virtual bool StandsBehind(Op op, std::span<const std::byte> payload) = 0;
  // The peer's guest is paused for a session, and must not be lost by that.
  [[nodiscard]] virtual bool Spares(PeerId peer) const = 0;
};

class GuestPort final : private FlowSink {
 public:
  // All arguments outlive the port. `rings` may be null (a witness): nothing is delivered then.
  GuestPort(const PlaneOptions& options, Clock* clock, Replication* replication, const Gate* gate,
            VmRings* rings, WireSink* wire, SyncWatcher* watcher, PlaneEvents* events);

  // ---- what the guest is
  // `boot_op`: the vm-boot that the guest was started by.
  void SetGuest(GuestMode mode, Op boot_op);
  // The last daemon's guest takes the log from here on. `since`: the entry that allows it.
  void AdoptGuest(Op boot_op, Op since);
  // At a clean stop, once the guest is paused: the state with which the next daemon's AdoptGuest
  // keeps its translated connections. Empty: there is none.
  [[nodiscard]] std::vector<std::byte> LeaveGuest();
  // The rings were made empty for a new guest.
  void AttachRings();
  // The guest is the built-in service: its state is captured and installed with the rest.
  void SetBuiltin(BuiltinService* builtin) { builtin_ = builtin; }
  // Its QEMU's; 0: it has none.
  void SetProcess(pid_t process) { use_.Watch(process); }
  [[nodiscard]] const ProcessUse& process_use() const { return use_; }
  [[nodiscard]] uint64_t frames_out() const { return frames_out_; }
  [[nodiscard]] LanProbe& lan() { return lan_; }
  [[nodiscard]] Op boot_op() const { return boot_op_; }
  [[nodiscard]] bool running() const { return guest_ == GuestMode::kRunning; }

  // ---- what happens to the log (Replication::AtRest)
  // Before the entries behind `last` go.
  void LogCut(Op last);
  // The guest has not taken the entries that the log passes over: it is none any more.
  void LogBegunAnew(Op base);

  // ---- roles
  // This replica leads: its view-start is in the log. What its tap has seen and the log has not is
  // proposed.
  void Lead(Nanoseconds now);
  void StopLeading();
  // Its gate has just opened: the network hears of it, and clients get what they may lack.
  void TakeOver(Nanoseconds now);
  void AdmitInput(bool admit) { admit_input_ = admit; }
  // While it is isolated, the guest exchanges no frame with the network, as if its link were down.
  void Isolate(bool isolated);
  // A member with another vm.backups expects every frame in the log.
  void RequireLoggedInput(bool required) { log_required_ = required; }
  void HoldInput(bool hold) { input_held_ = hold; }
  // The guest has taken all input up to the start of this view.
  [[nodiscard]] bool CaughtUp() const;

  // Null: output leaves as it comes, or there is no guest.
  [[nodiscard]] OutputCommit* commit() const { return commit_.get(); }

  // Frames for the VM that this replica's tap has shown: what all taps should hear alike.
  [[nodiscard]] uint64_t frames_heard() const { return frames_heard_; }

  // ---- the parts of a round, in their order (data_plane.cc). Each returns how much was done.
  int PollIngress(Nanoseconds now);
  int PollDelivery(Nanoseconds now);
  void PollDirectInput();
  int PollEgress(Nanoseconds now);
  void PollOutputs(Nanoseconds now);
  void PollLan(Nanoseconds now) {
    if (flows_ != nullptr) lan_.Poll(flows_->stations().all(), now);
  }
  [[nodiscard]] bool HasNews() const {
    return rings_ != nullptr && (ingress_.HasData() || (!egress_waits() && egress_.HasData()));
  }
  // Asks the guest to wake this replica; true if there is work already.
  bool ArmWake();
  void DisarmWake();
  [[nodiscard]] Nanoseconds NextDeadline(Nanoseconds now) const;
  [[nodiscard]] Op delivered_op() const { return delivered_op_; }
  // How many frames the guest has been given that are in no log.
  [[nodiscard]] uint64_t unlogged_frames() const { return unlogged_frames_; }
  // No log orders the guest's frames, and no flow translates them.
  [[nodiscard]] bool IsTransparent() const { return BypassesLog() && flows_->IsEmpty(); }
  // Grows with the traffic that the log does not show.
  [[nodiscard]] uint64_t unlogged_traffic() const {
    return BypassesLog() && !input_held_ ? unlogged_frames_ + frames_out_ : 0;
  }
  // The op of this view's view-start; 0: it has not been delivered.
  [[nodiscard]] Op view_start() const {
    return started_view_ == replication_->view() ? view_start_ : 0;
  }
  // Nobody waits for the commit of the frames that the log ends with.
  [[nodiscard]] bool MayDeferLog() const;
  // Nobody waits for a guest that rests, or catches up with what it has missed.
  [[nodiscard]] Op paced_op() const {
    return resting_ || catches_up_ ? replication_->commit_op() : delivered_op_;
  }

  // ---- a guest that stands still behind a vm-sync (guest_state.cc)
  [[nodiscard]] Op held_op() const { return held_op_; }  // 0: delivery does not stand
  [[nodiscard]] Nanoseconds held_since() const { return held_since_; }
  // The guest is made to stand still, and keeps its place in the log, until GoOn.
  void Rest();
  [[nodiscard]] bool resting() const { return resting_; }
  // It cannot go on from there any more.
  void Outrun();
  void GoOn();
  // What travels with a guest beside its memory and its devices: connections, and frames that wait
  // in the rings. All that the guest has said is taken first.
  // `checkpoint`: the state is as of its pause; null: the guest is paused. Errors: VM_LINK.
  Status CaptureState(const Checkpoint* checkpoint, std::vector<std::byte>* state, Nanoseconds now);
  [[nodiscard]] PlaneFacts CaptureFacts(Nanoseconds now);
  // Deliver and egress begin anew.
  void RestartRings();
  // The guest has become a copy as of the vm-sync that delivery stands behind, and goes on.
  Status InstallState(std::span<const std::byte> state, Op boot_op, Nanoseconds now);

  // ---- the checkpoint stream, on a primary (guest_stream.cc)
  [[nodiscard]] CheckpointChannel& checkpoints() { return checkpoints_; }
  // Appends the port's state as of the checkpoint, which then covers all output so far.
  // `whole`: not as changes. Errors: VM_LINK.
  Status CaptureEpoch(const Checkpoint& checkpoint, bool whole, std::vector<std::byte>* state,
                      Nanoseconds now);

  // ---- a passive guest (guest_stream.cc). Errors: SYNC_PEER, FLOW_STATE.
  [[nodiscard]] bool passive() const { return guest_ == GuestMode::kPassive; }
  // The guest still needs the entries behind this one.
  [[nodiscard]] Op needed_op() const { return passive() ? kept_.op : delivered_op_; }
  // The committed entry that names the kept state once it is activated.
  [[nodiscard]] Op kept_since() const { return kept_.since; }
  // Like InstallState, but the guest stays paused.
  Status KeepState(std::span<const std::byte> state, Op boot_op, Nanoseconds now);
  // A running guest has been paused for a repair. It keeps its flows and rings until an epoch
  // comes.
  void KeepOwnState(Nanoseconds now);
  [[nodiscard]] bool MayKeepOwnState() const {
    return running() && delivers_early_ && !resting_ && held_op_ == 0 && cut_input_.empty();
  }
  // What CaptureEpoch made at `op`. After an error nothing has changed.
  Status KeepEpoch(Op op, std::span<const std::byte> state, Nanoseconds now);
  // Loads what is kept, and delivers the frames since.
  Status Activate(Nanoseconds now);

  void FillSnapshot(PlaneSnapshot* snapshot) const;

 private:
  // FlowSink
  bool ToGuest(Frame frame) override { return deliver_.Push(frame); }
  [[nodiscard]] bool TakesLargeFrames(size_t card) const override {
    return checkpoints_.TakesLargeFrames(card);
  }
  void ToWire(Frame frame) override;
  void ToWireAtOnce(Frame frame) override;
  void Said(const OutputMark& mark, uint32_t slot, uint16_t port) override {
    commit_->Marked(mark, slot, port);
  }
  [[nodiscard]] bool WantsMarks() const override { return commit_->WantsMarks(); }
  [[nodiscard]] bool AllowsWideWindows() const override {
    return commit_ != nullptr && !commit_->WantsMarks();
  }
  [[nodiscard]] bool RespondsSlowly() const override {
    return commit_ != nullptr && commit_->RespondsSlowly();
  }
  [[nodiscard]] Nanoseconds GuestBusy() override {
    return builtin_ != nullptr ? builtin_->Busy() : use_.Busy();
  }

  [[nodiscard]] bool BypassesLog() const {
    return options_.bypasses_log && delivers_early_ && !log_required_ && checkpoints_.supported();
  }
  // A backup's pool relies on the log to tell which frames the primary has had.
  [[nodiscard]] bool Pools() const { return options_.keep_unproposed && !BypassesLog(); }
  [[nodiscard]] bool HasRoomForInput() const;
  // Into the queue or the log. False: no room.
  bool Submit(Frame frame, Nanoseconds now);
  int DeliverQueued(Nanoseconds now);
  // False: the log has no room for it.
  bool TakeIngress(Frame frame, Nanoseconds now);
  // False: the frame is the guest's, and no report of direct input.
  bool TakeDirectReport(Frame frame, Nanoseconds now);
  void NoteArrival(Frame frame);
  int PollTaps(Nanoseconds now);
  int TakeEgress(Nanoseconds now);
  int CommitEgress(Nanoseconds now);
  void TakeEgressUntil(const Checkpoint& checkpoint, Nanoseconds now);
  // `flows`: saved after the guest's output was taken. `checkpoint`: as in CaptureState.
  Status AppendState(const Checkpoint* checkpoint, std::span<const std::byte> flows,
                     std::vector<std::byte>* state, Nanoseconds now);
  Status Load(const PortState& state, Nanoseconds now);
  Status LoadKept(Nanoseconds now);
  [[nodiscard]] uint32_t OwesMs(Nanoseconds now) const;
  void Owes(const PortState& state, Nanoseconds now);
  // The flows lack a part of the log, so they cannot judge new input.
  [[nodiscard]] bool replays() const {
    return passive() || delivered_op_ < replays_until_ || !cut_input_.empty();
  }
  // Frames that do not come from the network.
  void ProposeOwn(Nanoseconds now);
  void NoteLogged(Nanoseconds now);
  void NoteLoggedFrame(Frame frame, Nanoseconds now);
  // A backup's tap also sees what the primary's guest sends.
  [[nodiscard]] bool IsOfGuest(Frame frame) const {
    return frame.size() >= kEthernetHeaderBytes && flows_->stations().HasSource(frame);
  }
  void ProposeUnproposed(Nanoseconds now);
  bool ProposePooled(Frame frame, Nanoseconds now);
  // Proposes a frame that Admit let in, and what has to stand in the log before it. False: no room.
  bool ProposeAdmitted(Frame frame);
  [[nodiscard]] bool MayDeliver(Op op) const;
  // The frames that were cut behind the last delivered op. False: some have to wait.
  bool DeliverCutInput(int* taken, Nanoseconds now);
  // False: the entry has to wait, and all behind it.
  bool DeliverEntry(const EntryHeader& header, std::span<const std::byte> payload, Nanoseconds now);
  void LookAhead(Op waiting, Nanoseconds now);
  bool DeliverFrame(std::span<const std::byte> frame, Nanoseconds now);
  void DeliverControl(const EntryHeader& header, std::span<const std::byte> payload,
                      Nanoseconds now);
  // Another guest speaks here since this entry.
  void SpeaksSince(Op op) {
    if (commit_ != nullptr) commit_->GuestBegins(op);
  }
  // So much output waits that the guest has to: its queue fills.
  [[nodiscard]] bool egress_waits() const {
    return commit_ != nullptr && commit_->full() && held_op_ == 0;
  }
  [[nodiscard]] bool IsLeased() const;
  void Write(Frame frame);
  void WriteIfLeased(Frame frame);
  void Announce(Nanoseconds now);
  [[nodiscard]] Nanoseconds NextBatchAt() const {
    const bool batches = replication_->leading() && replication_->forces();
    const Op awaited = replication_->defers() ? replication_->last_op() : replication_->commit_op();
    return batches ? batch_.NextAt(awaited) : 0;
  }
  void LookAtPace(Nanoseconds now);
  [[nodiscard]] bool IsHeard(Frame frame) const;

  PlaneOptions options_;
  Clock* clock_;
  Replication* replication_;
  const Gate* gate_;
  VmRings* rings_;
  WireSink* wire_;
  SyncWatcher* watcher_;
  PlaneEvents* events_;
  BuiltinService* builtin_ = nullptr;
  ProcessUse use_;

  std::unique_ptr<FlowTable> flows_;
  std::unique_ptr<IngressPool> pool_;
  std::unique_ptr<OutputCommit> commit_;
  CardMacs macs_;
  LanProbe lan_;
  CardConsumer ingress_;
  CardProducer deliver_;
  CardConsumer egress_;
  std::vector<std::byte> normalised_;

  GuestMode guest_ = GuestMode::kNone;
  Op boot_op_ = 0;  // newest vm-boot that was delivered
  bool admit_input_ = false;
  bool isolated_ = false;
  bool input_held_ = false;
  bool hears_predecessor_ = false;  // the tap has not been empty since this replica leads

  Op recovered_op_ = 0;  // entries up to here are from before this replica's start
  Op delivered_op_ = 0;
  View started_view_ = 0;
  Op view_start_ = 0;
  Op input_op_ = 0;  // the last frame that output may tell of
  bool delivers_early_ = false;
  Op noted_op_ = 0;  // the pool knows of the log up to here
  Op held_op_ = 0;   // delivery stands behind this vm-sync; 0: it does not stand
  Nanoseconds held_since_ = 0;
  bool resting_ = false, catches_up_ = false;
  Nanoseconds rested_since_ = 0;
  bool deliver_blocked_ = false;
  bool awaits_guest_ = false;  // to say something, or to take something
  Nanoseconds next_look_ahead_ = 0;
  bool backup_full_ = false;      // more input would outrun a backup that is spared
  bool ingress_blocked_ = false;  // for want of room, or on purpose
  bool ingress_held_ = false;     // and there is something to be taken
  std::array<std::optional<Op>, kMaxMembers> spared_from_{};
  Nanoseconds next_held_heard_ = 0;
  Nanoseconds next_flow_tick_ = 0;

  CheckpointChannel checkpoints_;
  struct Kept {
    Op op = 0;
    Op since = 0;
    std::vector<std::byte> state;
    std::optional<FlowMirror> flows;  // once an epoch has come; before, they are in `state`
    bool is_repaired = false;         // so it still speaks as the guest of its last session
    Nanoseconds own_since = 0;        // until an epoch comes, the table has its own flows
  };
  Kept kept_;
  CutInput cut_input_;
  Op replays_until_ = 0;     // up to here, entries other than frames have had their effect
  bool pool_waits_ = false;  // for the end of the replay, to be proposed
  Nanoseconds next_tap_look_ = 0;

  InputQueue queue_;
  bool log_required_ = false;
  uint64_t unlogged_frames_ = 0;

  InputBatch batch_;
  bool batch_waited_ = false;  // at ArmWake, so the ingress doorbell is off
  Pace pace_;
  Nanoseconds next_pace_look_ = 0;
  Announcer announcer_{options_};

  Nanoseconds next_check_ = 0;
  std::vector<std::byte> check_payload_, check_tails_;

  uint64_t frames_in_ = 0, frames_out_ = 0, frames_gated_ = 0, wire_errors_ = 0, pool_proposed_ = 0;
  uint64_t frames_heard_ = 0, datagrams_dropped_ = 0;
};

}  // namespace falcon
