#include "plane/stream/standby.h"

#include <algorithm>
#include <cstring>
#include <utility>

namespace falcon {
namespace {

constexpr size_t kPagesPerRound = 512;
constexpr Nanoseconds kHoldPatience = 500 * kMillisecond;
// For the disks' thread, and for room in the fabric.
constexpr Nanoseconds kLook = 200 * kMicrosecond;

}  // namespace

Status Standby::Guest::Open(const TransferOptions& session) {
  memory = std::make_shared<GuestMemory>();
  devices =
      std::make_shared<StandbyDevices>(session.state_path, session.variables.bytes / kPageBytes);
  return GuestMemory::Open(session.ram_path, session.ram_bytes, memory.get());
}

Standby::Standby(const StreamParts& parts, const TransferOptions& session, Guest guest,
                 Aside* aside, StreamAckWriter* acks, Nanoseconds now)
    : parts_(parts),
      acks_(acks),
      primary_{session.peer, parts.replication->peer(session.peer).generation},
      view_(parts.replication->view()),
      shape_{session.ram_bytes / kPageBytes, session.pages()},
      repair_(guest.is_repaired ? guest.since : 0),
      memory_(std::move(guest.memory)),
      disks_(session, parts.port->checkpoints().size().budget / 2 + 1, aside),
      devices_(std::move(guest.devices)),
      flushed_at_(guest.is_repaired ? now : 0) {
  // Most repairs write no disk.
  if (repair_ == 0) disks_.OpenJournal();
  ReadFrom(guest.since);
  parts.history->Begin(shape_);
}

void Standby::ReadFrom(Op since) {
  const PlaneOptions& options = *parts_.options;
  ack_.since = since;
  ring_.Reset(parts_.replication->peer(primary_.peer).connection, since,
              parts_.fabric->region(0).subspan(StreamLayout(options).RingAt(primary_.peer),
                                               options.stream_ring_bytes));
}

void Standby::OfferToNewPrimary() {
  const Replication& replication = *parts_.replication;
  const EpochHistory& history = *parts_.history;
  if (replication.role() != PlaneRole::kFollowing || replication.view() == view_) return;
  if (!history.exact()) return End();
  view_ = replication.view();
  primary_ = {replication.primary(), replication.peer(replication.primary()).generation};
  offer_ = {view_, history.lineage().back().id, history.last()};
  inherited_ = true;
  ack_ = {};
  received_bytes_ = 0;
}

bool Standby::Follows() const {
  const Replication& replication = *parts_.replication;
  return parts_.port->passive() && replication.role() == PlaneRole::kFollowing &&
         replication.view() == view_ && primary_.IsUp(replication);
}

int Standby::Poll(Nanoseconds now) {
  int done = 0;
  if (!parts_.port->passive() || parts_.replication->leading()) End();
  if (repair_ != 0 && (!Follows() || ack_.epoch >= last_)) End();
  if (!closing_ && !applying_) OfferToNewPrimary();
  if (!Follows()) ack_.ended = 1;
  if (ack_.ended == 0 && !applying_) {
    if (const Status status = Receive(now, &done); !status.ok()) {
      // The epoch before is intact. The primary learns of the end, and makes a session.
      PlaneEvent& event = parts_.events->Emit(PlaneEvent::Kind::kEpochFeedEnded);
      event.peer = parts_.options->self;
      event.bytes = PlaneEvents::TextOf(status);
      End();
    }
  }
  Acknowledge();
  if (applying_) {
    Apply(now);
    ++done;
    if (applying_) return done;
  }
  if (memory_.Drain(kPagesPerRound) > 0) ++done;
  // Without a primary this guest may be activated, which waits for the disks.
  const bool urgent = (parts_.replication->forces() && disks_.flushed()) || ack_.ended != 0;
  if (const Status status = disks_.Poll(closing_, urgent, now); !status.ok())
    parts_.events->Emit(PlaneEvent::Kind::kStorageError).bytes = PlaneEvents::TextOf(status);
  Acknowledge();
  return done;
}

void Standby::Acknowledge() {
  const uint64_t waits = parts_.replication->forces() ? disks_.first_volatile() : 0;
  ack_.epoch = std::max(ack_.epoch, waits == 0 ? accepted_ : waits - 1);
  // The fsyncs of attempts that fail are no progress.
  if ((disks_.full() || ack_.epoch < accepted_) && !disks_.failing()) ack_.syncs = disks_.syncs();
  ack_waits_ =
      !acks_->Post(parts_, primary_, offer_.has_value() ? offer_->AsAck(ack_.ended) : ack_);
  const GuestPort& port = *parts_.port;
  // An acknowledged epoch has reported its own input.
  const bool ahead = port.delivered_op() > port.needed_op() || ack_.epoch < accepted_;
  if (ack_.ended == 0 && !inherited_ && ahead && port.commit() != nullptr)
    port.commit()->TellKeptInput(repair_ == 0 ? ack_.since : port.commit()->since(),
                                 port.delivered_op());
}

EpochHeader Standby::ReceivedHeader() const {
  EpochHeader header{};
  if (received_bytes_ >= sizeof header) std::memcpy(&header, received_.data(), sizeof header);
  return header;
}

bool Standby::HasWholeEpoch() const {
  return received_bytes_ >= sizeof(EpochHeader) && received_bytes_ >= ReceivedHeader().bytes;
}

std::span<std::byte> Standby::RoomFor(size_t bytes) {
  received_.resize(std::max(received_.size(), received_bytes_ + bytes));
  return std::span(received_).subspan(received_bytes_, bytes);
}

Status Standby::Receive(Nanoseconds now, int* done) {
  if (ack_.since == 0 && parts_.port->view_start() == 0) return Ok();
  if (ack_.since == 0) ReadFrom(parts_.port->view_start());
  const size_t most = sizeof(EpochHeader) + kPortStateBytesMax +
                      parts_.port->checkpoints().size().capacity() * PageEncoder::kPageBytesMax;
  while (received_bytes_ < sizeof(EpochHeader) && ring_.NextInto(&record_)) {
    offer_.reset();
    if (received_bytes_ == 0) receiving_since_ = now;
    std::ranges::copy(record_, RoomFor(record_.size()).begin());
    received_bytes_ += record_.size();
    ++*done;
  }
  const size_t total = ReceivedHeader().bytes;
  if (total > most) return {"SYNC_PEER", "an epoch is too large"};
  if (received_bytes_ < total && ring_.MayHaveNext()) {
    if (total > received_.capacity()) received_.resize(received_bytes_);
    received_.reserve(total);
    const size_t bytes = ring_.NextRunInto(
        RoomFor(std::min(total - received_bytes_, parts_.options->stream_ring_bytes)));
    received_bytes_ += bytes;
    if (bytes > 0) ++*done;
  }
  // Room in the ring is worth a write of its own only before the ring is full.
  if (ring_.consumed() - ack_.consumed >= parts_.options->stream_ring_bytes / 4)
    ack_.consumed = ring_.consumed();
  // The replay begins behind the epoch's op, so the log here has to reach that far.
  if (!HasWholeEpoch() || parts_.port->delivered_op() < ReceivedHeader().op) return Ok();
  return disks_.full() || parts_.events->full() || WaitsForHold(now) ? Ok() : Accept(now);
}

Status Standby::Hold(bool patient, Nanoseconds now) {
  // Only a session writes the file too, and that ends the standby first.
  if (Status s = devices_->WriteFile(closing_); !s.ok()) return s;
  memory_.Hold();
  patient_until_ = patient ? now + kHoldPatience : 0;
  return Ok();
}

bool Standby::Release() {
  const bool held = memory_.held();
  memory_.Release();
  return held;
}

bool Standby::WaitsForHold(Nanoseconds now) {
  if (!memory_.held() || memory_.copies() < parts_.port->checkpoints().size().budget) return false;
  if (now >= patient_until_) memory_.Release();
  return memory_.held();
}

Status Standby::Accept(Nanoseconds now) {
  const auto bytes = std::span(received_).first(received_bytes_);
  if (Status s = ParseEpoch(bytes, shape_, &epoch_); !s.ok()) return s;
  const EpochHeader& header = epoch_.header;
  if (accepted_ != 0 && header.number != accepted_ + 1) return {"SYNC_PEER", "an epoch is missing"};
  if (Status s = parts_.port->KeepEpoch(header.op, epoch_.port_state, now); !s.ok()) return s;
  // A repaired guest loads its checkpoint at once, and needs no test.
  if (devices_->Apply(epoch_) && repair_ == 0)
    parts_.events->Emit(PlaneEvent::Kind::kEpochDevicesChanged);
  epoch_at_ = receiving_since_;
  accepted_ = header.number;
  if (std::exchange(inherited_, false)) {
    PlaneEvent& event = parts_.events->Emit(PlaneEvent::Kind::kEpochContinued);
    event.view = view_;
    event.op = ack_.since;
  }
  const auto on_disk = [this](const PageChange& change) { return shape_.IsDisk(change.page); };
  const size_t writes =
      epoch_.zeroed.size() + static_cast<size_t>(std::ranges::count_if(epoch_.changes, on_disk));
  if (writes > 0) ack_.disk_wait = static_cast<uint64_t>(disks_.Expect(writes, now));
  if (header.unflushed == 0) {
    devices_->TakeVariables([&](size_t page, const std::byte* content) {
      disks_.Write(shape_.pages - shape_.ram_pages + page, content, now);
    });
    disks_.Flush(accepted_);
    flushed_at_ = now;
  }
  ack_.consumed = ring_.consumed();
  applying_ = true;
  applied_ = 0;
  return Ok();
}

void Standby::Apply(Nanoseconds now) {
  EpochHistory& history = *parts_.history;
  // Only in the first round, which takes them.
  std::vector<PageRun> zeroed = std::exchange(epoch_.zeroed, {});
  for (PageRun& range : zeroed) {
    history.Written(range, epoch_.header.number);
    range.first -= shape_.ram_pages;
  }
  if (!zeroed.empty()) disks_.Zero(zeroed, now);
  const size_t until = std::min(applied_ + kPagesPerRound, epoch_.changes.size());
  const auto changes = std::span(epoch_.changes).subspan(applied_, until - applied_);
  memory_.Apply(changes);
  for (const PageChange& change : changes) history.Prefetch(change.page);
  for (; applied_ < until; ++applied_) {
    const PageChange& change = epoch_.changes[applied_];
    if (shape_.IsDisk(change.page))
      disks_.Write(change.page - shape_.ram_pages, change.blocks, now);
    history.Written(change.page, epoch_.header.number);
  }
  if (applied_ < epoch_.changes.size()) return;
  history.ReportExtents();
  history.Complete(epoch_.header, now);
  history.SetExact(true);
  received_bytes_ = 0;
  if (received_.capacity() > parts_.port->checkpoints().size().budget * kPageBytes)
    received_ = std::vector<std::byte>();
  applying_ = false;
}

Nanoseconds Standby::NextDeadline(Nanoseconds now) const {
  if (disks_hang()) return now + BackOff::kFirstDelay;
  if (!closing_ && ack_.epoch >= last_) return now;
  const bool waits =
      ack_waits_ || (memory_.held() && HasWholeEpoch()) ||
      (closing_ ? !settled() && !memory_.held() : disks_.full() || ack_.epoch < accepted_);
  return now + (waits ? kLook : kSecond);
}

}  // namespace falcon
