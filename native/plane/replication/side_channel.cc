// Heartbeats and votes that must not wait behind bulk data.
//
// A fabric carries all writes to a peer in order. So while it is busy, votes and overdue heartbeats
// also leave as kUrgent events, which the daemon sends over another connection. The side channel
// never stands in for a fabric that has stopped: such a primary must lose its lease.
#include <cstring>

#include "plane/replication/replication.h"

namespace falcon {
namespace {

// The fabric is busy for so long after it has taken so much.
constexpr uint64_t kBusyBytes = 16 << 10;
constexpr Nanoseconds kBusyWindow = 500 * kMillisecond;
constexpr Nanoseconds kBeatsPerLease = 4;
constexpr uint8_t kBeatTag = 13;  // src/wire/engine-mail.ts

}  // namespace

struct Replication::Beat {
  uint8_t tag;
  uint8_t is_echo;
  uint16_t stretch;
  uint32_t zero;
  uint64_t connection;
  View view;
  uint64_t round;
};

bool Replication::IsBusy(Nanoseconds now) {
  const uint64_t written = fabric_->counters().written_bytes;
  const bool fresh = now - load_.since < kBusyWindow;
  const bool much = written - load_.written_bytes >= kBusyBytes;
  if (fresh && much) load_.busy_until = now + kBusyWindow;
  if (!fresh || much) load_ = {now, written, load_.busy_until};
  return now < load_.busy_until;
}

void Replication::EmitUrgent(PeerId id, std::span<const std::byte> message) {
  if (events_->full()) return;
  PlaneEvent& event = events_->Emit(PlaneEvent::Kind::kUrgent);
  event.peer = id;
  event.bytes.assign(message.begin(), message.end());
}

void Replication::EmitBeat(const PeerLink& peer, bool is_echo, uint64_t round, uint16_t stretch) {
  static_assert(sizeof(Beat) == 32);
  const Beat beat{
      kBeatTag, static_cast<uint8_t>(is_echo), stretch, 0, peer.connection, promised_view_, round};
  EmitUrgent(peer.id, std::as_bytes(std::span(&beat, 1)));
}

void Replication::SendUrgent(PeerId id, std::span<const std::byte> message) {
  SendMail(id, message);
  if (peers_[id]->up && IsBusy(clock_->Now())) EmitUrgent(id, message);
}

// To the peers whose words lack the echo of the round before.
void Replication::RepeatRound() {
  const Nanoseconds now = clock_->Now();
  if (!IsBusy(now) || now < next_repeat_) return;
  for (const auto& peer : peers_) {
    if (peer == nullptr || !peer->up) continue;
    const uint64_t before = peer->IsWitness() ? witness_round_ : round_ - 1;
    if (peer->words.echo_view == promised_view_ && peer->words.echo_round >= before) continue;
    next_repeat_ = now + options_.gate.lease / kBeatsPerLease;
    EmitBeat(*peer, false, round_, stretch_);
  }
}

void Replication::TakeBeat(PeerId id, std::span<const std::byte> message) {
  Beat beat{};
  if (id >= peers_.size() || peers_[id] == nullptr || message.size() < sizeof beat) return;
  std::memcpy(&beat, message.data(), sizeof beat);
  PeerLink& peer = *peers_[id];
  if (!peer.up || beat.connection != peer.connection || beat.view != promised_view_) return;
  if (beat.is_echo == 0) {
    if (TakeHeartbeat(peer, beat.view, beat.round, beat.stretch))
      EmitBeat(peer, true, heard_round_, heard_stretch_);
  } else if (peer.side_echo.view != beat.view || peer.side_echo.round < beat.round) {
    peer.side_echo = {beat.view, beat.round, beat.stretch};
  }
}

}  // namespace falcon
