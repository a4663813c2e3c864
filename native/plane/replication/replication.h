// The replicated log of one replica: what goes from the primary's log to every other log, to disk,
// and back as acknowledgements, and what replicas say to each other beside it.
//
// It knows no guest and no gate. Roles, as commands set them:  idle --Lead--> leading
// idle --Follow--> following     any --Promise--> idle
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string_view>
#include <utility>
#include <vector>

#include "fabric/fabric.h"
#include "log/memory_log.h"
#include "log/wal.h"
#include "os/clock.h"
#include "plane/plane_events.h"
#include "plane/plane_types.h"
#include "plane/replication/peer_link.h"

namespace falcon {

class Replication {
 public:
  Replication(const PlaneOptions& options, Clock* clock, Fabric* fabric, Wal* wal,
              const RecoveredLog& recovered, PlaneEvents* events);

  // ---- connections.cc
  Status Connect(PeerId peer, uint64_t connection, std::string_view descriptor);
  // In place of a Connect that came to nothing before it got here: counts as one, and is told.
  void NotConnected(PeerId peer, const Status& why);
  void Disconnect(PeerId peer);
  // False: the mailbox is full, the message is dropped (every message is repeated by its sender).
  bool SendMail(PeerId peer, std::span<const std::byte> message);
  // With output.release `compared`. Following: what the guest here has said is told to the primary,
  // with the next PostMarks. Leading: what others have told.
  void SendMark(uint64_t since, const OutputMark& mark);
  int PostMarks();
  bool NextMark(PeerId* from, MarkRecord* record);
  // Who hears the marks: another number for each view, and for each connection to its primary.
  [[nodiscard]] uint64_t listener() const;
  // True if nothing is sent any more from where the post with this ticket was made; else it will
  // soon be.
  bool HasLeft(PeerId peer, uint64_t ticket);
  [[nodiscard]] const PeerLink& peer(PeerId id) const { return *peers_[id]; }

  // ---- side_channel.cc
  // As SendMail, and by the side channel too while the fabric is busy.
  void SendUrgent(PeerId peer, std::span<const std::byte> message);
  // A heartbeat, or its echo, has come by the side channel.
  void TakeBeat(PeerId peer, std::span<const std::byte> message);

  // ---- roles.cc
  // False: not of the view that was promised, and nothing has changed.
  bool Promise(View view);
  bool Lead(View view);
  // Cuts the log behind `agree_op`; or, with `base.op` > 0, which is then `agree_op`, begins it
  // anew there: the guest here must have ended.
  bool Follow(View view, PeerId primary, Op agree_op, const LogPosition& base);
  void BecomeIdle();
  // From now on ids are below `members`, and commits and leases take a majority of `voters` (bits).
  // The caller keeps successive majorities overlapping.
  void SetMembers(size_t members, uint32_t voters);
  [[nodiscard]] size_t members() const { return peers_.size(); }
  [[nodiscard]] size_t quorum() const { return quorum_; }
  void Feed(PeerId peer, View view, Op agree_op);
  // A command that waited for the log to be at rest is carried out when it is. What that did to the
  // log, for who takes entries out of it:
  enum class AtRest : uint8_t {
    kNothing,
    kDone,  // the log is as it was, or BeforeCut has been told
    kAnew,  // it begins anew behind its last_op()
  };
  AtRest Rest();
  // `listener` gets the last op that stays, while those behind it can still be read.
  void BeforeCut(std::function<void(Op)> listener) { before_cut_ = std::move(listener); }
  // True: this replica leads since now, and its view-start is in the log.
  bool FinishLead();
  [[nodiscard]] PlaneRole role() const { return role_; }
  [[nodiscard]] bool leading() const { return role_ == PlaneRole::kLeading; }
  [[nodiscard]] bool about_to_lead() const { return pending_ == Pending::kLead; }
  [[nodiscard]] View view() const { return promised_view_; }
  // When the lease ends that this replica granted last. No election timeout is earlier.
  [[nodiscard]] Nanoseconds GrantEndsAt(Nanoseconds lease) const {
    return heard_at_ + heard_stretch_ * lease;
  }
  [[nodiscard]] PeerId primary() const { return primary_; }  // following

