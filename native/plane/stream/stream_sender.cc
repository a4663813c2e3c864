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

void StreamSender::Admit(CheckpointReader* reader) {
  Withdraw();
  readers_.push_back({reader});
}

void StreamSender::Ask(CheckpointReader* reader, bool at_sync) {
  const auto admitted = std::ranges::find(readers_, reader, &Reader::reader);
  FALCON_CHECK(admitted != readers_.end() && idle());
  *admitted = {reader, Reader::State::kAsking, at_sync};
}

void StreamSender::Dismiss(CheckpointReader* reader) {
  std::erase_if(readers_, [reader](const Reader& one) { return one.reader == reader; });
}

bool StreamSender::HasReader(Reader::State state) const {
  return std::ranges::find(readers_, state, &Reader::state) != readers_.end();
}

std::vector<CheckpointReader*> StreamSender::MoveReaders(Reader::State from, Reader::State to) {
  std::vector<CheckpointReader*> moved;
  for (Reader& one : readers_) {
    if (one.state != from) continue;
    one.state = to;
    moved.push_back(one.reader);
  }
  return moved;
}

void StreamSender::FailReaders(const Status& why) {
  using enum Reader::State;
  for (const Reader::State state : {kAsking, kRequested, kReading}) {
    for (CheckpointReader* reader : MoveReaders(state, kBusy)) reader->Ended(why);
  }
}

void StreamSender::Synced(PeerId peer, bool passive, Nanoseconds now) {
  const Op since = parts_.port->held_op();
  FALCON_CHECK(since != 0 && !channel().outstanding());
  synced_branch_ = streaming() ? branch_ : since;
  synced_view_ = parts_.replication->view();
  if (!passive) return;
  Welcome(since, now);
  newcomer_ = true;
  feeds_[peer].Join(since, parts_.history->last() + 1);
  TellQemu();
}

bool StreamSender::CanRepair() const {
  return synced_branch_ != 0 && synced_view_ == parts_.replication->view() && channel().supported();
}

void StreamSender::JoinForRepair(PeerId peer, uint64_t repair, Nanoseconds now) {
  // Repairs are too short for anchors of their own.
  const Nanoseconds anchored_at = anchored_at_;
  Welcome(synced_branch_, now);
  anchored_at_ = anchored_at;
  feeds_[peer].JoinForRepair(repair);
  TellQemu();
}

void StreamSender::StartRepair(PeerId peer, const std::shared_ptr<Epoch>& epoch, Nanoseconds now) {
  // It also has the writes of earlier checkpoints, and those may have been flushed.
  EpochHeader header = header_;
  header.unflushed = 0;
  epoch->records->Finish(header);
  totals_.bytes += epoch->records->bytes();
  feeds_[peer].Start(epoch, now);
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
    Welcome(since, now);
    newcomer_ = true;
    feed.Continue(since, wanted);
    TellQemu();
    // The backup is in sync again with the first epoch, so that does not wait for output.
    output_since_ = now - wait_.longest();
  }
}

void StreamSender::Welcome(Op since, Nanoseconds now) {
  if (!streaming()) {
    branch_ = since;
    op_ = parts_.port->delivered_op();
    view_ = parts_.replication->view();
    covered_ = parts_.port->commit()->last();
    taken_at_ = anchored_at_ = flushed_at_ = now;
    output_since_ = 0;
    encoder_is_behind_ = true;
  }
  if (encoder_ == nullptr)
    encoder_ = std::make_unique<PageEncoder>(
        std::clamp<size_t>(channel().size().budget / 2, 1, kCachedPagesMost),
        parts_.history->shape().ram_pages, staging_bytes() / 2);
}

void StreamSender::TellQemu() {
  const uint64_t branch = Fed(false) == 0 ? 0 : branch_;
  if (std::exchange(told_branch_, branch) != branch) channel().SetStream(branch);
}

void StreamSender::Drop(PeerId peer, const Status& why) {
  if (peer >= feeds_.size() || !feeds_[peer].joined()) return;
  if (!feeds_[peer].repairs()) {
    PlaneEvent& event = parts_.events->Emit(PlaneEvent::Kind::kEpochFeedEnded);
    event.peer = peer;
    event.bytes = PlaneEvents::TextOf(why);
  }
  feeds_[peer].Leave();
  TellQemu();
  if (Fed(true) != 0) return;
  branch_ = 0;
  encoding_.reset();
}

void StreamSender::DropAll(const Status& why) {
  for (const StreamFeed& feed : feeds_) Drop(feed.peer(), why);
}

void StreamSender::Forget(const Status& why) {
  DropAll(why);
  FailReaders(why);
  reading_ = requested_all_ = false;
  devices_.Forget();
  synced_branch_ = 0;
}

