// The primary's side of the repairs of one backup (repairs.h).
#pragma once

#include <memory>
#include <optional>
#include <vector>

#include "log/record_ring.h"
#include "plane/repair/repair_encoder.h"
#include "plane/repair/repair_parts.h"

namespace falcon {

class RepairSource final : private CheckpointReader {
 public:
  enum class Step : uint8_t {
    kIdle,
    kOrdered,    // the backup pauses its guest, and reports
    kReported,   // the guest here has to get as far in the log
    kAdmitted,   // an epoch for other backups is under way
    kCopying,    // the pages that the checkpoint may lack
    kAsked,      // QEMU takes the checkpoint
    kReading,    // its pages are encoded
    kEncoding,   // and then the rest
    kStreaming,  // further epochs follow, while differences are expected
    kClosing,    // the backup has yet to acknowledge the last
  };

  // `parts` outlives this.
  RepairSource(RepairParts* parts, PeerId peer) : parts_(parts), to_{peer, 0} {}

  // A collection of the dirty log begins. No later checkpoint has all pages for this repair.
  void Collecting(Nanoseconds now);
  int Poll(Nanoseconds now);
  [[nodiscard]] bool active() const { return step_ != Step::kIdle || order_waits_; }
  [[nodiscard]] PeerId peer() const { return to_.peer; }
  [[nodiscard]] Step step() const { return step_; }
  [[nodiscard]] Nanoseconds NextDeadline(Nanoseconds now) const;

 private:
  // CheckpointReader
  void Taken(const Checkpoint& checkpoint, std::span<const PageRun> zeroed,
             Nanoseconds now) override;
  void Read(std::span<const uint64_t> pages, const std::byte* contents) override;
  void Ended(const Status& status) override;

  Status Begin(Op since, Nanoseconds now);
  Status Advance(Nanoseconds now, int* done);
  Status BeforeCheckpoint(Nanoseconds now, int* done);
  Status TakeReport(Nanoseconds now, int* done);
  Status BeginCopy();
  void StartEpochs(Nanoseconds now);
  void FollowEpochs(Nanoseconds now);
  void Close();
  void Succeed();
  // The backup continues from whatever state it has.
  void Abort();
  void Fail(const Status& why);
  void PostOrder();
  [[nodiscard]] OutputCommit& commit() const { return *parts_->stream->parts().port->commit(); }
  [[nodiscard]] StreamSender& sender() const { return parts_->stream->sender(); }
  [[nodiscard]] StreamFeed& feed() const { return sender().feed(to_.peer); }

  RepairParts* parts_;
  StreamConnection to_;
  Step step_ = Step::kIdle;
  Status failure_;  // of the checkpoint
  RepairOrder order_;
  StreamAckWriter orders_;
  bool order_waits_ = false;  // for room in the fabric

  RecordRingReader ring_;
  std::vector<std::byte> record_, received_;
  std::optional<RepairReport> report_;
  std::unique_ptr<RepairEncoder> encoder_;
  std::shared_ptr<Epoch> epoch_;
  bool collected_ = false;  // since the first checkpoint

  uint64_t covered_before_ = 0;  // the last output that the repair before has covered
  Nanoseconds ordered_at_ = 0, reported_at_ = 0, taken_at_ = 0, held_at_ = 0;
  Nanoseconds calm_since_ = 0;  // all output that was expected to differ is covered; 0: it is not
  RepairTotals figures_;
};

}  // namespace falcon
