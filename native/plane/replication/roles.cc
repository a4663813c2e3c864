// From one role to the next: commands that wait until the log is at rest, when all of it is on disk
// and nothing is under way.
#include <algorithm>
#include <bit>
#include <limits>

#include "os/check.h"
#include "plane/replication/replication.h"

namespace falcon {

void Replication::BecomeIdle() {
  role_ = PlaneRole::kIdle;
  pending_ = Pending::kNone;
  received_ = {};
  Defer(0, 0);
  commit_timer_.Cancel();
  for (auto& peer : peers_) {
    if (peer != nullptr) peer->feeding = false;
  }
  MarkWords();
}

void Replication::SetMembers(size_t members, uint32_t voters) {
  FALCON_CHECK(members <= options_.members + options_.spare_members);
  FALCON_CHECK(voters != 0 && voters >> members == 0);
  // Links stay when members leave: events are told apart by their generations.
  for (auto id = static_cast<PeerId>(peers_.size()); id < members; ++id)
    peers_.push_back(id == options_.self ? nullptr : std::make_unique<PeerLink>(id));
  voters_ = voters;
  quorum_ = static_cast<size_t>(std::popcount(voters)) / 2 + 1;
}

bool Replication::Promise(View view) {
  if (view < promised_view_ || events_->failed()) return false;
  BecomeIdle();
  promised_view_ = view;
  pending_ = Pending::kPromise;
  return true;
}

bool Replication::Lead(View view) {
  if (view != promised_view_ || events_->failed()) return false;
  FALCON_CHECK(view > log_.last_view());
  BecomeIdle();
  pending_ = Pending::kLead;
  return true;
}

bool Replication::Follow(View view, PeerId primary, Op agree_op, const LogPosition& base) {
  FALCON_CHECK(primary < peers_.size() && peers_[primary] != nullptr);
  if (view != promised_view_ || events_->failed() || !peers_[primary]->up) return false;
  BecomeIdle();
  pending_ = Pending::kFollow;
  pending_agree_ = agree_op;
  pending_base_ = base;
  pending_primary_ = primary;
  return true;
}

void Replication::Feed(PeerId id, View view, Op agree_op) {
  FALCON_CHECK(id < peers_.size() && peers_[id] != nullptr);
  PeerLink& peer = *peers_[id];
  if (role_ != PlaneRole::kLeading || view != promised_view_ || !peer.up) return;
  if (peer.feed_view == view) {
    // Its records of the first time still lie in the ring, valid: a stream is a new one only on a
    // new connection.
    StreamBroken(id, {"PEER_STREAM", "fed again in one view"});
    return;
  }
  peer.feeding = true;
  peer.feed_waits = true;
  peer.feed_ticket = fabric_->Posted(id);
  peer.feed_view = view;
  peer.next_op = agree_op + 1;
  peer.send_op = 0;
}

bool Replication::LogAtRest() const {
  return wal_handed_op_ == log_.last_op() && wal_->durable() == wal_sequence_ &&
         wal_durable_op_ == log_.last_op();
}

uint32_t Replication::ChecksumOf(Op op) {
  if (op == 0) return 0;
  if (op == log_.last_op()) return log_.last_checksum();
  if (log_.Holds(op)) return ReadEntryHeader(log_.Entry(op)).checksum;
  if (const LogPosition base = wal_->base(); op == base.op) return base.checksum;
  disk_buffer_.clear();
  if (Status s = wal_->Read(op, op + 1, 0, &disk_buffer_); !s.ok() || !EntryIsWhole(disk_buffer_)) {
    Fail({"WAL_READ", "op " + std::to_string(op) + ": " + s.detail()});
    return 0;
  }
  return ReadEntryHeader(disk_buffer_).checksum;
}

Replication::AtRest Replication::Rest() {
  if (pending_ == Pending::kNone || pending_ == Pending::kLead) return AtRest::kNothing;
  HandToWal();
  NoteTaken();
  if (!LogAtRest()) return AtRest::kNothing;
  const Pending what = pending_;
  pending_ = Pending::kNone;
  if (what == Pending::kFollow) return FinishFollow();
  FinishPromise();
  return AtRest::kDone;
}

void Replication::FinishPromise() {
  PlaneEvent& event = events_->Emit(PlaneEvent::Kind::kPromised);
  event.view = promised_view_;
  event.op = log_.last_op();
  event.last_view = log_.last_view();
  event.commit_op = commit_op_;
  event.at = heard_at_;
  event.numbers[0] = heard_stretch_;
  event.table = log_.table();
}

// The log begins anew behind an entry that is committed and that this replica has never had; what
// it had is given up. On disk the change is one rename, so all that is needed here is to wait for
// it.
void Replication::BeginAnew() {
  const LogPosition base = pending_base_;
  FALCON_CHECK(base.op >= commit_op_ && base.view <= promised_view_);
  const uint64_t sequence = wal_->Rebase(base);
  FALCON_CHECK(sequence == wal_sequence_ + 1);
  wal_base_sequence_ = wal_sequence_ = sequence;
  FlushWal();
  log_.Rebase(base);
  begun_ = base;
  wal_base_op_ = wal_handed_op_ = wal_durable_op_ = durable_op_ = base.op;
  commit_op_ = base.op;
  pending_base_ = {};
  pending_agree_ = base.op;
  pending_ = Pending::kFollow;
}

LogPosition Replication::CommittedPosition() const {
  if (!log_.Holds(commit_op_)) return {.op = commit_op_, .view = 0, .checksum = 0};
  const EntryHeader header = ReadEntryHeader(log_.Entry(commit_op_));
  return {.op = header.op, .view = header.view, .checksum = header.checksum};
}

// The first op that somebody who is being sent entries still has to be sent.
Op Replication::NeededFrom() const {
  Op needed = std::numeric_limits<Op>::max();
  for (const auto& peer : peers_) {
    if (peer != nullptr && peer->feeding && peer->up) needed = std::min(needed, peer->next_op);
  }
  return needed;
}

Replication::AtRest Replication::FinishFollow() {
  PeerLink& peer = *peers_[pending_primary_];
  if (!peer.up) return AtRest::kDone;
  if (pending_base_.op > 0) {
    BeginAnew();
    return AtRest::kAnew;
  }
  // What is committed here stands in the log of every later primary: never cut below it.
  const Op agree = std::min(std::max(pending_agree_, commit_op_), log_.last_op());
  if (agree < log_.last_op()) {
    const uint32_t checksum = ChecksumOf(agree);
    if (events_->failed()) return AtRest::kDone;
    before_cut_(agree);
    log_.CutAfter(agree, checksum);
    wal_base_sequence_ = wal_sequence_;
    wal_base_op_ = wal_handed_op_ = wal_durable_op_ = durable_op_ = agree;
  }
  const RegionLayout layout{options_.ring_bytes};
  primary_ = pending_primary_;
  peer.entries_in.Reset(peer.connection, promised_view_,
                        fabric_->region(0).subspan(layout.RingAt(primary_), options_.ring_bytes));
  peer.torn_looks = 0;
  role_ = PlaneRole::kFollowing;
  peer.words_dirty = true;
  events_->Emit(PlaneEvent::Kind::kFollowing).view = promised_view_;
  return AtRest::kDone;
}

bool Replication::FinishLead() {
  if (pending_ != Pending::kLead || !LogAtRest()) return false;
  role_ = PlaneRole::kLeading;
  const std::byte self[1] = {static_cast<std::byte>(options_.self)};
  view_start_op_ = log_.last_op() + 1;
  if (!AppendOwn(EntryKind::kViewStart, self)) {
    // The log is at rest, so all of it can be evicted but what waits for delivery: retried next
    // round.
    role_ = PlaneRole::kIdle;
    return false;
  }
  pending_ = Pending::kNone;
  PlaneEvent& event = events_->Emit(PlaneEvent::Kind::kLeading);
  event.view = promised_view_;
  event.op = view_start_op_;
  return true;
}

}  // namespace falcon