void StreamSender::Withdraw() {
  if (channel().Withdraw() && requested_at_ == 0) requested_at_ = offered_at_;
}

int StreamSender::TakeAnswer(Nanoseconds now) {
  Withdraw();
  const Replication& replication = *parts_.replication;
  const bool serves = replication.leading() && parts_.port->running();
  if (!serves) flushed_at_ = now;
  const bool is_used = streaming() || reading_ || devices_.known() || !readers_.empty();
  if (is_used && (!serves || (streaming() && replication.view() != view_)))
    Forget({"LEADERSHIP_LOST", "the guest here is no longer the primary's"});
  // A guest that a session pauses owes nothing.
  if (!channel().outstanding() && (!streaming() || parts_.port->held_op() != 0)) requested_at_ = 0;
  if (!channel().Answered()) return 0;
  const bool was_flushing = taken_.flushing;
  channel().Take(&taken_);
  if (taken_.status == FALCON_CHECKPOINT_NOT_RUNNING) {
    MoveReaders(Reader::State::kRequested, Reader::State::kAsking);
    retry_at_ = now + kRetry;
    return 1;
  }
  const Nanoseconds requested_at = std::exchange(requested_at_, 0);
  if (!taken_.unflushed || was_flushing) flushed_at_ = now;
  const EpochLoad load = NotePages(now);
  if (!serves) return 1;
  Status status = StatusOf(taken_, zeroed_.size(), parts_.history->shape());
  if (status.ok()) devices_.Begin(taken_, requested_all_, parts_.history->last() + 1);
  if (status.ok() && streaming()) status = BeginEpoch(load, requested_at, now);
  if (!status.ok()) {
    DropAll(status);
    FailReaders(status);
    devices_.Forget();
    return 1;
  }
  reading_ = true;
  read_pages_ = 0;
  for (CheckpointReader* reader : MoveReaders(Reader::State::kRequested, Reader::State::kReading))
    reader->Taken(taken_, zeroed_, now);
  return 1;
}

EpochLoad StreamSender::NotePages(Nanoseconds now) {
  EpochHistory& history = *parts_.history;
  EpochLoad load{.pages = taken_.pages.size(), .began = now - taken_.pause};
  for (const uint64_t page : taken_.pages) history.Prefetch(page);
  writes_ = {};
  for (const uint64_t page : taken_.pages) {
    if (page < history.shape().ram_pages)
      ++(history.InLastEpoch(page) ? writes_.rewritten : writes_.fresh);
    history.Written(page, history.last() + 1);
  }
  load.rewritten = writes_.rewritten;
  zeroed_ = RangesOf(taken_, history.shape());
  for (const PageRun range : zeroed_) history.Written(range, history.last() + 1);
  history.ReportExtents();
  totals_.pages += taken_.pages.size();
  return load;
}

Status StreamSender::BeginEpoch(const EpochLoad& load, Nanoseconds requested_at, Nanoseconds now) {
  EpochHistory& history = *parts_.history;
  GuestPort& port = *parts_.port;
  const bool has_newcomer = std::exchange(newcomer_, false);
  head_.assign(sizeof header_, {});
  const bool whole = has_newcomer || HasReader(Reader::State::kRequested);
  if (Status s = port.CaptureEpoch(taken_, whole, &head_, now); !s.ok()) return s;
  NoteOutput(load.began);
  const bool anchor =
      history.disks_written() && now - anchored_at_ >= parts_.options->stream_anchor;
  if (anchor) anchored_at_ = now;
  const bool unflushed = taken_.unflushed || parts_.options->ignores_flushes;
  op_ = port.delivered_op();
  unlogged_frames_ = port.unlogged_frames();
  header_ = {.bytes = 0,
             .branch = branch_,
             .number = history.last() + 1,
             .op = op_,
             .port_bytes = head_.size() - sizeof header_,
             .device_bytes = taken_.device_bytes,
             .anchor = anchor ? 1U : 0U,
             .unflushed = unflushed ? 1U : 0U};
  history.Complete(header_, requested_at, Fed(true));
  for (const PageRun range : zeroed_) PageEncoder::AppendRange(range, &head_);
  load_ = load;
  taken_input_ = requested_input_;
  covered_ = port.commit()->last();
  compared_frames_ = port.commit()->compared_frames();
  // The first epoch of a repair is made for its backup alone.
  const bool is_shared = std::ranges::any_of(feeds_, &StreamFeed::open);
  const bool was_behind = std::exchange(encoder_is_behind_, !is_shared);
  if (is_shared && (was_behind || has_newcomer)) encoder_->Forget();
  if (is_shared) encoding_ = MakeEpoch(taken_.pages.size());
  // A backup takes the epoch only with the log up to its op.
  parts_.replication->SendDeferred(Fed(true));
  if (output_since_ != 0) wait_.Waited(output_since_ - taken_at_, load.began - output_since_);
  taken_at_ = now;
  output_since_ = 0;
  wait_.Paused(load.RepeatedPartOf(taken_.pause));
  ++totals_.epochs;
  totals_.pause += taken_.pause;
  return Ok();
}

