#include "plane/stream/stream.h"

#include <algorithm>
#include <utility>

namespace falcon {
namespace {

// A passive guest whose input takes one part in so many of the log's memory has to replay it.
constexpr size_t kReplayParts = 4;

}  // namespace

Stream::Stream(PlaneOptions options, Clock* clock, Fabric* fabric, Replication* replication,
               GuestPort* port, PlaneEvents* events)
    : options_(std::move(options)),
      clock_(clock),
      aside_(options_.digest_threads != 0),
      history_(events, &aside_),
      parts_{&options_, fabric, replication, port, events, &history_},
      sender_(parts_) {}

Status Stream::StandBy(const TransferOptions& session, std::span<const std::byte> state,
                       Op boot_op) {
  FALCON_CHECK(standby_ == nullptr || standby_->settled());
  if (options_.stream_ring_bytes == 0) return {"SYNC_PEER", "this replica cannot be passive"};
  Standby::Guest guest;
  if (Status s = guest.Open(session); !s.ok()) return s;
  guest.since = parts_.port->held_op();
  if (Status s = parts_.port->KeepState(state, boot_op, clock_->Now()); !s.ok()) {
    aside_.Do([memory = std::move(guest.memory)] {});
    return s;
  }
  aside_.Destroy(std::move(standby_));
  standby_ =
      std::make_unique<Standby>(parts_, session, std::move(guest), &aside_, &acks_, clock_->Now());
  return Ok();
}

void Stream::StandByForRepair(const TransferOptions& session, Standby::Guest guest) {
  FALCON_CHECK(standby_ == nullptr);
  const Nanoseconds now = clock_->Now();
  parts_.port->KeepOwnState(now);
  history_.ForgetLineage();
  standby_ = std::make_unique<Standby>(parts_, session, std::move(guest), &aside_, &acks_, now);
}

EpochHistory& Stream::History() {
  sender_.TakeAnswer(clock_->Now());
  return history_;
}

void Stream::Forget() {
  sender_.Forget({"PAGE_SET", "the dirty log was restarted"});
  History().Forget();
}

void Stream::Drop(PeerId peer) { sender_.Drop(peer, {"SYNC_ABANDONED", "the primary dropped it"}); }

void Stream::Settle(bool with_devices) {
  FALCON_CHECK(!settling_.has_value());
  sender_.TakeAnswer(clock_->Now());
  settling_ = with_devices;
  if (standby_ != nullptr) standby_->End();
}

void Stream::Activate() {
  const bool ready = standby_ != nullptr && standby_->settled();
  if (!ready || !parts_.port->passive()) return Answer({"GUEST_WRONG_STATE", "it is not passive"});
  const Status status = parts_.port->Activate(clock_->Now());
  // The primary of a later view has had no marks of the guest before.
  if (status.ok() && standby_->repair() != 0 && standby_->view() == parts_.replication->view())
    parts_.port->commit()->TellRepaired(standby_->repair(), standby_->accepted());
  Answer(status);
}

void Stream::Hold(bool patient) {
  FALCON_CHECK(!holding_.has_value());
  holding_ = patient;
}

void Stream::Release() {
  const bool held = standby_ != nullptr && standby_->Release();
  Answer(held ? Ok() : Status{"SYNC_MEMORY", "too many pages have changed during the test"});
}

void Stream::Answer(const Status& status) {
  PlaneEvent& event = parts_.events->Emit(PlaneEvent::Kind::kEpochSettled);
  event.op = parts_.port->kept_since();
  event.at = standby_ == nullptr ? 0 : standby_->epoch_at();
  if (!status.ok()) event.bytes = PlaneEvents::TextOf(status);
}

int Stream::PollStandby(Nanoseconds now) {
  // The target of a session reads its dirty log before it opens the session.
  if (!parts_.port->passive() && parts_.replication->role() == PlaneRole::kFollowing)
    history_.SetExact(false);
  const int done = standby_ == nullptr ? 0 : standby_->Poll(now);
  if (holding_.has_value() && (standby_ == nullptr || standby_->in_place())) {
    const bool has_epoch = standby_ != nullptr && standby_->epoch_at() != 0;
    Answer(has_epoch ? standby_->Hold(*holding_, now) : Ok());
    holding_.reset();
  }
  if (standby_ != nullptr && !standby_->settled()) return done;
  if (const std::optional<bool> with_devices = std::exchange(settling_, std::nullopt)) {
    const bool loads = *with_devices && standby_ != nullptr && standby_->epoch_at() != 0;
    // They hold the frames of the guest that the repair has replaced.
    if (loads && standby_->repair() != 0 && parts_.port->passive()) parts_.port->RestartRings();
    Answer(loads ? standby_->WriteDevices() : Ok());
  }
  // Unmapping takes as long as the memory is large.
  if (standby_ != nullptr && !parts_.port->passive()) aside_.Destroy(std::move(standby_));
  return done;
}

Nanoseconds Stream::NextDeadline(Nanoseconds now) const {
  const Nanoseconds next = sender_.NextDeadline(now);
  return standby_ == nullptr ? next : std::min(next, standby_->NextDeadline(now));
}

void Stream::FillSnapshot(PlaneSnapshot* plane) const {
  StreamSnapshot* snapshot = &plane->stream;
  const GuestPort& port = *parts_.port;
  const Nanoseconds now = clock_->Now();
  sender_.FillSnapshot(plane, now);
  snapshot->written_until = standby_ == nullptr ? now : standby_->disks().WrittenUntil(now);
  snapshot->lineage = history_.lineage();
  snapshot->disks_hang = standby_ != nullptr && standby_->disks_hang();
  snapshot->must_replay =
      port.passive() && parts_.replication->log().Fills(port.needed_op() + 1, kReplayParts);
}

}  // namespace falcon
