// The checkpoint stream of one replica (docs/concepts/backup-modes.md): the sender while it leads,
// the standby while its guest is passive. A session makes a backup join, and hands its state over.
#pragma once

#include <memory>
#include <optional>
#include <span>
#include <utility>

#include "plane/stream/standby.h"
#include "plane/stream/stream_sender.h"

namespace falcon {

class Stream {
 public:
  // All pointers outlive the stream.
  Stream(PlaneOptions options, Clock* clock, Fabric* fabric, Replication* replication,
         GuestPort* port, PlaneEvents* events);

  // ---- for sessions and repairs
  [[nodiscard]] const StreamParts& parts() const { return parts_; }
  [[nodiscard]] StreamSender& sender() { return sender_; }
  [[nodiscard]] StreamAckWriter& acks() { return acks_; }
  [[nodiscard]] Aside& aside() { return aside_; }
  // While delivery stands behind the session's vm-sync. Errors: GUEST_MEMORY, SYNC_PEER,
  // FLOW_STATE.
  Status StandBy(const TransferOptions& session, std::span<const std::byte> state, Op boot_op);
  // The running guest is paused, and becomes passive in its own state.
  void StandByForRepair(const TransferOptions& session, Standby::Guest guest);
  // Emits kEpochSettled.
  void Answer(const Status& status);
  // Up to date with every checkpoint that QEMU has taken.
  [[nodiscard]] EpochHistory& History();
  // As EpochHistory's, without taking QEMU's answer first.
  [[nodiscard]] bool unreported_is_large() const { return history_.unreported_is_large(); }
  // The dirty log restarts, or the guest is another.
  void Forget();

  // The gate has opened. Passive backups that hold the same epoch as this guest need no session.
  void Continue(Nanoseconds now) { sender_.Continue(now); }

  // ---- commands
  void Drop(PeerId peer);
  // The guest has taken console input, numbered from 1. An epoch follows as it does for output, and
  // kEpochCovers reports each backup that holds it.
  void Cover(uint64_t input) { sender_.Cover(input); }
  // Slow storage lengthens `stream_stuck` by so much.
  void Allow(Nanoseconds extra) { options_.stream_stuck += extra - std::exchange(allowed_, extra); }
  // Ends the standby. Answered by kEpochSettled when the stream writes neither memory nor disks any
  // more, and has reported what it wrote. `with_devices`: their state is put into its file.
  void Settle(bool with_devices);
  // After Settle: the guest replays the log from its checkpoint. Answered by kEpochSettled.
  void Activate();
  // As Standby::Hold, for a test of the checkpoint. Answered by kEpochSettled, without a time if
  // there is none to test.
  void Hold(bool patient);
  // Answered by kEpochSettled, which fails if the hold was broken.
  void Release();

  int PollSender(Nanoseconds now) { return sender_.Poll(now); }
  // Also in a plane that has failed: stopping the guest waits for the answer to Settle.
  int PollStandby(Nanoseconds now);
  void RequestIfDue(Nanoseconds now) { sender_.RequestIfDue(now); }
  // Most epochs are sent from here.
  [[nodiscard]] std::span<std::byte> memory() const { return sender_.memory(); }
  [[nodiscard]] bool active() const { return sender_.streaming() || standby_ != nullptr; }
  // Null unless the guest here is passive.
  [[nodiscard]] Standby* standby() const { return standby_.get(); }
  // False also without epochs, since nothing else tells whether the guest has flushed a disk.
  [[nodiscard]] bool ShowsNoFlushSince(Nanoseconds at) const {
    if (sender_.streaming()) return sender_.flushed_at() < at;
    return standby_ != nullptr && standby_->flushed_at() < at;
  }
  [[nodiscard]] Nanoseconds NextDeadline(Nanoseconds now) const;
  // After the port has.
  void FillSnapshot(PlaneSnapshot* plane) const;

 private:
  PlaneOptions options_;
  Nanoseconds allowed_ = 0;
  Clock* clock_;
  Aside aside_;
  EpochHistory history_;
  StreamParts parts_;
  StreamSender sender_;
  StreamAckWriter acks_;
  std::unique_ptr<Standby> standby_;
  std::optional<bool> settling_;  // as Settle was given it
  std::optional<bool> holding_;   // as Hold was
};

}  // namespace falcon
