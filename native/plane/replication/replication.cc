// From the primary's log to every other log, to disk, and back as acknowledgements.
#include "plane/replication/replication.h"

#include <algorithm>
#include <atomic>
#include <cstring>
#include <utility>

#include "fabric/shared_copy.h"
#include "os/check.h"
#include "os/crc32c.h"
#include "plane/replication/quorum.h"

namespace falcon {
namespace {

constexpr size_t kRecordBytesMax =
    64 << 10;  // entries that travel as one record, unless one alone is larger
constexpr int kRecordsPerRound = 64;
constexpr size_t kDiskChunkBytes = 256 << 10;
// What the file of a log in memory may lag by, beside the writer's own time.
constexpr Nanoseconds kWalGather = kMillisecond;
constexpr size_t kWalGatherEntries = 1024;  // far below what the writer's queue holds
// How long a peer that takes nothing may keep entries in memory that others need the room of.
constexpr Nanoseconds kStuckMost = 50 * kMillisecond;
// Deferred entries take at most one part in so many of the log's memory, and of the entries that
// may wait for their commit. The rest of those is for what arrives during the commit.
constexpr size_t kDeferParts = 32;
constexpr size_t kDeferInflightParts = 4;

}  // namespace

Replication::Replication(const PlaneOptions& options, Clock* clock, Fabric* fabric, Wal* wal,
                         const RecoveredLog& recovered, PlaneEvents* events)
    : options_(options),
      clock_(clock),
      fabric_(fabric),
      wal_(wal),
      events_(events),
      log_(options.log_bytes, options.log_entries),
      record_(std::make_unique_for_overwrite<std::byte[]>(options.ring_bytes)) {
  promised_view_ = options.promised_view;
  will_force_ = options.force;
  log_.Restore(recovered);
  durable_op_ = wal_durable_op_ = wal_base_op_ = wal_handed_op_ = recovered.last_op;
  commit_op_ = recovered.base.op;
  SetMembers(options.members, (1u << options.members) - 1);
}

void Replication::Fail(const Status& why) {
  BecomeIdle();
  events_->Fail(why);
}

// The few words that tell, what is waited for most before the others. What an earlier connection
// has left at the start of a ring may say yes until the first that comes over this one.
bool Replication::HasNews() const {
  if (role_ == PlaneRole::kFollowing && peers_[primary_]->entries_in.MayHaveNext()) return true;
  if (!fabric_->IsQuiet() || pending_ != Pending::kNone) return true;
  const RegionLayout layout{options_.ring_bytes};
  const std::byte* region = fabric_->region(0).data();
  for (const auto& peer : peers_) {
    if (peer == nullptr || !peer->up) continue;
    const std::byte* words = region + layout.WordsAt(peer->id);
    const std::byte* ack = region + layout.AckAt(peer->id);
    if (LoadSharedWord(words + offsetof(PeerWords, sequence)) != peer->seen_sequence ||
        (peer->feeding && LoadSharedWord(ack + offsetof(PeerAck, mark)) != peer->seen_ack) ||
        peer->mail_in.MayHaveNext() || peer->marks_in.MayHaveNext())
      return true;
  }
  return WalDurableOp() != wal_durable_op_;
}

// What a commit waits for, before anything else is looked at: what was proposed since the last
// round, a backup's acknowledgement, and that it has come back. Most of it runs when the kernel has
// just been here, so calls count, and pages of code: each side's part but the fabric's is one
// function and one page, and what is rare is kept out of it (gnu::noinline).
int Replication::PollUrgent(Nanoseconds now) {
  if (role_ == PlaneRole::kFollowing) return FollowUrgently();
  return role_ == PlaneRole::kLeading ? LeadUrgently(now) : 0;
}

[[gnu::flatten, gnu::noinline, gnu::aligned(4096)]] int Replication::FollowUrgently() {
  const int records = TakeEntries();
  if (records == 0) return 0;
  NoteTaken();
  PostWords();
  return records;
}

[[gnu::flatten, gnu::noinline, gnu::aligned(4096)]] int Replication::LeadUrgently(Nanoseconds now) {
  const int fed = FeedPeers(false);
  if (fed > 0) RingPeers();
  int acks = 0;
  for (auto& peer : peers_) {
    if (peer != nullptr) acks += TakeAck(*peer, now);
  }
  if (acks > 0) AdvanceCommit();
  return acks + fed;
}

// ---- what peers say

int Replication::PollPeers(Nanoseconds now) {
  int done = 0;
  for (auto& peer : peers_) {
    if (peer == nullptr || !peer->up) continue;
    if (fabric_->State(peer->id) == PeerState::kBroken) {
      const std::string because = fabric_->BrokenBecause(peer->id);
      StreamBroken(peer->id, {"FABRIC_DOWN", because.empty() ? "the connection broke" : because});
      continue;
    }
    ReadWords(*peer);
    done += TakeAck(*peer, now);  // which may have waited for these words
    done += ReadMail(*peer);
    // Fed or not: what was posted holds the log's memory until it has left.
    NoteSent(*peer);
    if (peer->feeding && !peer->feed_waits)
      peer->window.Observe(peer->entries_out.position(), peer->entries_out.consumed(), now);
  }
  return done;
}

// ---- following: ring -> log

int Replication::TakeEntries() {
  PeerLink& peer = *peers_[primary_];
  int records = 0;
  while (records < kRecordsPerRound && role_ == PlaneRole::kFollowing) {
    if (received_.empty() && !CopyRecord(peer)) break;
    if (!TakeReceived()) break;
    ++records;
  }
  return records;
}

// What the primary's words say; entries say it, too.
int Replication::LearnCommit() {
  const PeerWords& words = peers_[primary_]->words;
  const Op known = words.leading_view == promised_view_ ? words.commit_op : 0;
  const Op commit = std::min(known, log_.last_op());
  if (commit <= commit_op_) return 0;
  commit_op_ = commit;
  return 1;
}

// True if a record that is not whole never will be. A slow network may take its time for it, but
// words that its writer wrote later are seen later. When its header is first seen, all words from
// before it are there; they are read by the second look.
bool Replication::StaysTorn(PeerLink& peer) {
  if (++peer.torn_looks == 2) peer.torn_sequence = peer.seen_sequence;
  return peer.torn_looks > 2 && peer.seen_sequence > peer.torn_sequence;
}

// Copies the next record out of the ring, and lets go of its place, if all its entries are whole.
bool Replication::CopyRecord(PeerLink& peer) {
  uint32_t last = 0;
  const auto copy = peer.entries_in.CopyNext({record_.get(), options_.ring_bytes}, &last);
  if (copy.empty()) return false;
  if (!EntriesAreWhole(copy, last)) {
    if (StaysTorn(peer)) StreamBroken(peer.id, {"PEER_STREAM", "a record stays torn"});
    return false;
  }
  received_ = copy;
  peer.torn_looks = 0;
  peer.entries_in.Consume();
  // The acknowledgement after the fsync reports the free space too, so one is usually enough.
  peer.unreported_bytes += copy.size();
  const bool repeated = ReadEntryHeader(copy).op <= log_.last_op();
  const size_t due = std::min(options_.ring_bytes / 8, FeedWindow::kReportedBytes);
  if (!options_.force || repeated || peer.unreported_bytes >= due) peer.ack_dirty = true;
  return true;
}

// False: the log has no room now (or the stream broke); the rest waits.
bool Replication::TakeReceived() {
  while (!received_.empty()) {
    const size_t bytes = EntryBytes(ReadEntryHeader(received_).payload_length);
    if (!AppendReceived(received_.first(bytes))) return false;
    received_ = received_.subspan(bytes);
  }
  return true;
}

bool Replication::AppendReceived(std::span<const std::byte> entry) {
  const EntryHeader header = ReadEntryHeader(entry);
  if (header.view > promised_view_)
    return StreamBroken(primary_, {"PEER_STREAM", "an entry of a later view"}), false;
  if (header.op <= log_.last_op()) {
    // Entries that this log already has may come again when the point of agreement was taken low.
    const bool same = header.op <= commit_op_ || ChecksumOf(header.op) == header.checksum;
    if (events_->failed()) return false;
    if (!same) StreamBroken(primary_, {"PEER_STREAM", "an entry contradicts the log"});
    return same;
  }
  if (header.op != log_.last_op() + 1 || header.previous != log_.last_checksum() ||
      header.view < log_.last_view()) {
    return StreamBroken(primary_, {"PEER_STREAM", "an entry does not continue the log"}), false;
  }
  const auto room = log_.Reserve(entry.size());
  if (room.empty()) return AskForRoom(), false;
  std::memcpy(room.data(), entry.data(), entry.size());
  log_.Commit(header);
  commit_op_ = std::max(commit_op_, std::min(header.commit_op, log_.last_op()));
  if (defers_ && header.kind != EntryKind::kFrame) Hurry();
  return true;
}

// ---- the WAL

void Replication::HandToWal() {
  while (wal_handed_op_ < log_.last_op()) {
    const uint64_t sequence = wal_->Append(log_.Entry(wal_handed_op_ + 1));
    if (sequence == 0) break;
    FALCON_CHECK(sequence == wal_sequence_ + 1);
    wal_sequence_ = sequence;
    ++wal_handed_op_;
  }
}

// A log in memory is durable where it was taken.
void Replication::NoteTaken() {
  if (options_.force || durable_op_ == log_.last_op()) return;
  durable_op_ = log_.last_op();
  MarkAck();
}

// After the posts of a round: waking the writer is a system call, and where processors are few the
// writer runs in place of this thread. A peer's way to an acknowledgement is the longer one. For
// the file of a log in memory nobody waits as long as no command does, so its writer gets what has
// gathered.
void Replication::WakeWal(Nanoseconds now) {
  if (wal_woken_sequence_ == wal_sequence_) return;
  const bool gathers = !options_.force && pending_ == Pending::kNone &&
                       now - wal_woken_at_ < kWalGather &&
                       wal_sequence_ - wal_woken_sequence_ < kWalGatherEntries;
  if (gathers) return;
  wal_woken_at_ = now;
  FlushWal();
}

void Replication::FlushWal() {
  if (wal_woken_sequence_ == wal_sequence_ || (defers_ && wal_woken_op_ >= due_op_)) return;
  wal_->Flush();
  wal_woken_sequence_ = wal_sequence_;
  wal_woken_op_ = wal_handed_op_;
}

void Replication::Hurry() {
  if (leading() && due_op_ < log_.last_op() && defers_ && commit_timer_.IsNext())
    commit_timer_.Start(log_.last_op(), clock_->Now());
  due_op_ = log_.last_op();
  deferred_since_ = 0;
}

void Replication::Defer(Nanoseconds most, Nanoseconds now) {
  defer_most_ = most;
  const bool may = most > 0;
  if (!may || !defers_) {
    Hurry();
    wal_woken_op_ = 0;
  }
  // Backups that defer must hear at once that commits are awaited. The reverse can wait.
  if (std::exchange(defers_, may) && !may && leading()) MarkWords();
  if (due_op_ == log_.last_op()) return;
  if (deferred_since_ == 0) deferred_since_ = now;
  if (now - deferred_since_ >= defer_most_ || log_.Fills(due_op_ + 1, kDeferParts) ||
      log_.last_op() - due_op_ >= options_.inflight_entries / kDeferInflightParts)
    Hurry();
}

int Replication::SendDeferred(uint32_t members) {
  if (members == 0) return 0;
  for (auto& peer : peers_) {
    if (peer != nullptr && (members >> peer->id & 1) != 0) peer->send_op = log_.last_op();
  }
  return FeedPeers(false);
}

Nanoseconds Replication::NextDeadline(Nanoseconds now) const {
  return deferred_since_ == 0 ? now + kSecond : deferred_since_ + defer_most_;
}

Op Replication::WalDurableOp() const {
  const uint64_t durable = wal_->durable();
  return wal_base_op_ + (durable - std::min(durable, wal_base_sequence_));
}

int Replication::PollWal() {
  if (const WalFault fault = wal_->fault(); fault != wal_fault_) {
    wal_fault_ = fault;
    if (fault != WalFault::kNone)
      events_->Emit(PlaneEvent::Kind::kStorageError).bytes = PlaneEvents::TextOf(wal_->failure());
  }
  if (options_.force != will_force_) options_.force = wal_->forces();
  const Op op = WalDurableOp();
  if (op == wal_durable_op_) return 0;
  FALCON_CHECK(op > wal_durable_op_ && op <= log_.last_op());
  wal_durable_op_ = op;
  // More may have been acknowledged while the log was in memory.
  if (options_.force && op > durable_op_) {
    durable_op_ = op;
    MarkAck();
  }
  return 1;
}

// Until the writer has forced what is behind, acknowledgements go on as before: nobody waits for
// it.
void Replication::SetForce(bool force) {
  options_.force = options_.force && force;
  will_force_ = force;
  wal_->SetForce(force);
}

// ---- leading: log -> peers

bool Replication::AppendOwn(EntryKind kind, std::span<const std::byte> payload) {
  const auto room = log_.Reserve(EntryBytes(payload.size()));
  if (room.empty()) return AskForRoom(), false;
  WriteEntry(room, promised_view_, log_.last_op() + 1, commit_op_, kind, log_.last_checksum(),
             payload);
  log_.Commit(ReadEntryHeader(room));
  ++entries_proposed_;
  if (!defers_ && commit_timer_.IsNext()) commit_timer_.Start(log_.last_op(), clock_->Now());
  if (defers_ && kind != EntryKind::kFrame) Hurry();
  return true;
}

void Replication::NoteSent(PeerLink& peer) {
  const uint64_t completed = fabric_->Completed(peer.id);
  while (peer.sent_tail != peer.sent_head &&
         peer.sent[peer.sent_tail % PeerLink::kSentSlots].ticket <= completed) {
    ++peer.sent_tail;
  }
}

// The log has no room while entries wait that may have left. A peer that takes nothing (its host
// hangs, and the connection has not broken) must not hold up the others: what it lacks is on disk.
void Replication::AskForRoom() {
  const Nanoseconds now = clock_->Now();
  for (const auto& one : peers_) {
    if (one == nullptr || !one->up || one->sent_head == one->sent_tail) continue;
    PeerLink& peer = *one;
    fabric_->RequestCompletion(peer.id);
    const bool anew = now - peer.full_at > kStuckMost / 2 || peer.stuck_tail != peer.sent_tail;
    if (anew) peer.stuck_since = now;
    peer.full_at = now;
    peer.stuck_tail = peer.sent_tail;
    const Op held_from = peer.sent[peer.sent_tail % PeerLink::kSentSlots].first_op;
    if (held_from > std::min(delivered_op_, wal_durable_op_))
      continue;  // it is not what is missing
    if (now - peer.stuck_since > kStuckMost)
      StreamBroken(peer.id, {"FABRIC_DOWN", "it takes nothing, and the log's memory is full"});
  }
}

// A stream starts only when everything posted earlier on the connection has left: then no old
// source can be overwritten while it is still being sent.
bool Replication::StartFeed(PeerLink& peer) {
  if (!HasLeft(peer.id, peer.feed_ticket)) return false;
  const RegionLayout layout{options_.ring_bytes};
  peer.entries_out.Reset(peer.connection, peer.feed_view, options_.ring_bytes,
                         {0, layout.RingAt(options_.self)});
  peer.window = {};
  peer.sent_head = peer.sent_tail = 0;
  peer.feed_waits = false;
  return true;
}

int Replication::FeedPeers(bool disk) {
  int posted = 0;
  for (auto& peer : peers_) {
    if (peer == nullptr || !peer->feeding || !peer->up) continue;
    if (peer->feed_waits && !StartFeed(*peer)) continue;
    const Op until = defers_ ? std::max(due_op_, peer->send_op) : log_.last_op();
    for (int i = 0; i < kRecordsPerRound && peer->next_op <= until; ++i) {
      const size_t room =
          peer->window.Room(peer->entries_out.position(), peer->entries_out.consumed());
      if (peer->next_op < log_.first_op()) {
        if (disk) posted += FeedFromDisk(*peer, room);
        break;
      }
      if (room == 0) break;
      const size_t space = peer->entries_out.Space();
      size_t count = 0;
      const auto run = log_.Run(peer->next_op, std::min({space, room, kRecordBytesMax}), &count);
      if (run.size() > space) break;
      const uint32_t last = ReadEntryHeader(log_.Entry(peer->next_op + count - 1)).checksum;
      if (!PostRecord(*peer, run, peer->next_op, count, last, true)) break;
      ++posted;
    }
  }
  return posted;
}

// The record is known by its last entry: whole entries of an earlier lap, still lying where new
// ones are about to land, must not be taken for them.
bool Replication::PostRecord(PeerLink& peer, std::span<const std::byte> entries, Op first_op,
                             size_t count, uint32_t last_checksum, bool from_memory) {
  if (from_memory && peer.sent_head - peer.sent_tail == PeerLink::kSentSlots) {
    fabric_->RequestCompletion(peer.id);
    return false;
  }
  if (!peer.entries_out.PostTagged(*fabric_, peer.id, entries, last_checksum).ok()) return false;
  if (from_memory) {
    peer.sent[peer.sent_head++ % PeerLink::kSentSlots] = {first_op, fabric_->Posted(peer.id)};
  }
  peer.next_op = first_op + count;
  peer.wrote = true;
  const RecordRingWriter& ring = peer.entries_out;
  if (ring.position() - ring.consumed() >= FeedWindow::kReportedBytes)
    peer.window.Observe(ring.position(), ring.consumed(), clock_->Now());
  ++records_posted_;
  return true;
}

int Replication::FeedFromDisk(PeerLink& peer, size_t room) {
  if (!HasLeft(peer.id, peer.disk_ticket)) return 0;
  const size_t space = peer.entries_out.Space();
  peer.disk_chunk.clear();
  // Without room, it only finds out whether the WAL still has the entry.
  const Op until = room == 0 ? peer.next_op : std::min(log_.first_op(), wal_durable_op_ + 1);
  const Status s =
      wal_->Read(peer.next_op, until, std::min({space, room, kDiskChunkBytes}), &peer.disk_chunk);
  if (!s.ok()) {
    peer.feeding = false;
    PlaneEvent& event = events_->Emit(PlaneEvent::Kind::kFeedLost);
    event.peer = peer.id;
    event.view = promised_view_;
    event.op = peer.generation;
    event.bytes = PlaneEvents::TextOf(s);
    return 0;
  }
  size_t count = 0;
  uint32_t last = 0;
  for (size_t at = 0; at < peer.disk_chunk.size(); ++count) {
    const auto header = ReadEntryHeader(std::span<const std::byte>(peer.disk_chunk).subspan(at));
    last = header.checksum;
    at += EntryBytes(header.payload_length);
  }
  if (count == 0 || peer.disk_chunk.size() > space) return 0;
  if (!PostRecord(peer, peer.disk_chunk, peer.next_op, count, last, false)) return 0;
  peer.disk_ticket = fabric_->Posted(peer.id);
  return 1;
}

void Replication::AdvanceCommit() {
  if (commit_op_ == log_.last_op()) return;
  std::array<Op, kMaxMembers> durable{};
  for (PeerId i = 0; i < members(); ++i) {
    if (!Votes(i)) continue;
    const PeerLink* peer = peers_[i].get();
    if (peer == nullptr) {
      durable[i] = durable_op_;
    } else if (peer->up && peer->feeding && peer->words.following_view == promised_view_) {
      durable[i] = std::min(peer->words.durable_op, log_.last_op());
    }
  }
  const Op op = ReachedBy(durable, members(), quorum_);
  // Entries of older views are committed only together with one of this view (Raft, figure 8).
  if (op < view_start_op_ || op <= commit_op_) return;
  commit_op_ = op;
  if (time_commits_) committed_at_ = clock_->Now();
  if (commit_timer_.IsCommittedBy(op)) commit_timer_.Stop(clock_->Now());
  MarkWords();
}

void Replication::SetEvictionFloor(Op delivered, Op paced) {
  delivered_op_ = std::min(delivered, commit_op_);
  paced_op_ = paced;
  Op floor = std::min(delivered_op_, wal_durable_op_);
  for (const auto& peer : peers_) {
    if (peer == nullptr || peer->sent_head == peer->sent_tail) continue;
    floor = std::min(floor, peer->sent[peer->sent_tail % PeerLink::kSentSlots].first_op - 1);
  }
  log_.SetFloor(floor);
}

void Replication::ReleaseWal(Op delivered) {
  // The ops of a rebased log say nothing about the old one, which the writer may still have.
  if (wal_->durable() < wal_base_sequence_) return;
  // Until the writer has cut the log, what it holds behind the cut is of the old one.
  const Op done = std::min({commit_op_, delivered, wal_durable_op_});
  wal_->Release(std::min(done, NeededFrom()), done);
  // A replica that returns agrees by a view that both know, so rows outlive the entries in memory;
  // only their number bounds them.
  if (log_.table().size() > kTableRowsMax) log_.PruneTable(std::min(done, log_.first_op() - 1));
}

void Replication::FillSnapshot(PlaneSnapshot* s) const {
  s->role = role_;
  s->promised_view = promised_view_;
  s->log_view = log_.last_view();
  s->last_op = log_.last_op();
  s->durable_op = durable_op_;
  s->forced = options_.force && durable_op_ <= wal_durable_op_;
  s->voters = voters_;
  s->commit_op = commit_op_;
  const LogPosition base = wal_->base();
  s->base = base.op < begun_.op ? begun_ : base;
  s->committed = CommittedPosition();
  for (const auto& peer : peers_) {
    if (peer == nullptr) continue;
    s->words_at[peer->id] = peer->words_at;
    s->acks[peer->id] = role_ == PlaneRole::kLeading && peer->up && peer->feeding &&
                        peer->words.following_view == promised_view_;
    s->acked[peer->id] = s->acks[peer->id] ? peer->words.durable_op : 0;
  }
  s->heard_view = heard_view_;
  s->heard_from = heard_from_;
  s->heard_at = heard_at_;
  s->heard_stretch = heard_stretch_;
  s->wal = wal_->counters();
  s->wal_fault = wal_fault_;
  s->due_op = std::min(due_op_, log_.last_op());
  s->entries_proposed = entries_proposed_;
  s->commit_times = commit_timer_.times();
  s->records_posted = records_posted_;
  s->mail_dropped = mail_dropped_;
}

}  // namespace falcon
