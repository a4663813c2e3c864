#include "plane/repair/repair_target.h"

#include <algorithm>
#include <utility>

#include "os/bytes.h"
#include "plane/repair/repair_pace.h"

namespace falcon {

Standby* RepairTarget::standby() const {
  Standby* standby = parts_->stream->standby();
  return standby != nullptr && standby->repair() == order_.id ? standby : nullptr;
}

int RepairTarget::Poll() {
  const StreamParts& parts = parts_->stream->parts();
  const Step before = step_;
  int done = 0;
  if (step_ == Step::kIdle) TakeOrder();
  // A scattered dirty log takes several polls.
  if (accepted_ && parts_->backlog->empty()) {
    accepted_ = false;
    Begin();
    ++done;
  }
  if (step_ == Step::kRefusing) {
    const StreamAck refusal{.since = order_.id, .ended = 1};
    if (parts.replication->view() != order_.view ||
        parts_->stream->acks().Post(parts, primary_, refusal))
      step_ = Step::kIdle;
  }
  if (step_ >= Step::kDigesting && step_ < Step::kSettling && !FollowOrder()) {
    pages_.reset();
    parts.events->Emit(PlaneEvent::Kind::kRepairOver);
    step_ = Step::kSettling;
  }
  if (step_ == Step::kDigesting) {
    if (const Status status = Digest(&done); !status.ok()) {
      parts.events->Emit(PlaneEvent::Kind::kRepairFailed).bytes = PlaneEvents::TextOf(status);
      standby()->End();
    }
  }
  if (step_ == Step::kReporting) PostReport(&done);
  if (step_ == Step::kSettling) Settle();
  return done + (step_ == before ? 0 : 1);
}

// An order that comes while the guest still loads the last checkpoint stays where it is.
void RepairTarget::TakeOrder() {
  const StreamParts& parts = parts_->stream->parts();
  if (!parts.port->running() || parts_->stream->standby() != nullptr || parts.events->full())
    return;
  const std::optional<RepairOrder> order = RepairOrder::Read(parts);
  if (!order.has_value() || order->last.has_value()) return;
  if (order->id == order_.id && order->view == order_.view) return;
  order_ = *order;
  const PeerId peer = parts.replication->primary();
  primary_ = {peer, parts.replication->peer(peer).generation};
  step_ = Step::kAsked;
  if (!MayBegin().ok()) return Refuse();
  PlaneEvent& event = parts.events->Emit(PlaneEvent::Kind::kRepairAsked);
  event.peer = peer;
  event.op = order_.since;
}

Status RepairTarget::MayBegin() const {
  const StreamParts& parts = parts_->stream->parts();
  const std::optional<RepairOrder> order = RepairOrder::Read(parts);
  const bool is_current = order.has_value() && order->id == order_.id && order->view == order_.view;
  if (step_ != Step::kAsked || !is_current || order->last.has_value() ||
      !primary_.IsUp(*parts.replication))
    return {"SYNC_ABANDONED", "the primary has withdrawn the repair"};
  const auto base = parts_->bases->Since(primary_.peer);
  const SyncedGuest* synced = parts_->synced.get();
  if (synced == nullptr || synced->session.source || synced->session.peer != primary_.peer ||
      synced->since != order_.since || base == nullptr)
    return {"PAGE_SET", "it is not known what has changed since the last resync"};
  if (!parts.port->MayKeepOwnState() || parts_->stream->standby() != nullptr)
    return {"GUEST_WRONG_STATE", "the guest does not run"};
  if (!parts_->BasesAreCurrent() || base->changed.Count() > RepairPagesMost(parts))
    return {"SYNC_MEMORY", "the guest has written too many pages"};
  return Ok();
}

void RepairTarget::Refuse() {
  if (step_ == Step::kAsked) step_ = Step::kRefusing;
}

void RepairTarget::Begin() {
  Stream& stream = *parts_->stream;
  parts_->collect_epochs();
  if (const Status status = MayBegin(); !status.ok()) {
    Refuse();
    return stream.Answer(status);
  }
  const SyncedGuest& synced = *parts_->synced;
  Standby::Guest guest = synced.guest;
  guest.since = order_.id;
  guest.is_repaired = true;
  guest.devices->GuestHasRun();
  stream.StandByForRepair(synced.session, std::move(guest));
  pages_ = std::make_unique<GuestPages>(synced.session, synced.guest.memory,
                                        parts_->bases->Since(primary_.peer)->changed, false,
                                        &stream.aside());
  hasher_.reset();
  step_ = Step::kDigesting;
  stream.Answer(Ok());
}

bool RepairTarget::FollowOrder() {
  Standby* standby = this->standby();
  if (standby == nullptr || standby->ended()) return false;
  // A torn order reads as none. The standby sees a new view or a lost connection by itself.
  const std::optional<RepairOrder> order = RepairOrder::Read(parts_->stream->parts());
  if (order.has_value() && order->id != order_.id) standby->End();
  if (order.has_value() && order->last.has_value()) standby->EndAfter(*order->last);
  if (parts_->synced == nullptr) standby->End();
  return !standby->ended();
}

Status RepairTarget::Digest(int* done) {
  const StreamParts& parts = parts_->stream->parts();
  if (Status s = pages_->Step(done); !s.ok() || !pages_->ready()) return s;
  const auto numbers = pages_->numbers();
  if (hasher_ == nullptr) {
    if (reported_to_.IsUp(*parts.replication) &&
        !parts.replication->HasLeft(reported_to_.peer, report_ticket_))
      return Ok();
    const RepairReportHeader header{numbers.size(), parts.port->needed_op(), devices_epoch_,
                                    MakeDigestKey()};
    hasher_ = std::make_unique<PartHasher>(header.key);
    report_.clear();
    Append(&report_, std::as_bytes(std::span(&header, 1)));
    digested_ = 0;
  }
  ++*done;
  for (const size_t until = std::min(digested_ + kRepairPagesPerStep, numbers.size());
       digested_ < until; ++digested_) {
    ReportedPage reported{numbers[digested_], {}};
    hasher_->Update(pages_->At(digested_), reported.digests);
    Append(&report_, std::as_bytes(std::span(&reported, 1)));
  }
  if (digested_ < numbers.size()) return Ok();
  pages_.reset();
  ring_.Reset(parts.replication->peer(primary_.peer).connection, order_.report_stream(),
              parts.options->stream_ring_bytes,
              {0, StreamLayout(*parts.options).RingAt(parts.options->self)});
  posted_ = 0;
  step_ = Step::kReporting;
  return Ok();
}

void RepairTarget::PostReport(int* done) {
  const StreamParts& parts = parts_->stream->parts();
  const auto rest = std::span(report_).subspan(posted_);
  const auto record =
      rest.first(std::min(rest.size(), Fabric::kPlainWriteBytes - kRecordHeaderBytes));
  const Status status = ring_.Post(*parts.fabric, primary_.peer, record);
  // Even a post that fails may have queued a part.
  reported_to_ = primary_;
  report_ticket_ = parts.fabric->Posted(primary_.peer);
  if (!status.ok()) return;
  ++*done;
  parts.fabric->Ring(primary_.peer);
  posted_ += record.size();
  if (posted_ == report_.size()) step_ = Step::kReceiving;
}

// Before the guest runs again, or a session reads the base.
void RepairTarget::Settle() {
  const Standby* standby = this->standby();
  if (standby != nullptr && !standby->settled()) return;
  step_ = Step::kIdle;
  if (standby == nullptr || standby->accepted() == 0 || parts_->synced == nullptr) return;
  devices_epoch_ = standby->accepted();
  parts_->rebase(primary_.peer, standby->accepted());
}

Nanoseconds RepairTarget::NextDeadline(Nanoseconds now) const {
  const bool waits = accepted_ || step_ == Step::kRefusing || step_ == Step::kDigesting ||
                     step_ == Step::kReporting;
  return waits ? now + kRepairPollInterval : INT64_MAX;
}

}  // namespace falcon