  // ---- the log
  [[nodiscard]] const MemoryLog& log() const { return log_; }
  [[nodiscard]] std::span<std::byte> memory() { return log_.memory(); }
  [[nodiscard]] Op last_op() const { return log_.last_op(); }
  [[nodiscard]] Op commit_op() const { return commit_op_; }
  [[nodiscard]] Op view_start_op() const { return view_start_op_; }
  // Changes durability (PlaneOptions::force). PlaneSnapshot::forced tells when acknowledgements
  // mean that entries are on disk.
  void SetForce(bool force);
  [[nodiscard]] bool forces() const { return options_.force; }
  // Leading: appends an entry. False: no room now.
  bool AppendOwn(EntryKind kind, std::span<const std::byte> payload);
  [[nodiscard]] bool CanPropose() const {
    return leading() &&
           log_.last_op() - std::min(commit_op_, log_.last_op()) < options_.inflight_entries;
  }

  // While nobody waits for a commit, new frames gather for up to `most` before they are sent
  // and fsynced; 0: somebody waits. To be told in every round.
  void Defer(Nanoseconds most, Nanoseconds now);
  [[nodiscard]] bool defers() const { return defers_; }
  // Leading: posts what has gathered to these members (bits), and leaves its fsync deferred.
  int SendDeferred(uint32_t members);
  [[nodiscard]] Awaits PrimaryAwaits() const;
  [[nodiscard]] Nanoseconds NextDeadline(Nanoseconds now) const;

  // ---- the parts of a round, in their order (data_plane.cc)
  // What a commit waits for, before anything else is looked at.
  int PollUrgent(Nanoseconds now);
  int PollPeers(Nanoseconds now);
  int PollWal();
  // Following: what the primary's words say is committed.
  int LearnCommit();
  void NoteTaken();
  int FeedPeers(bool disk);
  void AdvanceCommit();
  void HandToWal();
  void PostWords();
  // Entries stay in memory until they are on disk, delivered here, and gone to those who are being
  // sent them.
  // `paced`: how far the guest here is for others who look whether it keeps up.
  void SetEvictionFloor(Op delivered, Op paced);
  // What is kept in memory of the entries behind `op` takes half of it.
  [[nodiscard]] bool IsFullBehind(Op op) const { return log_.IsHalfFull(op + 1); }
  // Leading: how far the guest of a member that follows has been given the log; nothing if it has
  // not been heard of just now.
  [[nodiscard]] std::optional<Op> DeliveredBy(PeerId member, Nanoseconds now) const;
  void WakeWal(Nanoseconds now);
  void FlushWal();
  void ReleaseWal(Op delivered);
  // Something of it is worth a round.
  [[nodiscard]] bool HasNews() const;

  // ---- heartbeats
  // Peers are told this round with the next words. While a majority acknowledges each round in
  // time, a witness is told only one in every `witness_rest`.
  void TellRound(uint64_t round, uint32_t stretch, Nanoseconds witness_rest);
  void SetWitness(bool witness) { witness_ = witness; }
  // The newest round that a quorum has acknowledged, this replica included.
  // Only members that wait at least `stretch` leases count.
  [[nodiscard]] uint64_t AcknowledgedRound(uint32_t stretch) const;
  // All peers get words soon.
  void MarkWords();

  // For measuring: from now on, when commit_op() moved last, as primary. What follows from a commit
  // in the same round comes after it.
  void TimeCommits() { time_commits_ = true; }
  [[nodiscard]] Nanoseconds committed_at() const { return committed_at_; }
  void FillSnapshot(PlaneSnapshot* snapshot) const;

 private:
  int FollowUrgently();
  int LeadUrgently(Nanoseconds now);

  // replication.cc: ring -> log -> disk -> acknowledgement -> commit
  void ReadWords(PeerLink& peer);
  int TakeAck(PeerLink& peer, Nanoseconds now);
  int ReadMail(PeerLink& peer);
  int TakeEntries();
  bool CopyRecord(PeerLink& peer);
  static bool StaysTorn(PeerLink& peer);
  bool TakeReceived();
  [[gnu::cold, gnu::noinline]] bool StartFeed(PeerLink& peer);
  bool PostRecord(PeerLink& peer, std::span<const std::byte> entries, Op first_op, size_t count,
                  uint32_t last_checksum, bool from_memory);
  [[gnu::cold, gnu::noinline]] void AskForRoom();
  bool AppendReceived(std::span<const std::byte> entry);
  [[gnu::cold, gnu::noinline]] void StreamBroken(PeerId peer, const Status& why);
  [[gnu::noinline]] int FeedFromDisk(PeerLink& peer, size_t room);
  [[nodiscard]] Op WalDurableOp() const;
  void TakeWords(PeerLink& peer, const PeerWords& words);
  // False: it is not acknowledged, or has been already.
  bool TakeHeartbeat(PeerLink& peer, View view, uint64_t round, uint16_t stretch);
  void NoteSent(PeerLink& peer);
  // Nothing that the log has now is deferred.
  [[gnu::noinline]] void Hurry();
  void MarkAck();
  void RingPeers();
  static constexpr size_t kTableRowsMax = 512;
  [[gnu::noinline]] void FillWords(const PeerLink& peer, PeerWords* words) const;
  void FillAck(const PeerLink& peer, PeerAck* ack) const;

