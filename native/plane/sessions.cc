#include "plane/sessions.h"

#include <algorithm>
#include <utility>

#include "os/check.h"
#include "pages/page_set_reader.h"

namespace falcon {
namespace {

// Between steps of the backlog, ordinary threads get the core of a realtime one.
constexpr Nanoseconds kBacklogRest = 200 * kMicrosecond;

}  // namespace

Sessions::Sessions(const PlaneOptions& options, Clock* clock, Fabric* fabric,
                   Replication* replication, GuestPort* port, PlaneEvents* events, Stream* stream)
    : clock_(clock),
      stream_(stream),
      bases_(&stream->aside()),
      repairs_({stream, &bases_, &backlog_, [this] { CollectEpochs(); },
                [this](PeerId peer, uint64_t epoch) { Rebase(peer, epoch); }}) {
  for (auto& lane : lanes_)
    lane = std::make_unique<SessionLane>(options, clock, fabric, replication, port, events, &bases_,
                                         &backlog_, stream, &repairs_);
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
  repairs_.SetCollecting(false, clock_->Now());
  if (guest_pages_ == 0) return;
  const auto log = std::make_shared<PageSetReader>();
  if (const Status s = log->Open(path, guest_pages_); !s.ok()) return LoseChanges(session, s);
  backlog_.Add([this, session, log] {
    PageSet changed;
    if (const Status s = log->Next(&changed); !s.ok()) {
      LoseChanges(session, s);
      return true;
    }
    CollectEpochs();
    stream_->History().Collected(changed);
    Changed(changed);
    return log->finished();
  });
}

void Sessions::LoseChanges(SessionId session, const Status& why) {
  bases_.ForgetAll();
  stream_->Forget();
  repairs_.Forget();
  Of(session).Failed(session, why);
  for (auto& lane : lanes_) lane->MissedChanges(why);
}

void Sessions::Changed(const PageSet& pages) {
  bases_.Changed(pages);
  for (auto& lane : lanes_) lane->Changed(pages);
}

void Sessions::CollectEpochs() {
  if (const auto pages = stream_->History().TakeUnreported()) Changed(*pages);
}

void Sessions::Rebase(PeerId peer, uint64_t epoch) {
  backlog_.Add([this, peer, epoch, next = size_t{0}]() mutable {
    const bool is_first = next == 0;
    if (is_first) CollectEpochs();
    const std::optional<PageSet> changed = stream_->History().ChangedSince(epoch, &next);
    if (!changed.has_value()) {
      bases_.Forget(peer);
      return true;
    }
    if (is_first) bases_.Restore(peer, changed->pages());
    bases_.Add(peer, *changed);
    return next == 0;
  });
}

void Sessions::Forget(size_t peer) {
  if (peer < kMaxMembers) return bases_.Forget(static_cast<PeerId>(peer));
  backlog_.Clear();
  bases_.ForgetAll();
  stream_->Forget();
  repairs_.Forget();
  // The guest may be another, or of another size.
  guest_pages_ = 0;
  for (auto& lane : lanes_) {
    lane->MissedChanges({"PAGE_SET", "the dirty log was restarted"});
    lane->DropParts();
  }
}

void Sessions::End() {
  backlog_.Clear();
  for (auto& lane : lanes_) lane->End();
}

int Sessions::Poll(Nanoseconds now) {
  if (stream_->unreported_is_large()) CollectEpochs();
  backlog_.Step();
  int done = repairs_.Poll(now);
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
  Nanoseconds next = now + (backlog_.empty() ? kSecond : kBacklogRest);
  next = std::min(next, repairs_.NextDeadline(now));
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
