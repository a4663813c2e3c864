// The primary's end of the checkpoint stream: it ends epochs, encodes them while the guest runs the
// next, and feeds them to all passive backups.
#pragma once

#include <memory>
#include <vector>

#include "plane/stream/output_wait.h"
#include "plane/stream/stream_feed.h"
#include "vm/rings/checkpoint_channel.h"

namespace falcon {

class StreamSender {
 public:
  explicit StreamSender(const StreamParts& parts);

  // The guest is paused behind a vm-sync, and a session is sending that state to the peer.
  void Join(PeerId peer, const GuestShape& shape, Nanoseconds now);
  // Begins a branch for the backups that offer the epoch from which the guest here has continued.
  void Continue(Nanoseconds now);
  void Drop(PeerId peer, const Status& why);
  void DropAll(const Status& why);
  // As Stream::Cover.
  void Cover(uint64_t input) { input_ = input; }
  // Takes a checkpoint that QEMU has finished, if there is one. Its pages are in no dirty log any
  // more, so this is done even when the stream has ended.
  int TakeAnswer(Nanoseconds now);

  int Poll(Nanoseconds now);
  // After the guest's output was taken.
  void RequestIfDue(Nanoseconds now);
  [[nodiscard]] std::span<std::byte> memory() const { return memory_.mapping(); }
  [[nodiscard]] bool streaming() const { return branch_ != 0; }
  [[nodiscard]] Nanoseconds flushed_at() const { return flushed_at_; }
  [[nodiscard]] Nanoseconds NextDeadline(Nanoseconds now) const;
  void FillSnapshot(PlaneSnapshot* plane, Nanoseconds now) const;

 private:
  // Before a backup joins. Unless the stream runs, it begins with the branch `since`.
  void Welcome(Op since, const GuestShape& shape, Nanoseconds now);
  Status BeginEpoch(const EpochLoad& load, Nanoseconds requested_at, Nanoseconds now);
  void Encode(Nanoseconds now);
  [[nodiscard]] bool HasRoom() const;
  [[nodiscard]] bool AllFeeds(bool (StreamFeed::*has)() const) const;
  // At least; 0: they need not be held.
  [[nodiscard]] Nanoseconds HoldDisksUntil(Nanoseconds now) const;
  [[nodiscard]] bool ClientsWait(Nanoseconds now) const;
  [[nodiscard]] uint32_t Fed() const;
  // As bits: the backups that lag a quorum by more than `stream_late`.
  [[nodiscard]] uint32_t Late(Nanoseconds now) const;
  [[nodiscard]] bool BoundReached(Nanoseconds now) const;
  [[nodiscard]] bool HoldsOutput() const;
  void NoteOutput(Nanoseconds now);
  [[nodiscard]] size_t staging_bytes() const { return channel().size().budget * kPageBytes; }
  [[nodiscard]] CheckpointChannel& channel() const { return parts_.port->checkpoints(); }

  StreamParts parts_;
  EpochMemory memory_;
  EpochLimit limit_;
  std::vector<StreamFeed> feeds_;
  uint64_t branch_ = 0;  // 0: no backup is fed
  View view_ = 0;
  uint32_t late_ = 0;      // at the last poll
  bool newcomer_ = false;  // the next epoch builds on no earlier one

  Checkpoint taken_;
  std::vector<PageRun> zeroed_;  // its ranges
  std::unique_ptr<PageEncoder> encoder_;
  std::shared_ptr<Epoch> encoding_;
  EpochHeader header_{};
  size_t encoded_pages_ = 0;

  // Of the last epoch.
  uint64_t covered_ = 0;
  Op op_ = 0;
  uint64_t unlogged_frames_ = 0;
  Nanoseconds taken_at_ = 0;

  // Of console input: the last number, and the last before the newest request and epoch.
  uint64_t input_ = 0, requested_input_ = 0, taken_input_ = 0;

  Nanoseconds output_since_ = 0;  // when the first output after it was seen; 0: there is none
  uint64_t seen_ = 0;             // the number of the last output
  Nanoseconds limits_until_ = 0;
  Nanoseconds holds_disks_until_ = 0;
  Nanoseconds retry_at_ = 0;
  Nanoseconds requested_at_ = 0;  // first, of the checkpoint that QEMU owes; 0: it owes none
  Nanoseconds anchored_at_ = 0;
  Nanoseconds flushed_at_ = 0;  // the last epoch with a flush, or when the guest began to serve
  OutputWait wait_;
  StreamTotals totals_;
};

}  // namespace falcon
