#include "plane/sessions.h"

#include <algorithm>
#include <utility>

#include "os/check.h"

namespace falcon {

Sessions::Sessions(const PlaneOptions& options, Clock* clock, Fabric* fabric,
                   Replication* replication, GuestPort* port, PlaneEvents* events, Stream* stream)
    : stream_(stream) {
  for (auto& lane : lanes_)
    lane = std::make_unique<SessionLane>(options, clock, fabric, replication, port, events, &bases_,
                                         stream);
}

void Sessions::Open(TransferOptions options) {
  FALCON_CHECK(options.lane < kLanes && (options.source || options.lane == 0));
  // A target's regions have the numbers of a source's inboxes.
  for (size_t lane = 1; lane < kLanes && !options.source; ++lane) lanes_[lane]->CloseAny();
  CollectEpochs();
  stream_->History().SetExact(false);
  guest_pages_ = options.pages();
  SessionLane& lane = *lanes_[options.lane];
  lane.Open(std::move(options));
}

SessionLane& Sessions::Of(SessionId session) {
  for (auto& lane : lanes_) {
    if (lane->Has(session)) return *lane;
  }
  return *lanes_[0];
}

void Sessions::Collected(SessionId session, const std::string& path) {
  if (guest_pages_ == 0) return;
  PageSet changed(guest_pages_);
  if (const Status status = changed.LoadFile(path); !status.ok()) {
    bases_.ForgetAll();
    stream_->Forget();
    Of(session).Failed(session, status);
    for (auto& lane : lanes_) lane->MissedChanges(status);
    return;
  }
  CollectEpochs();
  stream_->History().Collected(changed);
  Changed(changed);
}

void Sessions::Changed(const PageSet& pages) {
  bases_.Changed(pages);
  for (auto& lane : lanes_) lane->Changed(pages);
}

void Sessions::CollectEpochs() {
  if (const auto pages = stream_->History().TakeUnreported()) Changed(*pages);
}

void Sessions::Rebase(PeerId peer, uint64_t epoch) {
  CollectEpochs();
  std::optional<PageSet> changed = stream_->History().ChangedSince(epoch);
  if (!changed.has_value()) return bases_.Forget(peer);
  bases_.Restore(peer, std::move(*changed));
}

void Sessions::Forget(size_t peer) {
  if (peer < kMaxMembers) return bases_.Forget(static_cast<PeerId>(peer));
  bases_.ForgetAll();
  stream_->Forget();
  // The guest may be another, or of another size.
  guest_pages_ = 0;
  for (auto& lane : lanes_) {
    lane->MissedChanges({"PAGE_SET", "the dirty log was restarted"});
    lane->DropParts();
  }
}

void Sessions::End() {
  for (auto& lane : lanes_) lane->End();
}

int Sessions::Poll(Nanoseconds now) {
  int done = 0;
  for (auto& lane : lanes_) done += lane->Poll(now);
  return done;
}

void Sessions::LetLeave() {
  for (auto& lane : lanes_) lane->LetLeave();
}

bool Sessions::active() const {
  return std::ranges::any_of(lanes_, [](const auto& lane) { return lane->active(); });
}

Nanoseconds Sessions::NextDeadline(Nanoseconds now) const {
  Nanoseconds next = now + kSecond;
  for (const auto& lane : lanes_) next = std::min(next, lane->NextDeadline(now));
  return next;
}

bool Sessions::StandsBehind(Op op, std::span<const std::byte> payload) {
  return std::ranges::any_of(lanes_, [&](auto& lane) { return lane->StandsBehind(op, payload); });
}

bool Sessions::Spares(PeerId peer) const {
  return std::ranges::any_of(lanes_, [peer](const auto& lane) { return lane->Spares(peer); });
}

}  // namespace falcon
