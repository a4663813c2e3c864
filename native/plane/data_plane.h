// The data plane of one replica: everything between a frame's arrival and its delivery, as a state
// machine.
//
// It has five parts, each of which owns its data: Replication (the log, on its way to all members
// and to disk), Gate (the lease, and whether output may leave), GuestPort (rings, connections, and
// what the guest is given when), Sessions (copies of guests) and Stream (checkpoints for passive
// backups). Here is the order in which they work in one round, and little else.
//
// PollOnce(now) does a bounded amount of work and never waits; a reactor thread calls it in a loop
// (reactor.h) and the simulator calls it when it likes. What to do (who leads, whom to follow, when
// the gate may open) is told by commands; what happened is told by events. Decisions are not taken
// here.
//
// One thread owns a DataPlane. Commands are called on that thread (reactor.h carries them over).
#pragma once

#include <cstdint>
#include <deque>
#include <span>
#include <string_view>

#include "fabric/fabric.h"
#include "log/wal.h"
#include "os/clock.h"
#include "plane/gate.h"
#include "plane/plane_events.h"
#include "plane/plane_types.h"
#include "plane/port/guest_port.h"
#include "plane/replication/replication.h"
#include "plane/sessions.h"
#include "vm/rings/vm_rings.h"

namespace falcon {

class DataPlane final {
 public:
  // All arguments outlive the plane. `rings` may be null (a witness).
  DataPlane(const PlaneOptions& options, Clock* clock, Fabric* fabric, Wal* wal,
            const RecoveredLog& recovered, VmRings* rings, WireSink* wire);

  // Bytes of fabric region 0 that a plane with these options needs.
  [[nodiscard]] static size_t RegionBytes(const PlaneOptions& options) {
    return StreamLayout(options).RegionBytes(options.members + options.spare_members);
  }

  // ---- commands (replication.h says what each does to the log)
  Status Connect(PeerId peer, uint64_t connection, std::string_view descriptor) {
    return replication_.Connect(peer, connection, descriptor);
  }
  void NotConnected(PeerId peer, const Status& why) { replication_.NotConnected(peer, why); }
  void Disconnect(PeerId peer) { replication_.Disconnect(peer); }
  void Promise(View view);
  void Lead(View view);
  void Follow(View view, PeerId primary, Op agree_op, const LogPosition& base = {});
  void Feed(PeerId peer, View view, Op agree_op) { replication_.Feed(peer, view, agree_op); }
  void Resign(View view);
  void HoldInput(View view);
  void ReleaseInput(View view);
  void Surrender(View view);
  void Reclaim(View view);
  void OpenGate(View view);
  void SetTimes(Nanoseconds heartbeat_interval, Nanoseconds lease) {
    gate_.SetTimes(heartbeat_interval, lease);
  }
  void SetStretch(uint32_t stretch) { gate_.SetStretch(stretch); }
  // Fewer wake-ups, while the deciding thread sleeps for `sleep` between ticks; 0: it does not.
  // Late output or a lease that is not renewed ends that, with the event kOverdue.
  void SetIdle(Nanoseconds sleep) { gate_.SetIdle(sleep); }
  // The log on disk keeps this entry and all later ones; 0: none in particular.
  void KeepLogFrom(Op op) { kept_op_ = op == 0 ? UINT64_MAX : op - 1; }
  void SetForce(bool force) { replication_.SetForce(force); }
  void SetMembers(size_t members, uint32_t voters) { replication_.SetMembers(members, voters); }
  void ReleaseOutput(View view, OutputRule rule);
  void AdmitInput(bool admit) { port_.AdmitInput(admit); }
  void Isolate(bool isolated) { port_.Isolate(isolated); }
  void RequireLoggedInput(bool required) { port_.RequireLoggedInput(required); }
  bool SendMail(PeerId peer, std::span<const std::byte> message) {
    return replication_.SendMail(peer, message);
  }
  void SendUrgent(PeerId peer, std::span<const std::byte> message) {
    replication_.SendUrgent(peer, message);
  }
  void TakeBeat(PeerId peer, std::span<const std::byte> message) {
    replication_.TakeBeat(peer, message);
    BeDue();
  }
  // Proposes a control entry. False: not leading, or no space.
  bool Propose(EntryKind kind, std::span<const std::byte> payload);
  void SetGuest(GuestMode mode, Op boot_op);
  void AdoptGuest(Op boot_op, Op since) { port_.AdoptGuest(boot_op, since); }
  [[nodiscard]] std::vector<std::byte> LeaveGuest() { return port_.LeaveGuest(); }
  void AttachRings() { port_.AttachRings(); }
  void SetGuestProcess(pid_t process) { port_.SetProcess(process); }
  void SetBuiltin(BuiltinService* builtin) { port_.SetBuiltin(builtin); }
  void Tick(Nanoseconds now) { decider_at_ = now; }
  [[nodiscard]] Sessions& sessions() { return sessions_; }
  [[nodiscard]] LanProbe& lan() { return port_.lan(); }
  [[nodiscard]] Stream& stream() { return stream_; }