std::shared_ptr<Epoch> StreamSender::MakeEpoch(size_t pages) {
  auto epoch = std::make_shared<Epoch>();
  epoch->number = header_.number;
  epoch->covered = covered_;
  epoch->input = taken_input_;
  epoch->op = header_.op;
  epoch->compared_frames = compared_frames_;
  epoch->records =
      std::make_unique<EpochRecords>(&memory_, parts_.options->stream_ring_bytes, head_, pages);
  epoch->load = load_;
  return epoch;
}

void StreamSender::ReadPages(Nanoseconds now) {
  const size_t first = read_pages_;
  read_pages_ = std::min(first + kPagesPerRound, taken_.pages.size());
  const auto pages = std::span(taken_.pages).subspan(first, read_pages_ - first);
  const std::byte* contents = taken_.contents + first * kPageBytes;
  devices_.Read(pages, contents);
  if (encoding_ != nullptr) {
    EpochRecords& records = *encoding_->records;
    records.Append(encoder_->Encode(pages, contents, parts_.history->shape(), records.room()));
    writes_.unchanged += encoder_->unchanged_ram();
  }
  for (const Reader& one : readers_) {
    if (one.state == Reader::State::kReading) one.reader->Read(pages, contents);
  }
  channel().FreeOvershoot(first, read_pages_);
  if (read_pages_ < taken_.pages.size()) return;
  reading_ = false;
  if (encoding_ != nullptr) FinishEpoch(now);
  for (CheckpointReader* reader : MoveReaders(Reader::State::kReading, Reader::State::kBusy))
    reader->Ended(Ok());
}

void StreamSender::FinishEpoch(Nanoseconds now) {
  const std::shared_ptr<Epoch> epoch = std::exchange(encoding_, nullptr);
  protection_.Encoded(writes_);
  epoch->records->Finish(header_);
  totals_.bytes += epoch->records->bytes();
  for (StreamFeed& feed : feeds_) {
    const bool is_behind =
        feed.backlog_bytes() > staging_bytes() && feed.backlog_epochs() > kEpochsInFlight;
    if (is_behind && !Throttles(feed))
      Drop(feed.peer(), {"SYNC_MEMORY", "it is too far behind the stream"});
    feed.Push(epoch, now);
  }
}

int StreamSender::Poll(Nanoseconds now) {
  int done = TakeAnswer(now);
  if (reading_) {
    ReadPages(now);
    ++done;
  }
  for (StreamFeed& feed : feeds_) {
    if (const Status status = feed.Poll(now, &done); !status.ok()) Drop(feed.peer(), status);
  }
  NoteQuorums(now);
  const uint32_t before = std::exchange(late_, Late(now));
  if ((late_ & ~before) != 0) parts_.events->Emit(PlaneEvent::Kind::kOutputWaits);
  return done;
}

// A backup that has joined after an epoch never acknowledges it.
void StreamSender::NoteQuorums(Nanoseconds now) {
  for (const StreamFeed& feed : feeds_) {
    Epoch* oldest = feed.oldest();
    if (oldest == nullptr || oldest->quorum_at != 0) continue;
    const auto holds = [oldest](const StreamFeed& other) { return other.Holds(oldest->number); };
    const auto holders = std::ranges::count_if(feeds_, holds);
    if (std::cmp_greater_equal(holders, parts_.replication->quorum() - 1)) oldest->quorum_at = now;
  }
}

uint32_t StreamSender::Fed(bool with_repairs) const {
  uint32_t fed = 0;
  for (const StreamFeed& feed : feeds_) {
    if (feed.joined() && (with_repairs || !feed.repairs())) fed |= 1U << feed.peer();
  }
  return fed;
}

uint32_t StreamSender::Late(Nanoseconds now) const {
  uint32_t late = 0;
  for (const StreamFeed& feed : feeds_) {
    if (feed.joined() && feed.Lag(now) > parts_.options->stream_late) late |= 1U << feed.peer();
  }
  return late;
}

// The guest runs during the last round of a resync, and must not outrun one that the VM needs.
bool StreamSender::Throttles(const StreamFeed& feed) const {
  const OutputCommit& commit = *parts_.port->commit();
  return commit.ReliesOn(feed.peer()) || (!feed.listens() && !commit.IsSpare(feed.peer()));
}

