// The gate between this replica's guest and the network, and the lease that holds it open.
//
// A heartbeat round that f others have acknowledged lets output leave until one lease after the
// round was *sent*. Nobody who acknowledged it helps another primary into office before that time
// and a margin for clock drift have passed.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>

#include "os/clock.h"

namespace falcon {

struct GateOptions {
  Nanoseconds heartbeat_interval = 5 * kMillisecond;
  Nanoseconds lease = 40 * kMillisecond;
  // A tick of the deciding thread that is so long overdue: no heartbeats.
  Nanoseconds decider_stall = 250 * kMillisecond;
};

class Gate {
 public:
  explicit Gate(const GateOptions& options) : options_(options) {}

  // This replica leads since now: rounds that start from now on count.
  void Begin(Nanoseconds now);
  // It does not lead any more: nothing leaves, and no lease is left.
  void Close();
  // The lease is given up, and can be taken up again: only rounds that start then count, since what
  // peers acknowledged before is void.
  void Surrender();
  void Reclaim();
  // Other times count from now on. A lease that there is becomes no longer by them: whoever has
  // acknowledged it may have waited by the times before.
  void SetTimes(Nanoseconds heartbeat_interval, Nanoseconds lease);
  // Heartbeats ask peers to wait so many leases. A lower factor also shortens the current lease.
  void SetStretch(uint32_t stretch);
  // While the VM is idle, a stretched lease is renewed only once per unstretched one, and the
  // deciding thread may sleep for `sleep`. 0: it is not idle.
  void SetIdle(Nanoseconds sleep);

  // The gate may open as soon as there is a lease.
  void Arm() { armed_ = true; }
  // There is nothing to let out: it has to be armed anew. The lease goes on.
  void Shut() { armed_ = open_ = false; }

  // True: a heartbeat round begins, which peers must be told.
  [[nodiscard]] bool Beat(Nanoseconds now, Nanoseconds decider_at);
  // The newest round is acknowledged: nothing that peers say prolongs the lease.
  [[nodiscard]] bool Level() const {
    return lease_end_ >= round_sent_at_[round_ % kRounds] + stretch_ * options_.lease;
  }
  // A quorum, itself included, has acknowledged this round and waits `stretch` leases.
  void Acknowledged(uint64_t round, uint32_t stretch = 1);
  // True: the gate has just opened.
  [[nodiscard]] bool Open(Nanoseconds now);
  // Output may leave at this very moment. Asked for each frame.
  [[nodiscard]] bool MayRelease(Nanoseconds now) const {
    return open_ && !surrendered_ && now < lease_end_;
  }

  [[nodiscard]] uint64_t round() const { return round_; }
  [[nodiscard]] uint32_t stretch() const { return stretch_; }
  [[nodiscard]] Nanoseconds unstretched_lease() const { return options_.lease; }
  [[nodiscard]] Nanoseconds lease_end() const { return lease_end_; }
  [[nodiscard]] Nanoseconds next_heartbeat() const { return next_heartbeat_; }
  // After Beat: if a witness has had a round within so long, the next one still reaches it within
  // half of an unstretched lease.
  [[nodiscard]] Nanoseconds WitnessRest(Nanoseconds now) const {
    return options_.lease / 2 - (next_heartbeat_ - now);
  }
  [[nodiscard]] bool idle() const { return sleep_ != 0; }
  [[nodiscard]] bool open() const { return open_; }
  [[nodiscard]] bool armed() const { return armed_; }
  [[nodiscard]] bool surrendered() const { return surrendered_; }

 private:
  static constexpr size_t kRounds = 256;

  void Restart();

  GateOptions options_;
  uint32_t stretch_ = 1;
  uint32_t lease_stretch_ = 1;  // that the current lease was granted with
  bool armed_ = false, open_ = false, surrendered_ = false;
  uint64_t round_ = 0;
  uint64_t first_countable_round_ = 1;
  std::array<Nanoseconds, kRounds> round_sent_at_{};
  Nanoseconds next_heartbeat_ = 0;
  Nanoseconds sleep_ = 0;
  Nanoseconds sleeps_until_ = 0;  // the deciding thread, at most
  Nanoseconds lease_end_ = 0;     // 0: none
  Nanoseconds lease_from_ = 0;    // when the round was sent that it comes from
};

}  // namespace falcon
