// The epochs on their way to one backup that is passive, or is being repaired.
#pragma once

#include <deque>
#include <memory>

#include "fabric/link_window.h"
#include "log/record_ring.h"
#include "plane/stream/epoch_limit.h"
#include "plane/stream/epoch_records.h"
#include "plane/stream/stream_link.h"

namespace falcon {

// Shared by all feeds, and freed when the last is done with it.
struct Epoch {
  uint64_t number = 0;
  uint64_t covered = 0;  // the last output that it covers
  uint64_t input = 0;    // the last console input that it has
  Op op = 0;
  uint64_t compared_frames = 0;  // as Comparison::frames_made
  std::unique_ptr<EpochRecords> records;
  EpochLoad load;
  bool sent = false;  // all of it, to some backup
  size_t holders = 0;
  Nanoseconds quorum_at = 0;  // when f backups held it; 0: they do not
};

class StreamFeed {
 public:
  StreamFeed(const StreamParts& parts, PeerId peer, EpochLimit* limit)
      : parts_(parts), limit_(limit), to_{peer, 0}, window_(parts.fabric, peer) {}

  // The backup gets the guest's state at the vm-sync `since` from a session, and then every epoch
  // from `first` on.
  void Join(Op since, uint64_t first);
  // The backup holds the epoch of this offer, and gets all later ones. `since`: the view-start.
  void Continue(Op since, const StreamOffer& offer);
  // The backup is being repaired, and gets no epoch before Start. `repair`: as RepairOrder::id.
  void JoinForRepair(uint64_t repair);
  // An epoch that was made for this backup alone. Those of the stream follow it.
  void Start(const std::shared_ptr<Epoch>& epoch, Nanoseconds now);
  // It gets no further epoch. Those that it has been given still arrive.
  void Close() { first_ = UINT64_MAX; }
  void Leave();
  void Push(const std::shared_ptr<Epoch>& epoch, Nanoseconds now);
  // Takes its acknowledgement and posts what fits. Errors: FABRIC_DOWN, SYNC_ABANDONED.
  Status Poll(Nanoseconds now, int* done);

  [[nodiscard]] PeerId peer() const { return to_.peer; }
  [[nodiscard]] bool joined() const { return since_ != 0; }
  [[nodiscard]] bool Has(uint64_t repair) const { return since_ == repair; }
  [[nodiscard]] bool repairs() const { return joined() && repairs_; }
  // Until its first acknowledgement it is still applying its session.
  [[nodiscard]] bool listens() const { return continued() || seen_.since == since_; }
  // It gets the next epoch.
  [[nodiscard]] bool open() const { return joined() && first_ != UINT64_MAX; }
  // Of the last epoch that it has been given, also after Leave.
  struct Given {
    uint64_t number = 0, compared_frames = 0;
  };
  [[nodiscard]] Given given() const { return given_; }
  // The last epoch of this repair that the backup has acknowledged, also after Leave.
  [[nodiscard]] uint64_t AcknowledgedOf(uint64_t repair) const {
    return seen_.since == repair ? seen_.epoch : 0;
  }
  [[nodiscard]] bool continued() const { return offer_.has_value(); }
  // It continues, and has not acknowledged an epoch of this primary yet.
  [[nodiscard]] bool inherited() const {
    return continued() && (seen_.since != since_ || seen_.epoch < first_);
  }
  [[nodiscard]] size_t backlog_epochs() const { return backlog_.size(); }
  [[nodiscard]] size_t backlog_bytes() const { return backlog_bytes_; }
  // Its link, or the backup itself, has not taken all epochs yet.
  [[nodiscard]] bool sending() const { return posted_ends_.size() < backlog_.size(); }
  [[nodiscard]] Nanoseconds disks_ready_at() const { return disks_ready_at_; }
  // Something waits for room in the fabric, which rings no doorbell.
  [[nodiscard]] bool blocked() const {
    return sending() && ring_.Space() >= posting()->records->record(posted_records_).size();
  }
  // It has acknowledged this epoch, or has loaded a resync that was taken after it.
  [[nodiscard]] bool Holds(uint64_t epoch) const;
  // The first epoch that it has not acknowledged; null: there is none.
  [[nodiscard]] Epoch* oldest() const { return backlog_.empty() ? nullptr : backlog_[0].get(); }
  // For how long it has lacked an epoch that f others hold, beyond an allowance for its size.
  [[nodiscard]] Nanoseconds Lag(Nanoseconds now) const;

 private:
  struct Leaving {
    std::shared_ptr<Epoch> epoch;
    uint64_t ticket;
  };

  [[nodiscard]] const std::shared_ptr<Epoch>& posting() const {
    return backlog_[posted_ends_.size()];
  }
  [[nodiscard]] bool IsProgress(const StreamAck& ack) const;
  void Acknowledge(const StreamAck& ack, Nanoseconds now);
  int Post(Nanoseconds now);
  void ReleaseSources();

  StreamParts parts_;
  EpochLimit* limit_;
  StreamConnection to_;
  LinkWindow window_;
  Op since_ = 0;
  uint64_t first_ = 0;
  bool repairs_ = false;
  Given given_;
  uint64_t input_ = 0;  // of the last epoch that was acknowledged
  std::optional<StreamOffer> offer_;
  RecordRingWriter ring_;
  std::deque<std::shared_ptr<Epoch>> backlog_;  // not acknowledged
  size_t backlog_bytes_ = 0;
  std::deque<uint64_t> posted_ends_;  // in the ring, of those that are posted whole
  size_t posted_records_ = 0;         // of the next one
  std::deque<Leaving> leaving_;       // the fabric may still read these
  StreamAck seen_;
  Nanoseconds moved_at_ = 0;
  uint64_t disk_wait_ = 0;
  Nanoseconds disks_ready_at_ = 0;
};

}  // namespace falcon
