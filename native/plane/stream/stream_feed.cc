#include "plane/stream/stream_feed.h"

#include <algorithm>
#include <utility>

namespace falcon {
namespace {

// The log and heartbeats share the connection, and get their turn in between.
constexpr int kRecordsPerRound = 4;
constexpr Nanoseconds kSlowLinkByte = 8;  // 1 Gb/s
constexpr uint64_t kDiskWaitMost = 500 * kMillisecond;

}  // namespace

void StreamFeed::Join(Op since, uint64_t first) {
  Leave();
  ReleaseSources();
  const PeerLink& link = parts_.replication->peer(to_.peer);
  const PlaneOptions& options = *parts_.options;
  to_.generation = link.generation;
  since_ = since;
  first_ = first;
  repairs_ = false;
  given_ = {};
  input_ = 0;
  window_ = {parts_.fabric, to_.peer};
  ring_.Reset(link.connection, since, options.stream_ring_bytes,
              {0, StreamLayout(options).RingAt(options.self)});
}

void StreamFeed::Continue(Op since, const StreamOffer& offer) {
  Join(since, offer.epoch + 1);
  offer_ = offer;
}

void StreamFeed::JoinForRepair(uint64_t repair) {
  Join(repair, UINT64_MAX);
  repairs_ = true;
}

void StreamFeed::Start(const std::shared_ptr<Epoch>& epoch, Nanoseconds now) {
  first_ = epoch->number;
  Push(epoch, now);
}

void StreamFeed::Leave() {
  since_ = 0;
  offer_.reset();
  backlog_.clear();
  posted_ends_.clear();
  backlog_bytes_ = posted_records_ = 0;
}

void StreamFeed::Push(const std::shared_ptr<Epoch>& epoch, Nanoseconds now) {
  if (!joined() || epoch->number < first_) return;
  if (backlog_.empty()) moved_at_ = now;
  given_ = {epoch->number, epoch->compared_frames};
  backlog_.push_back(epoch);
  backlog_bytes_ += epoch->records->bytes();
}

Status StreamFeed::Poll(Nanoseconds now, int* done) {
  ReleaseSources();
  if (!joined()) return Ok();
  if (!to_.IsUp(*parts_.replication)) return {"FABRIC_DOWN", "its connection has ended"};
  const std::optional<StreamAck> ack = ReadStreamAck(parts_, to_.peer);
  if (ack.has_value() && ack->since == since_ && *ack != seen_) {
    Acknowledge(*ack, now);
    ++*done;
    if (ack->ended != 0) return {"SYNC_ABANDONED", "it takes no more checkpoints"};
  }
  if (ack.has_value() && continued() && offer_->IsIn(*ack, 1))
    return {"SYNC_ABANDONED", "it takes no more checkpoints"};
  // A session has a timeout of its own.
  if (listens() && !backlog_.empty() && now - moved_at_ > parts_.options->stream_stuck)
    return {"SYNC_ABANDONED", "it does not acknowledge checkpoints"};
  *done += Post(now);
  return Ok();
}

// A backup whose disks fail still receives later epochs. That brings the oldest one no nearer.
bool StreamFeed::IsProgress(const StreamAck& ack) const {
  if (ack.since != seen_.since || ack.epoch != seen_.epoch || ack.syncs != seen_.syncs) return true;
  return posted_ends_.empty() || seen_.consumed < posted_ends_.front();
}

void StreamFeed::Acknowledge(const StreamAck& ack, Nanoseconds now) {
  if (IsProgress(ack)) moved_at_ = now;
  seen_ = ack;
  if (ack.has_disk_wait() && std::exchange(disk_wait_, ack.disk_wait) != ack.disk_wait)
    disks_ready_at_ = now + static_cast<Nanoseconds>(std::min(ack.disk_wait, kDiskWaitMost));
  ring_.SetConsumed(ack.consumed);
  while (!posted_ends_.empty() && backlog_.front()->number <= ack.epoch) {
    Epoch& epoch = *backlog_.front();
    if (epoch.holders == 0) limit_->Acknowledged(epoch.load, now);
    if (++epoch.holders == parts_.replication->quorum() - 1 && epoch.quorum_at == 0)
      epoch.quorum_at = now;
    if (repairs_) {
      parts_.port->commit()->RepairCovers(to_.peer, epoch.covered, epoch.op);
    } else {
      parts_.port->commit()->Streamed(to_.peer, since_, epoch.covered, epoch.op);
    }
    if (std::exchange(input_, epoch.input) != epoch.input) {
      PlaneEvent& event = parts_.events->Emit(PlaneEvent::Kind::kEpochCovers);
      event.peer = to_.peer;
      event.op = epoch.input;
    }
    backlog_bytes_ -= epoch.records->bytes();
    // It has arrived, so it has left. With verbs the completion may come much later.
    if (!leaving_.empty() && leaving_.front().epoch.get() == &epoch)
      parts_.fabric->RequestCompletion(to_.peer);
    backlog_.pop_front();
    posted_ends_.pop_front();
  }
}

int StreamFeed::Post(Nanoseconds now) {
  int records = 0;
  for (; records < kRecordsPerRound && blocked() && window_.Room(now) > 0; ++records) {
    const std::shared_ptr<Epoch>& epoch = posting();
    const auto record = epoch->records->record(posted_records_);
    const Status status = ring_.PostTagged(*parts_.fabric, to_.peer, record,
                                           epoch->records->checksum(posted_records_));
    // Even a post that fails may have queued a part.
    if (leaving_.empty() || leaving_.back().epoch != epoch) leaving_.push_back({epoch, 0});
    leaving_.back().ticket = parts_.fabric->Posted(to_.peer);
    if (!status.ok()) break;
    window_.Posted(record.size());
    if (++posted_records_ < epoch->records->count()) continue;
    if (!std::exchange(epoch->sent, true)) limit_->Sent(epoch->load, now);
    posted_ends_.push_back(ring_.position());
    posted_records_ = 0;
  }
  if (records > 0) parts_.fabric->Ring(to_.peer);
  return records;
}

void StreamFeed::ReleaseSources() {
  if (leaving_.empty()) return;
  if (!to_.IsUp(*parts_.replication)) return leaving_.clear();
  const uint64_t completed = parts_.fabric->Completed(to_.peer);
  while (!leaving_.empty() && leaving_.front().ticket <= completed) leaving_.pop_front();
}

bool StreamFeed::Holds(uint64_t epoch) const {
  if (!joined() || seen_.since != since_) return false;
  return epoch <= seen_.epoch || (!repairs_ && epoch < first_);
}

Nanoseconds StreamFeed::Lag(Nanoseconds now) const {
  if (backlog_.empty() || backlog_.front()->quorum_at == 0) return 0;
  const Epoch& epoch = *backlog_.front();
  // As long again as the others needed, as far as the size explains that.
  const Nanoseconds transmission = static_cast<Nanoseconds>(epoch.records->bytes()) * kSlowLinkByte;
  return now - epoch.quorum_at - std::min(epoch.quorum_at - epoch.load.began, transmission);
}

}  // namespace falcon
