// The primary's end of the checkpoint stream: it ends epochs, encodes them while the guest runs the
// next, and feeds them to all passive backups. It takes every checkpoint of the guest, also those
// that sessions and repairs need (checkpoint_reader.h).
#pragma once

#include <memory>
#include <vector>

#include "plane/stream/checkpoint_reader.h"
#include "plane/stream/device_image.h"
#include "plane/stream/output_wait.h"
#include "plane/stream/stream_feed.h"
#include "plane/stream/write_protection.h"
#include "vm/rings/checkpoint_channel.h"

namespace falcon {

class StreamSender {
 public:
  explicit StreamSender(const StreamParts& parts);

  // ---- readers
  // No further checkpoint is requested until the reader calls Ask or Dismiss. That holds again from
  // its Ended on.
  void Admit(CheckpointReader* reader);
  // No checkpoint is under way, so an admitted reader can copy pages.
  [[nodiscard]] bool idle() const { return !channel().outstanding() && !reading_; }
  // While idle(). `at_sync`: delivery stands behind the reader's vm-sync.
  void Ask(CheckpointReader* reader, bool at_sync);
  void Dismiss(CheckpointReader* reader);
  // As of the checkpoint that was read last.
  [[nodiscard]] const DeviceImage& devices() const { return devices_; }

  // ---- feeds
  // A session's checkpoint has just been taken. With `passive`, its target gets all later epochs.
  void Synced(PeerId peer, bool passive, Nanoseconds now);
  // A session of this primary has left the guest a branch on which repairs can number their epochs.
  [[nodiscard]] bool CanRepair() const;
  // Before the repair asks for its checkpoint.
  void JoinForRepair(PeerId peer, uint64_t repair, Nanoseconds now);
  // The checkpoint that is being read as an epoch, with room for so many pages and none in it.
  [[nodiscard]] std::shared_ptr<Epoch> MakeEpoch(size_t pages);
  // Completes such an epoch, which is the first of the peer's repair.
  void StartRepair(PeerId peer, const std::shared_ptr<Epoch>& epoch, Nanoseconds now);
  [[nodiscard]] StreamFeed& feed(PeerId peer) { return feeds_[peer]; }
  // Begins a branch for the backups that offer the epoch from which the guest here has continued.
  void Continue(Nanoseconds now);
  void Drop(PeerId peer, const Status& why);
  void DropAll(const Status& why);
  // As Stream::Forget.
  void Forget(const Status& why);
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
  struct Reader {
    enum class State : uint8_t { kBusy, kAsking, kRequested, kReading };
    CheckpointReader* reader;
    State state = State::kBusy;
    bool at_sync = false;
  };

  [[nodiscard]] bool HasReader(Reader::State state) const;
  // Returns the readers that it has moved.
  std::vector<CheckpointReader*> MoveReaders(Reader::State from, Reader::State to);
  void FailReaders(const Status& why);
  // Before a backup joins. Unless the stream runs, it begins with the branch `since`.
  void Welcome(Op since, Nanoseconds now);
  // QEMU keeps track for passive backups only. Each change costs it a pass over its dirty log.
  void TellQemu();
  EpochLoad NotePages(Nanoseconds now);
  Status BeginEpoch(const EpochLoad& load, Nanoseconds requested_at, Nanoseconds now);
  void ReadPages(Nanoseconds now);
  void FinishEpoch(Nanoseconds now);
  void Request(Nanoseconds wait, Nanoseconds now);
  // An offer stands from the end of RequestIfDue to the next TakeAnswer or Admit.
  void Offer(Nanoseconds now);
  void Withdraw();
  CheckpointRequest Prepare(Nanoseconds wait);
  // Whether the guest waits for this backup, which is then never too far behind.
  [[nodiscard]] bool Throttles(const StreamFeed& feed) const;
  [[nodiscard]] bool HasRoom() const;
  // At least; 0: they need not be held.
  [[nodiscard]] Nanoseconds HoldDisksUntil(Nanoseconds now) const;
  [[nodiscard]] bool ClientsWait(Nanoseconds now) const;
  [[nodiscard]] uint32_t Fed(bool with_repairs) const;
  // As bits: the backups that lag a quorum by more than `stream_late`.
  [[nodiscard]] uint32_t Late(Nanoseconds now) const;
  void NoteQuorums(Nanoseconds now);
  [[nodiscard]] bool BoundReached(Nanoseconds now) const;
  [[nodiscard]] bool HoldsOutput() const;
  void NoteOutput(Nanoseconds now);
  [[nodiscard]] Nanoseconds RemainingWait(Nanoseconds now) const;
  [[nodiscard]] size_t staging_bytes() const { return channel().size().budget * kPageBytes; }
  [[nodiscard]] CheckpointChannel& channel() const { return parts_.port->checkpoints(); }

  StreamParts parts_;
  EpochMemory memory_;
  EpochLimit limit_;
  std::vector<StreamFeed> feeds_;
  uint64_t branch_ = 0;  // 0: no backup is fed
  View view_ = 0;
  uint32_t late_ = 0;         // at the last poll
  bool newcomer_ = false;     // the next epoch builds on no earlier one
  uint64_t told_branch_ = 0;  // as QEMU knows the stream
  // The branch of the last session's checkpoint, and its view.
  uint64_t synced_branch_ = 0;
  View synced_view_ = 0;

  std::vector<Reader> readers_;
  DeviceImage devices_;
  bool requested_all_ = false;  // pages of the device state
  bool reading_ = false;        // the pages of `taken_`
  Checkpoint taken_;
  std::vector<PageRun> zeroed_;  // its ranges
  std::unique_ptr<PageEncoder> encoder_;
  bool encoder_is_behind_ = true;  // it has missed pages
  std::shared_ptr<Epoch> encoding_;
  EpochHeader header_{};
  std::vector<std::byte> head_;  // all that precedes the pages
  EpochLoad load_;
  uint64_t compared_frames_ = 0;
  size_t read_pages_ = 0;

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
  Nanoseconds offered_at_ = 0;
  Nanoseconds anchored_at_ = 0;
  Nanoseconds flushed_at_ = 0;  // the last epoch with a flush, or when the guest began to serve
  OutputWait wait_;
  WriteProtection protection_;
  EpochWrites writes_;  // of `taken_`
  StreamTotals totals_;
};

}  // namespace falcon
