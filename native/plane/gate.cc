#include "plane/gate.h"

#include <algorithm>

namespace falcon {
namespace {

// Unless the VM is idle, the deciding thread rests between two ticks for one lease at most, and
// never for longer than this.
constexpr Nanoseconds kLongestRest = 160 * kMillisecond;

// Heartbeats are most of the work for a lightly used VM, and a stretched lease needs fewer. Unless
// the VM is idle, they stay frequent enough for the stretch to end at any time.
Nanoseconds HeartbeatInterval(const GateOptions& options, uint32_t stretch, bool idle) {
  if (stretch == 1) return options.heartbeat_interval;
  return idle ? options.lease : std::min(stretch * options.heartbeat_interval, options.lease / 2);
}

}  // namespace

void Gate::Begin(Nanoseconds now) {
  first_countable_round_ = round_ + 1;
  next_heartbeat_ = now;
}

void Gate::Close() {
  armed_ = open_ = surrendered_ = false;
  lease_end_ = 0;
}

void Gate::Surrender() {
  surrendered_ = true;
  lease_end_ = 0;
}

void Gate::SetTimes(Nanoseconds heartbeat_interval, Nanoseconds lease) {
  options_.heartbeat_interval = heartbeat_interval;
  options_.lease = lease;
  Restart();
}

void Gate::SetStretch(uint32_t stretch) {
  if (stretch == stretch_) return;
  stretch_ = stretch;
  lease_stretch_ = std::min(lease_stretch_, stretch);
  Restart();
}

void Gate::SetIdle(Nanoseconds sleep) {
  if (idle() && sleep == 0) next_heartbeat_ = 0;
  sleep_ = sleep;
}

// Peers may wait by the new times as soon as they hear the next round.
void Gate::Restart() {
  if (lease_end_ != 0)
    lease_end_ = std::min(lease_end_, lease_from_ + lease_stretch_ * options_.lease);
  first_countable_round_ = round_ + 1;
  next_heartbeat_ = 0;
}

void Gate::Reclaim() {
  surrendered_ = false;
  first_countable_round_ = round_ + 1;
  next_heartbeat_ = 0;
}

bool Gate::Beat(Nanoseconds now, Nanoseconds decider_at) {
  if (surrendered_ || now < next_heartbeat_) return false;
  const uint32_t granted = now < lease_end_ ? lease_stretch_ : 1;
  next_heartbeat_ = now + HeartbeatInterval(options_, granted, idle());
  const Nanoseconds rest = idle() ? sleep_ : std::min(stretch_ * options_.lease, kLongestRest);
  sleeps_until_ = std::max(sleeps_until_, decider_at + rest);
  if (now - sleeps_until_ >= options_.decider_stall) return false;
  ++round_;
  round_sent_at_[round_ % kRounds] = now;
  return true;
}

void Gate::Acknowledged(uint64_t round, uint32_t stretch) {
  if (surrendered_ || round < first_countable_round_ || round_ - round >= kRounds) return;
  const Nanoseconds sent = round_sent_at_[round % kRounds];
  if (sent + stretch * options_.lease <= lease_end_) return;
  lease_end_ = sent + stretch * options_.lease;
  lease_stretch_ = stretch;
  lease_from_ = sent;
}

bool Gate::Open(Nanoseconds now) {
  if (!armed_ || open_ || surrendered_ || now >= lease_end_) return false;
  open_ = true;
  return true;
}

}  // namespace falcon
