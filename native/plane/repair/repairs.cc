#include "plane/repair/repairs.h"

#include <algorithm>
#include <utility>

namespace falcon {

Repairs::Repairs(RepairParts parts) : parts_(std::move(parts)) {
  const PlaneOptions& options = *parts_.stream->parts().options;
  for (size_t peer = 0; peer < options.members + options.spare_members; ++peer) {
    if (peer != options.self)
      sources_.push_back(std::make_unique<RepairSource>(&parts_, static_cast<PeerId>(peer)));
  }
}

bool Repairs::IsPossible() const {
  const StreamParts& parts = parts_.stream->parts();
  return parts.options->stream_ring_bytes > 0 && parts.port->commit() != nullptr;
}

void Repairs::Synced(const TransferOptions& session, Op since) {
  if (!IsPossible() || session.ram_bytes == 0) return;
  auto synced = std::make_shared<SyncedGuest>();
  synced->session = session;
  synced->since = since;
  // They are the lane's, which gives them back after a while.
  synced->session.parts.reset();
  const bool opened = synced->guest.Open(session).ok();
  Replace(opened ? std::move(synced) : nullptr);
}

void Repairs::Forget() {
  parts_.collecting = false;
  Replace(nullptr);
}

// Unmapping takes as long as the memory is large.
void Repairs::Replace(std::shared_ptr<SyncedGuest> synced) {
  target_.Forget();
  parts_.synced.swap(synced);
  if (synced != nullptr) parts_.stream->aside().Do([before = std::move(synced)] {});
}

void Repairs::SetCollecting(bool collecting, Nanoseconds now) {
  parts_.collecting = collecting;
  if (!collecting || !IsPossible()) return;
  for (const auto& source : sources_) source->Collecting(now);
}

int Repairs::Poll(Nanoseconds now) {
  if (!IsPossible()) return 0;
  const bool leads = parts_.stream->parts().replication->leading();
  int done = target_.Poll();
  for (const auto& source : sources_) {
    if (leads || source->active()) done += source->Poll(now);
  }
  return done;
}

Nanoseconds Repairs::NextDeadline(Nanoseconds now) const {
  if (!IsPossible() || parts_.stream->parts().events->failed()) return INT64_MAX;
  Nanoseconds next = target_.NextDeadline(now);
  for (const auto& source : sources_) next = std::min(next, source->NextDeadline(now));
  return next;
}

}  // namespace falcon