  // side_channel.cc
  struct Beat;
  [[nodiscard]] bool IsBusy(Nanoseconds now);
  void RepeatRound();
  void EmitBeat(const PeerLink& peer, bool is_echo, uint64_t round, uint16_t stretch);
  void EmitUrgent(PeerId peer, std::span<const std::byte> message);

  // roles.cc
  void FinishPromise();
  AtRest FinishFollow();
  void BeginAnew();
  [[nodiscard]] bool LogAtRest() const;
  [[nodiscard, gnu::noinline]] uint32_t ChecksumOf(Op op);
  [[nodiscard]] LogPosition CommittedPosition() const;
  [[nodiscard]] Op NeededFrom() const;

  [[gnu::cold, gnu::noinline]] void Fail(const Status& why);
  [[nodiscard]] bool Votes(PeerId id) const { return (voters_ >> id & 1) != 0; }

  PlaneOptions options_;
  Clock* clock_;
  Fabric* fabric_;
  Wal* wal_;
  PlaneEvents* events_;
  MemoryLog log_;
  std::vector<std::unique_ptr<PeerLink>> peers_;  // null at self
  uint32_t voters_ = 0;
  size_t quorum_ = 1;

  PlaneRole role_ = PlaneRole::kIdle;
  View promised_view_ = 0;
  PeerId primary_ = 0;  // following
  Op commit_op_ = 0;
  Op durable_op_ = 0;
  Op delivered_op_ = 0, paced_op_ = 0;  // as SetEvictionFloor was told
  // Ops and WAL sequence numbers run in parallel between two cuts.
  uint64_t wal_sequence_ = 0;  // last appended
  uint64_t wal_base_sequence_ = 0;
  Op wal_base_op_ = 0;
  Op wal_handed_op_ = 0;  // last op that the WAL's queue took

  // A command that waits until the log is at rest.
  enum class Pending : uint8_t { kNone, kPromise, kFollow, kLead };
  Pending pending_ = Pending::kNone;
  Op pending_agree_ = 0;
  LogPosition pending_base_;
  std::function<void(Op)> before_cut_ = [](Op) {};
  LogPosition begun_;  // where the log began anew last, which its disk may not know yet
  PeerId pending_primary_ = 0;
  std::vector<std::byte> disk_buffer_;
  // A copy of the last record, and what of its entries is not in the log yet.
  const std::unique_ptr<std::byte[]> record_;
  std::span<const std::byte> received_;
  uint64_t wal_woken_sequence_ = 0;  // the writer was woken for what is up to here
  Nanoseconds wal_woken_at_ = 0;
  Op wal_durable_op_ = 0;   // written (and forced, if the options say so)
  bool will_force_ = true;  // as soon as the log's writer does
  WalFault wal_fault_ = WalFault::kNone;

  bool defers_ = false;
  Nanoseconds defer_most_ = 0;
  Op due_op_ = 0;  // while it defers: what is sent and fsynced all the same
  Op wal_woken_op_ = 0;
  Nanoseconds deferred_since_ = 0;  // 0: nothing is

  // leading
  Op view_start_op_ = 0;
  uint64_t round_ = 0;          // of the heartbeats that peers are told
  uint16_t stretch_ = 1;        // of that round
  uint64_t witness_round_ = 0;  // the last one that witnesses were told, and when
  Nanoseconds witness_round_at_ = 0;
  bool witness_ = false;
  bool time_commits_ = false;
  Nanoseconds committed_at_ = 0;
  CommitTimer commit_timer_;

  // heartbeats acknowledged
  View heard_view_ = 0;
  PeerId heard_from_ = 0;
  Nanoseconds heard_at_ = -1;
  uint64_t heard_round_ = 0;
  uint16_t heard_stretch_ = 1;

  // What the fabric had taken when the present window began.
  struct FabricLoad {
    Nanoseconds since = 0;
    uint64_t written_bytes = 0;
    Nanoseconds busy_until = 0;
  } load_;
  Nanoseconds next_repeat_ = 0;

  uint64_t entries_proposed_ = 0, records_posted_ = 0, mail_dropped_ = 0;
};

}  // namespace falcon
