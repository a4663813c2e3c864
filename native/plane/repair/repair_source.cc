#include "plane/repair/repair_source.h"

#include <algorithm>
#include <utility>

#include "os/bytes.h"
#include "plane/repair/repair_pace.h"

namespace falcon {
namespace {

// About the time in which a backup loads a checkpoint. One that is superseded sooner is not loaded.
constexpr Nanoseconds kCalm = 10 * kMillisecond;
// Then the backup's guest runs in any case, and shows whether its output still differs.
constexpr Nanoseconds kLongest = 500 * kMillisecond;

}  // namespace

int RepairSource::Poll(Nanoseconds now) {
  const Step before = step_;
  int done = 0;
  if (const Status status = Advance(now, &done); !status.ok()) Fail(status);
  if (order_waits_) PostOrder();
  return done + (step_ == before ? 0 : 1);
}

Status RepairSource::Advance(Nanoseconds now, int* done) {
  const Op granted = commit().RepairGranted(to_.peer);
  if (step_ == Step::kIdle)
    return granted != 0 && commit().NeedsRepair(to_.peer, now) ? Begin(granted, now) : Ok();
  if (step_ <= Step::kAsked && granted != order_.since) {
    Abort();
    return Ok();
  }
  if (!failure_.ok()) return failure_;
  if (step_ < Step::kAsked) return BeforeCheckpoint(now, done);
  if (!feed().Has(order_.id)) {
    if (step_ != Step::kClosing || feed().AcknowledgedOf(order_.id) != order_.last)
      return {"SYNC_ABANDONED", "it takes no more checkpoints"};
    if (held_at_ == 0) held_at_ = now;
    Succeed();
    return Ok();
  }
  if (step_ == Step::kEncoding) {
    ++*done;
    if (encoder_->Step(sender().devices(), epoch_->records.get())) StartEpochs(now);
  }
  if (step_ >= Step::kStreaming && held_at_ == 0 && feed().AcknowledgedOf(order_.id) != 0)
    held_at_ = now;
  if (step_ == Step::kStreaming) FollowEpochs(now);
  return Ok();
}

Status RepairSource::Begin(Op since, Nanoseconds now) {
  const StreamParts& parts = parts_->stream->parts();
  const PeerLink& link = parts.replication->peer(to_.peer);
  to_.generation = link.generation;
  order_ = {RepairOrder::kIdBit | ++parts_->last_id, parts.replication->view(), since,
            std::nullopt};
  if (parts_->synced == nullptr || !sender().CanRepair())
    return {"SYNC_ABANDONED", "it has had no resync from this primary"};
  ring_.Reset(link.connection, order_.report_stream(),
              parts.fabric->region(0).subspan(StreamLayout(*parts.options).RingAt(to_.peer),
                                              parts.options->stream_ring_bytes));
  step_ = Step::kOrdered;
  ordered_at_ = now;
  held_at_ = calm_since_ = 0;
  covered_before_ = commit().RepairedUntil(to_.peer);
  PostOrder();
  return Ok();
}

Status RepairSource::BeforeCheckpoint(Nanoseconds now, int* done) {
  const StreamParts& parts = parts_->stream->parts();
  if (!to_.IsUp(*parts.replication)) return {"FABRIC_DOWN", "its connection has ended"};
  if (parts_->synced == nullptr || !sender().CanRepair())
    return {"PAGE_SET", "the dirty log was restarted"};
  const std::optional<StreamAck> ack = ReadStreamAck(parts, to_.peer);
  if (ack.has_value() && ack->since == order_.id && ack->ended != 0)
    return {"SYNC_ABANDONED", "it is busy, or its guest has written too many pages"};
  if (step_ == Step::kOrdered) {
    if (Status s = TakeReport(now, done); !s.ok()) return s;
  }
  // The backup keeps only the input behind that op for a replay.
  if (step_ == Step::kReported && parts_->BasesAreCurrent() && report_.has_value() &&
      parts.port->delivered_op() >= report_->header.op) {
    sender().Admit(this);
    step_ = Step::kAdmitted;
  }
  if (step_ == Step::kAdmitted && sender().idle() && parts_->BasesAreCurrent()) {
    if (Status s = BeginCopy(); !s.ok()) return s;
  }
  if (step_ != Step::kCopying) return Ok();
  if (Status s = encoder_->copy().Step(done); !s.ok() || !encoder_->copy().ready()) return s;
  sender().JoinForRepair(to_.peer, order_.id, now);
  sender().Ask(this, false);
  step_ = Step::kAsked;
  return Ok();
}

Status RepairSource::TakeReport(Nanoseconds now, int* done) {
  const size_t before = received_.size();
  while (received_.size() < parts_->stream->parts().options->stream_ring_bytes &&
         ring_.NextInto(&record_))
    Append(&received_, record_);
  if (received_.size() == before) return Ok();
  ++*done;
  Status status = ParseRepairReport(received_, parts_->synced->session.pages(),
                                    RepairPagesMost(parts_->stream->parts()), &report_);
  if (!report_.has_value()) return status;
  figures_ = {.count = 1, .bytes = received_.size()};
  reported_at_ = now;
  step_ = Step::kReported;
  return Ok();
}

Status RepairSource::BeginCopy() {
  const StreamParts& parts = parts_->stream->parts();
  parts_->collect_epochs();
  const auto base = parts_->bases->Since(to_.peer);
  const SyncedGuest& synced = *parts_->synced;
  if (base == nullptr || base->changed.pages() != synced.session.pages() || !report_.has_value())
    return {"PAGE_SET", "it is not known what has changed since its last resync"};
  if (base->changed.Count() > RepairPagesMost(parts))
    return {"SYNC_MEMORY", "the guest has written too many pages"};
  PageSet pages = base->changed;
  if (!parts.options->ignores_backups_pages) {
    for (const ReportedPage& reported : report_->pages) pages.Set(reported.page);
  }
  auto copy = std::make_unique<GuestPages>(synced.session, synced.guest.memory, pages, true,
                                           &parts_->stream->aside());
  encoder_ = std::make_unique<RepairEncoder>(*report_, std::move(copy), parts.history->shape());
  step_ = Step::kCopying;
  return Ok();
}

void RepairSource::Collecting(Nanoseconds now) {
  collected_ = true;
  if (step_ == Step::kStreaming) FollowEpochs(now);
  if (step_ < Step::kAdmitted || step_ > Step::kAsked) return;
  // The backup waits for a new copy.
  sender().Dismiss(this);
  if (feed().Has(order_.id)) sender().Drop(to_.peer, Ok());
  step_ = Step::kReported;
}

void RepairSource::Taken(const Checkpoint& checkpoint, std::span<const PageRun> zeroed,
                         Nanoseconds now) {
  // Commands are carried out between two polls, so the grant may have been withdrawn just now.
  if (commit().RepairGranted(to_.peer) != order_.since || !feed().Has(order_.id)) return;
  commit().RepairReplaces(to_.peer, order_.since);
  epoch_ = sender().MakeEpoch(encoder_->PagesWith(checkpoint, sender().devices()));
  encoder_->Zeroed(zeroed);
  step_ = Step::kReading;
  taken_at_ = now;
  collected_ = false;
}

void RepairSource::Read(std::span<const uint64_t> pages, const std::byte* contents) {
  if (step_ == Step::kReading) encoder_->Read(pages, contents, epoch_->records.get());
}

void RepairSource::Ended(const Status& status) {
  failure_ = status;
  if (step_ == Step::kReading) {
    step_ = Step::kEncoding;
  } else if (failure_.ok()) {
    failure_ = {"SYNC_ABANDONED", "it was not granted at the checkpoint"};
  }
}

void RepairSource::StartEpochs(Nanoseconds now) {
  figures_.pages = encoder_->pages();
  figures_.equal = encoder_->equal();
  figures_.bytes += epoch_->records->bytes();
  sender().StartRepair(to_.peer, std::exchange(epoch_, nullptr), now);
  sender().Dismiss(this);
  encoder_.reset();
  step_ = Step::kStreaming;
}

void RepairSource::FollowEpochs(Nanoseconds now) {
  if (!feed().Has(order_.id)) return;
  const uint64_t predicted = commit().last_predicted();
  if (predicted > commit().RepairedUntil(to_.peer)) {
    calm_since_ = 0;
  } else if (calm_since_ == 0) {
    calm_since_ = now;
  }
  const bool expects =
      predicted > covered_before_ && (calm_since_ == 0 || now < calm_since_ + kCalm);
  const bool is_long = now >= ordered_at_ + kLongest;
  if (expects && !is_long && !collected_ && commit().RepairGranted(to_.peer) == order_.since)
    return;
  if (is_long) commit().CompareAgain();
  Close();
}

void RepairSource::Close() {
  feed().Close();
  const StreamFeed::Given last = feed().given();
  commit().RepairEnds(to_.peer, order_.id, last.number, last.compared_frames);
  order_.last = last.number;
  step_ = Step::kClosing;
  PostOrder();
}

// Until now the base was older than the backup's, which is safe.
void RepairSource::Succeed() {
  parts_->rebase(to_.peer, order_.last.value_or(0));
  RepairTotals& totals = parts_->totals;
  totals.count += figures_.count;
  totals.pages += figures_.pages;
  totals.equal += figures_.equal;
  totals.bytes += figures_.bytes;
  totals.reporting += reported_at_ - ordered_at_;
  totals.capturing += taken_at_ - reported_at_;
  totals.sending += held_at_ - taken_at_;
  step_ = Step::kIdle;
  received_.clear();
  report_.reset();
}

void RepairSource::Abort() {
  sender().Dismiss(this);
  if (feed().Has(order_.id)) sender().Drop(to_.peer, Ok());
  order_.last = 0;
  PostOrder();
  step_ = Step::kIdle;
  failure_ = Ok();
  received_.clear();
  report_.reset();
  encoder_.reset();
  epoch_.reset();
}

void RepairSource::Fail(const Status& why) {
  const StreamParts& parts = parts_->stream->parts();
  if (parts.replication->leading() && parts.replication->view() == order_.view) {
    commit().RepairFailed(to_.peer, order_.since);
    PlaneEvent& event = parts.events->Emit(PlaneEvent::Kind::kRepairFailed);
    event.peer = to_.peer;
    event.bytes = PlaneEvents::TextOf(why);
  }
  Abort();
}

// A former primary writes its acknowledgements to the same place.
void RepairSource::PostOrder() {
  const StreamParts& parts = parts_->stream->parts();
  order_waits_ = parts.replication->leading() && parts.replication->view() == order_.view &&
                 !orders_.Post(parts, to_, order_.AsAck());
}

Nanoseconds RepairSource::NextDeadline(Nanoseconds now) const {
  if (order_waits_ || step_ == Step::kCopying) return now + kRepairPollInterval;
  if (step_ == Step::kStreaming)
    return std::min(calm_since_ == 0 ? INT64_MAX : calm_since_ + kCalm, ordered_at_ + kLongest);
  if (step_ != Step::kIdle || commit().RepairGranted(to_.peer) == 0) return INT64_MAX;
  // Output that is overdue already waits for another backup.
  return commit().OverdueAt() > now ? commit().OverdueAt() : INT64_MAX;
}

}  // namespace falcon