  // ---- the loop
  // One round. Returns how much was done (0: idle).
  int PollOnce(Nanoseconds now);
  // For who spins: whether a round is worth it, since something has come, or since the last few
  // calls said no. What is due by time, and commands, wait for that.
  [[nodiscard]] bool Due() { return ++looks_ > kLooksPerRound || HasNews(); }
  // Due() says yes next: who has slept does not know what for.
  void BeDue() { looks_ = kLooksPerRound; }
  // Asks all sources to wake this replica; true if there is work already (do not sleep).
  bool ArmWake();
  void DisarmWake();
  // When PollOnce wants to run again though nothing happens.
  [[nodiscard]] Nanoseconds NextDeadline(Nanoseconds now) const;

  [[nodiscard]] std::deque<PlaneEvent>& events() { return events_.queue(); }
  void FillSnapshot(PlaneSnapshot* snapshot) const;
  [[nodiscard]] Op commit_op() const { return replication_.commit_op(); }
  [[nodiscard]] Op last_op() const { return replication_.last_op(); }
  [[nodiscard]] bool leading() const { return replication_.leading(); }
  [[nodiscard]] bool CanPropose() const { return replication_.CanPropose(); }
  void TimeCommits() { replication_.TimeCommits(); }
  [[nodiscard]] Nanoseconds committed_at() const { return replication_.committed_at(); }
  // Output may leave at this very moment.
  [[nodiscard]] bool MayRelease() { return leading() && gate_.MayRelease(clock_->Now()); }
  // Where entries are sent from, for a fabric that wants to know.
  [[nodiscard]] std::span<std::byte> log_memory() { return replication_.memory(); }
  // The whole entry, or nothing if it is not in memory.
  [[nodiscard]] std::span<const std::byte> EntryInMemory(Op op) const {
    const MemoryLog& log = replication_.log();
    return log.Holds(op) ? log.Entry(op) : std::span<const std::byte>{};
  }

 private:
  // A look takes a fifth of a round that finds nothing.
  static constexpr uint32_t kLooksPerRound = 64;
  // A round that has done so much may not have come to the end of what there was: the least of what
  // a part of it takes at most.
  static constexpr int kFullRound = 16;

  // A session always has something to do.
  [[nodiscard]] bool HasNews() const {
    return replication_.HasNews() || sessions_.active() || stream_.active() || port_.HasNews();
  }
  [[nodiscard]] bool LeadsIn(View view) const { return leading() && view == replication_.view(); }
  void StopLeading();
  int Rest();
  void PollLease(Nanoseconds now);
  void PollGate(Nanoseconds now);
  [[nodiscard]] Nanoseconds IdleEndsAt() const;
  int PollOutput(Nanoseconds now);
  void LogProgress(Nanoseconds now);

  // Destroyed from the last to the first: sessions hold memory of the fabric.
  Clock* clock_;
  Fabric* fabric_;
  Wal* wal_;
  Nanoseconds release_interval_;
  PlaneEvents events_;
  Gate gate_;
  Replication replication_;
  GuestPort port_;
  Stream stream_;
  Sessions sessions_;

  Nanoseconds decider_at_ = 0;
  Nanoseconds next_release_ = 0;
  Op kept_op_ = UINT64_MAX;
  Nanoseconds progress_at_ = 0;    // of the last entry of LogProgress
  uint64_t progress_traffic_ = 0;  // GuestPort::unlogged_traffic then
  bool caught_up_told_ = false;
  uint32_t looks_ = kLooksPerRound;  // since the last round
  uint64_t polls_ = 0, busy_polls_ = 0;
};

}  // namespace falcon
