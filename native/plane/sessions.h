// The sessions of state transfer and verification that run on this replica, and its repairs.
//
// A source runs up to kLanes at once, each with another peer, so that a checkpoint need not wait
// for an initial sync. A target runs one. Sessions share the guest's dirty log; the engine lets
// only one of them pause the guest at a time.
#pragma once

#include <array>
#include <memory>
#include <span>
#include <string>

#include "plane/session_lane.h"

namespace falcon {

class Sessions final : public SyncWatcher {
 public:
  // All arguments outlive the sessions.
  Sessions(const PlaneOptions& options, Clock* clock, Fabric* fabric, Replication* replication,
           GuestPort* port, PlaneEvents* events, Stream* stream);

  // Ends the session that had the lane. A target's session ends all others too.
  void Open(TransferOptions options);
  // The lane that runs the session; the first lane if none does.
  [[nodiscard]] SessionLane& Of(SessionId session);
  // QEMU is about to be asked for its dirty log. Collected or Forget must follow.
  void Collecting() { repairs_.SetCollecting(true, clock_->Now()); }
  // The file holds the pages that were written since the last collection, by any session. This and
  // Rebase take several polls if much has changed. Sessions that need the result wait for that.
  void Collected(SessionId session, const std::string& path);
  // The common point with the peer is this epoch of the stream, which both have had.
  void Rebase(PeerId peer, uint64_t epoch);
  // Forgets the common point with a peer; kMaxMembers or more: with all.
  void Forget(size_t peer);
  [[nodiscard]] Repairs& repairs() { return repairs_; }
  [[nodiscard]] const Repairs& repairs() const { return repairs_; }
  // As SessionLane's, for all lanes.
  void End();
  int Poll(Nanoseconds now);
  void LetLeave();
  [[nodiscard]] bool active() const;
  [[nodiscard]] Nanoseconds NextDeadline(Nanoseconds now) const;

  bool StandsBehind(Op op, std::span<const std::byte> payload) override;
  [[nodiscard]] bool Spares(PeerId peer) const override;

 private:
  void Changed(const PageSet& pages);
  void LoseChanges(SessionId session, const Status& why);
  void CollectEpochs();

  Clock* clock_;
  Stream* stream_;
  TransferBases bases_;     // before the lanes, which use it
  StepQueue backlog_;       // of changes that the bases and the lanes lack so far
  size_t guest_pages_ = 0;  // 0: no session was opened for this guest
  Repairs repairs_;
  std::array<std::unique_ptr<SessionLane>, kLanes> lanes_;
};

}  // namespace falcon