// While there is none, dirty pages gather in QEMU, which stalls the guest at its bound.
bool StreamSender::HasRoom() const {
  bool wanted = channel().under_pressure();
  for (const StreamFeed& feed : feeds_) {
    if (!feed.open()) continue;
    const bool full = feed.backlog_bytes() > staging_bytes() / 2;
    // Each epoch takes the output in the egress ring, whether or not there is room for it.
    const bool overflows =
        parts_.port->commit()->full() && feed.backlog_epochs() >= kEpochsInFlight;
    if (full && Throttles(feed)) return false;
    if ((overflows || feed.sending()) && parts_.port->commit()->ReliesOn(feed.peer())) return false;
    wanted = wanted || (!full && feed.backlog_epochs() < kEpochsInFlight);
  }
  return wanted;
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

// A checkpoint without output waits in full, since the guest may be about to respond.
Nanoseconds StreamSender::RemainingWait(Nanoseconds now) const {
  if (output_since_ == 0) return wait_.After(0);
  return std::max<Nanoseconds>(output_since_ + wait_.After(output_since_ - taken_at_) - now, 0);
}

void StreamSender::RequestIfDue(Nanoseconds now) {
  const GuestPort& port = *parts_.port;
  if (!streaming() && readers_.empty()) return;
  if (streaming()) {
    NoteOutput(now);
    channel().LimitPages(ClientsWait(now) ? limit_.pages() : 0);
    holds_disks_until_ = HoldDisksUntil(now);
    channel().HoldDisks(holds_disks_until_ != 0);
  }
  const Nanoseconds wait = RemainingWait(now);
  const bool is_due = !readers_.empty() || port.commit()->filling() || wait == 0;
  if (channel().outstanding() && is_due) channel().EndWait();
  if (!idle() || now < retry_at_ || parts_.events->full() || HasReader(Reader::State::kBusy))
    return;
  if (port.held_op() != 0 && std::ranges::none_of(readers_, &Reader::at_sync)) return;
  if (!readers_.empty()) return Request(0, now);
  if (!HasRoom()) return;
  if (output_since_ == 0 && !BoundReached(now)) return Offer(now);
  Request(channel().under_pressure() ? 0 : wait, now);
}

void StreamSender::Request(Nanoseconds wait, Nanoseconds now) {
  MoveReaders(Reader::State::kAsking, Reader::State::kRequested);
  if (requested_at_ == 0) requested_at_ = now;
  channel().Request(Prepare(wait));
}

// A checkpoint at the beginning of a flush lets the backups fsync while this host does.
void StreamSender::Offer(Nanoseconds now) {
  uint64_t occasions = 0;
  if (ClientsWait(now) && parts_.port->IsTransparent()) occasions |= FALCON_OFFER_OUTPUT;
  if (parts_.replication->forces() && Fed(false) != 0) occasions |= FALCON_OFFER_FLUSH;
  if (occasions == 0) return;
  offered_at_ = now;
  channel().Offer(occasions, Prepare(wait_.After(now - taken_at_)));
}

CheckpointRequest StreamSender::Prepare(Nanoseconds wait) {
  requested_input_ = input_;
  requested_all_ = newcomer_ || !devices_.known();
  // A reader counts the pages that stay writable as changes, so only a stream gains from them.
  const bool keep_writable = protection_.keeps_writable() && readers_.empty() && Fed(false) != 0;
  return {wait, requested_all_, keep_writable};
}

Nanoseconds StreamSender::NextDeadline(Nanoseconds now) const {
  if (std::ranges::any_of(feeds_, &StreamFeed::blocked)) return now + kBlockedLook;
  if ((!streaming() && readers_.empty()) || parts_.events->failed()) return now + kSecond;
  if (retry_at_ > now) return retry_at_;
  return streaming() && holds_disks_until_ != 0 ? holds_disks_until_ : now + kSecond;
}

void StreamSender::FillSnapshot(PlaneSnapshot* plane, Nanoseconds now) const {
  StreamSnapshot* snapshot = &plane->stream;
  snapshot->takes_checkpoints = channel().supported();
  snapshot->supported = channel().supported() && parts_.options->stream_ring_bytes > 0;
  snapshot->totals = totals_;
  snapshot->requested_at = requested_at_;
  // Epochs cease while only a backup that is far behind gets them.
  const bool recent = streaming() && now - taken_at_ < 2 * kEpochIdle;
  snapshot->unflushed = recent ? now - flushed_at_ : 0;
  snapshot->fed = Fed(false);
  snapshot->view_start = parts_.port->view_start();
  for (const StreamFeed& feed : feeds_) {
    if (!feed.joined() || feed.repairs()) continue;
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
