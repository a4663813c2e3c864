#include "plane/stream/stream_sender.h"

#include <algorithm>
#include <cstring>
#include <utility>

namespace falcon {
namespace {

// Without output an epoch ends after these times. They bound the input that a failover replays, or
// loses if it is not logged.
constexpr Nanoseconds kEpochWithInput = 100 * kMillisecond;
constexpr Nanoseconds kEpochIdle = kSecond;
// A backup keeps the log since its checkpoint in memory: an epoch takes one part in so many.
constexpr size_t kLogParts = 32;
// More output is expected for so long after the last.
constexpr Nanoseconds kClientsStay = kSecond;
constexpr Nanoseconds kRetry = kMillisecond;
constexpr Nanoseconds kBlockedLook = 200 * kMicrosecond;
constexpr size_t kEpochsInFlight = 2;
constexpr size_t kPagesPerRound = 512;
constexpr size_t kCachedPagesMost = 8192;

Status StatusOf(const Checkpoint& checkpoint, size_t ranges, const GuestShape& shape) {
  if (checkpoint.status == FALCON_CHECKPOINT_TOO_LARGE)
    return {"SYNC_MEMORY", "a checkpoint is larger than the staging memory"};
  if (checkpoint.status != FALCON_CHECKPOINT_TAKEN)
    return {"GUEST_WRONG_STATE", "QEMU cannot take a checkpoint"};
  const auto inside = [&](uint64_t page) { return shape.Has(page, checkpoint.device_bytes); };
  const auto flagged = std::ranges::count_if(checkpoint.pages, GuestShape::IsRange);
  const auto pages = std::ranges::count_if(checkpoint.pages, inside);
  if (checkpoint.device_bytes > kDeviceBytesMax || std::cmp_not_equal(flagged, ranges) ||
      std::cmp_not_equal(flagged + pages, checkpoint.pages.size()))
    return {"VM_LINK", "a checkpoint has a page outside the guest"};
  return Ok();
}

// Those that are valid.
std::vector<PageRun> RangesOf(const Checkpoint& checkpoint, const GuestShape& shape) {
  std::vector<PageRun> ranges;
  for (size_t i = 0; i < checkpoint.pages.size(); ++i) {
    if (!GuestShape::IsRange(checkpoint.pages[i])) continue;
    uint64_t count = 0;
    std::memcpy(&count, checkpoint.contents + i * kPageBytes, sizeof count);
    const PageRun range = GuestShape::RangeOf(checkpoint.pages[i], count);
    if (shape.MayFollow(ranges, range)) ranges.push_back(range);
  }
  return ranges;
}

}  // namespace

StreamSender::StreamSender(const StreamParts& parts)
    : parts_(parts), memory_((channel().size().budget / 4 + 1) * kPageBytes) {
  const size_t places = parts.options->members + parts.options->spare_members;
  feeds_.reserve(places);
  for (size_t peer = 0; peer < places; ++peer)
    feeds_.emplace_back(parts, static_cast<PeerId>(peer), &limit_);
}

void StreamSender::Join(PeerId peer, const GuestShape& shape, Nanoseconds now) {
  GuestPort& port = *parts_.port;
  if (!channel().supported() || !parts_.replication->leading() || !port.running()) return;
  FALCON_CHECK(port.held_op() != 0 && !channel().outstanding());
  Welcome(port.held_op(), shape, now);
  feeds_[peer].Join(port.held_op(), parts_.history->last() + 1);
}

void StreamSender::Continue(Nanoseconds now) {
  const EpochHistory& history = *parts_.history;
  const Op since = parts_.port->view_start();
  // A branch is used once, and this view may have had a stream already.
  const bool fresh = view_ != parts_.replication->view() && !streaming();
  const bool able = channel().supported() && !channel().outstanding() && parts_.port->running();
  if (since == 0 || !fresh || !able || !history.exact()) return;
  const StreamOffer wanted{parts_.replication->view(), history.lineage().back().id, history.last()};
  for (StreamFeed& feed : feeds_) {
    const PeerId peer = feed.peer();
    if (peer == parts_.options->self || peer >= parts_.replication->members()) continue;
    if (!parts_.replication->peer(peer).up) continue;
    const std::optional<StreamAck> ack = ReadStreamAck(parts_, peer);
    if (!ack.has_value() || !wanted.IsIn(*ack, 0)) continue;
    Welcome(since, history.shape(), now);
    feed.Continue(since, wanted);
    // The backup is in sync again with the first epoch, so that does not wait for output.
    output_since_ = now - wait_.longest();
  }
}

void StreamSender::Welcome(Op since, const GuestShape& shape, Nanoseconds now) {
  if (!streaming()) {
    branch_ = op_ = since;
    view_ = parts_.replication->view();
    covered_ = parts_.port->commit()->last();
    taken_at_ = anchored_at_ = now;
    output_since_ = 0;
    parts_.history->Begin(shape);
    channel().SetStream(branch_);
  }
  if (encoder_ == nullptr)
    encoder_ = std::make_unique<PageEncoder>(
        std::clamp<size_t>(channel().size().budget / 2, 1, kCachedPagesMost), shape.ram_pages,
        staging_bytes() / 2);
  newcomer_ = true;
}

void StreamSender::Drop(PeerId peer, const Status& why) {
  if (peer >= feeds_.size() || !feeds_[peer].joined()) return;
  feeds_[peer].Leave();
  PlaneEvent& event = parts_.events->Emit(PlaneEvent::Kind::kEpochFeedEnded);
  event.peer = peer;
  event.bytes = PlaneEvents::TextOf(why);
  if (std::ranges::any_of(feeds_, &StreamFeed::joined)) return;
  branch_ = 0;
  encoding_.reset();
  channel().SetStream(0);
}

void StreamSender::DropAll(const Status& why) {
  for (const StreamFeed& feed : feeds_) Drop(feed.peer(), why);
}

int StreamSender::TakeAnswer(Nanoseconds now) {
  const Replication& replication = *parts_.replication;
  const bool serves = replication.leading() && parts_.port->running();
  if (!serves) flushed_at_ = now;
  if (streaming() && !(serves && replication.view() == view_))
    DropAll({"LEADERSHIP_LOST", "the guest here is no longer the primary's"});
  // A guest that a session pauses owes nothing.
  if (!channel().outstanding() && (!streaming() || parts_.port->held_op() != 0)) requested_at_ = 0;
  if (!channel().Answered()) return 0;
  channel().Take(&taken_);
  if (taken_.status == FALCON_CHECKPOINT_NOT_RUNNING) {
    retry_at_ = now + kRetry;
    return 1;
  }
  const Nanoseconds requested_at = std::exchange(requested_at_, 0);
  if (!taken_.unflushed) flushed_at_ = now;
  EpochHistory& history = *parts_.history;
  EpochLoad load{.pages = taken_.pages.size(), .began = now - taken_.pause};
  for (const uint64_t page : taken_.pages) history.Prefetch(page);
  for (const uint64_t page : taken_.pages) {
    if (history.InLastEpoch(page)) ++load.rewritten;
    history.Written(page, history.last() + 1);
  }
  zeroed_ = RangesOf(taken_, history.shape());
  for (const PageRun range : zeroed_) history.Written(range, history.last() + 1);
  history.ReportExtents();
  totals_.pages += taken_.pages.size();
  if (!streaming()) return 1;
  if (const Status status = BeginEpoch(load, requested_at, now); !status.ok()) DropAll(status);
  return 1;
}

Status StreamSender::BeginEpoch(const EpochLoad& load, Nanoseconds requested_at, Nanoseconds now) {
  EpochHistory& history = *parts_.history;
  GuestPort& port = *parts_.port;
  if (Status s = StatusOf(taken_, zeroed_.size(), history.shape()); !s.ok()) return s;
  const bool whole = std::exchange(newcomer_, false);
  if (whole) encoder_->Forget();
  std::vector<std::byte> bytes(sizeof header_);
  if (Status s = port.CaptureEpoch(taken_, whole, &bytes, now); !s.ok()) return s;
  const bool anchor =
      history.disks_written() && now - anchored_at_ >= parts_.options->stream_anchor;
  if (anchor) anchored_at_ = now;
  const bool unflushed =
      (taken_.unflushed || parts_.options->ignores_flushes) && AllFeeds(&StreamFeed::paces);
  op_ = port.delivered_op();
  unlogged_frames_ = port.unlogged_frames();
  header_ = {.bytes = 0,
             .branch = branch_,
             .number = history.last() + 1,
             .op = op_,
             .port_bytes = bytes.size() - sizeof header_,
             .device_bytes = taken_.device_bytes,
             .anchor = anchor ? 1U : 0U,
             .unflushed = unflushed ? 1U : 0U};
  history.Complete(header_, requested_at);
  for (const PageRun range : zeroed_) PageEncoder::AppendRange(range, &bytes);
  encoding_ = std::make_shared<Epoch>();
  encoding_->records = std::make_unique<EpochRecords>(&memory_, parts_.options->stream_ring_bytes,
                                                      bytes, taken_.pages.size());
  encoding_->number = header_.number;
  encoding_->op = op_;
  encoding_->input = taken_input_ = requested_input_;
  encoding_->load = load;
  // A backup takes the epoch only with the log up to its op.
  parts_.replication->SendDeferred(Fed());
  encoding_->covered = covered_ = port.commit()->last();
  encoded_pages_ = 0;
  taken_at_ = now;
  if (output_since_ != 0) wait_.Waited(now - taken_.pause - output_since_);
  output_since_ = 0;
  wait_.Paused(load.RepeatedPartOf(taken_.pause));
  ++totals_.epochs;
  totals_.pause += taken_.pause;
  return Ok();
}

void StreamSender::Encode(Nanoseconds now) {
  EpochRecords& records = *encoding_->records;
  const size_t first = encoded_pages_;
  const size_t until = std::min(first + kPagesPerRound, taken_.pages.size());
  records.Append(encoder_->Encode(std::span(taken_.pages).subspan(first, until - first),
                                  taken_.contents + first * kPageBytes, parts_.history->shape(),
                                  records.room()));
  encoded_pages_ = until;
  channel().FreeOvershoot(first, until);
  if (encoded_pages_ < taken_.pages.size()) return;
  records.Finish(header_);
  totals_.bytes += records.bytes();
  const std::shared_ptr<Epoch> epoch = std::exchange(encoding_, nullptr);
  for (StreamFeed& feed : feeds_) {
    if (feed.backlog_bytes() > staging_bytes() && feed.backlog_epochs() > kEpochsInFlight)
      Drop(feed.peer(), {"SYNC_MEMORY", "it is too far behind the stream"});
    feed.Push(epoch, now);
  }
}

int StreamSender::Poll(Nanoseconds now) {
  int done = TakeAnswer(now);
  if (encoding_ != nullptr) {
    Encode(now);
    ++done;
  }
  for (StreamFeed& feed : feeds_) {
    if (const Status status = feed.Poll(now, &done); !status.ok()) Drop(feed.peer(), status);
  }
  const uint32_t before = std::exchange(late_, Late(now));
  if ((late_ & ~before) != 0) parts_.events->Emit(PlaneEvent::Kind::kOutputWaits);
  return done;
}

uint32_t StreamSender::Fed() const {
  uint32_t fed = 0;
  for (const StreamFeed& feed : feeds_) fed |= feed.joined() ? 1U << feed.peer() : 0;
  return fed;
}

uint32_t StreamSender::Late(Nanoseconds now) const {
  uint32_t late = 0;
  for (const StreamFeed& feed : feeds_) {
    if (feed.joined() && feed.Lag(now) > parts_.options->stream_late) late |= 1U << feed.peer();
  }
  return late;
}

// While there is none, dirty pages gather in QEMU, which stalls the guest at its bound. So only
// backups that output relies on throttle it.
bool StreamSender::HasRoom() const {
  bool wanted = channel().under_pressure();
  for (const StreamFeed& feed : feeds_) {
    if (!feed.joined()) continue;
    const bool full = feed.backlog_bytes() > staging_bytes() / 2;
    // Each epoch takes the output in the egress ring, whether or not there is room for it.
    const bool overflows =
        parts_.port->commit()->full() && feed.backlog_epochs() >= kEpochsInFlight;
    if ((full || overflows || feed.sending()) && parts_.port->commit()->ReliesOn(feed.peer()))
      return false;
    wanted = wanted || (!full && feed.backlog_epochs() < kEpochsInFlight);
  }
  return wanted;
}

bool StreamSender::AllFeeds(bool (StreamFeed::*has)() const) const {
  return std::ranges::all_of(
      feeds_, [has](const StreamFeed& feed) { return !feed.joined() || (feed.*has)(); });
}

// The f fastest backups set the pace. A slower one falls behind, and leaves the in-sync set.
Nanoseconds StreamSender::HoldDisksUntil(Nanoseconds now) const {
  size_t relied = 0;
  size_t busy = 0;
  Nanoseconds first = INT64_MAX;
  for (const StreamFeed& feed : feeds_) {
    if (!feed.joined() || !parts_.port->commit()->ReliesOn(feed.peer())) continue;
    ++relied;
    if (feed.disks_ready_at() <= now) continue;
    ++busy;
    first = std::min(first, feed.disks_ready_at());
  }
  return busy == 0 || relied - busy >= parts_.replication->quorum() - 1 ? 0 : first;
}

bool StreamSender::ClientsWait(Nanoseconds now) const {
  return now < limits_until_ && std::ranges::any_of(feeds_, [this](const StreamFeed& feed) {
           return feed.joined() && parts_.port->commit()->ReliesOn(feed.peer());
         });
}

bool StreamSender::BoundReached(Nanoseconds now) const {
  if (channel().under_pressure()) return true;
  const GuestPort& port = *parts_.port;
  if (port.delivered_op() == op_ && port.unlogged_frames() == unlogged_frames_)
    return now - taken_at_ >= kEpochIdle;
  return now - taken_at_ >= kEpochWithInput || parts_.replication->log().Fills(op_ + 1, kLogParts);
}

bool StreamSender::HoldsOutput() const {
  return output_since_ != 0 || encoding_ != nullptr ||
         std::ranges::any_of(feeds_, [this](const StreamFeed& feed) {
           return feed.backlog_epochs() > 0 && parts_.port->commit()->ReliesOn(feed.peer());
         });
}

void StreamSender::NoteOutput(Nanoseconds now) {
  const uint64_t last = parts_.port->commit()->last();
  if (std::exchange(seen_, last) != last && HoldsOutput()) wait_.Overlapped();
  if (output_since_ == 0 && (last > covered_ || input_ > taken_input_)) output_since_ = now;
  if (output_since_ != 0) limits_until_ = now + kClientsStay;
}

void StreamSender::RequestIfDue(Nanoseconds now) {
  const GuestPort& port = *parts_.port;
  if (!streaming()) return;
  NoteOutput(now);
  channel().LimitPages(ClientsWait(now) ? limit_.pages() : 0);
  holds_disks_until_ = HoldDisksUntil(now);
  channel().HoldDisks(holds_disks_until_ != 0);
  if (channel().outstanding() && port.commit()->filling()) channel().EndWait();
  if (channel().outstanding() || encoding_ != nullptr || now < retry_at_) return;
  if (port.held_op() != 0 || parts_.events->full() || !HasRoom()) return;
  if (output_since_ == 0 && !BoundReached(now)) return;
  const Nanoseconds waited = output_since_ == 0 ? 0 : now - output_since_;
  const Nanoseconds wait = channel().under_pressure() ? 0 : wait_.next() - waited;
  channel().AllowZeroRanges(AllFeeds(&StreamFeed::takes_ranges));
  if (requested_at_ == 0) requested_at_ = now;
  requested_input_ = input_;
  channel().Request(std::max<Nanoseconds>(wait, 0), newcomer_);
}

Nanoseconds StreamSender::NextDeadline(Nanoseconds now) const {
  if (std::ranges::any_of(feeds_, &StreamFeed::blocked)) return now + kBlockedLook;
  if (!streaming() || parts_.events->failed()) return now + kSecond;
  if (retry_at_ > now) return retry_at_;
  return holds_disks_until_ != 0 ? holds_disks_until_ : now + kSecond;
}

void StreamSender::FillSnapshot(PlaneSnapshot* plane, Nanoseconds now) const {
  StreamSnapshot* snapshot = &plane->stream;
  snapshot->supported = channel().supported() && parts_.options->stream_ring_bytes > 0;
  snapshot->totals = totals_;
  snapshot->requested_at = requested_at_;
  // Epochs cease while only a backup that is far behind gets them.
  const bool recent = streaming() && now - taken_at_ < 2 * kEpochIdle;
  snapshot->unflushed = recent ? now - flushed_at_ : 0;
  snapshot->fed = Fed();
  snapshot->view_start = parts_.port->view_start();
  for (const StreamFeed& feed : feeds_) {
    if (!feed.joined()) continue;
    const uint32_t bit = 1U << feed.peer();
    // It produces no output, so only epochs count.
    plane->lag[feed.peer()] = std::max<Nanoseconds>(feed.Lag(now), 0);
    if (feed.continued()) snapshot->continued |= bit;
    // The guest here may have input that no log has, so only one of its own epochs will do.
    if (!feed.inherited() && parts_.port->commit()->HoldsAllReleased(feed.peer()))
      snapshot->current |= bit;
  }
}

}  // namespace falcon
