// Decides whether the reactor spins before it sleeps.
//
// Spinning pays where the next event is microseconds away, as with RDMA and a log in memory. An
// fsync or a guest takes much longer, and a realtime thread that spins keeps the thread that it has
// just woken off its processor. After a run of misses the reactor only probes now and then.
#pragma once

#include <cstdint>

namespace falcon {

class SpinPolicy {
 public:
  [[nodiscard]] bool ShouldSpin() const { return debt_ < kDebtMax || sleeps_ % kProbeEvery == 0; }
  // Work arrived during a spin.
  void Hit() { debt_ = debt_ > kMissesPerHit ? debt_ - kMissesPerHit : 0; }
  void Slept() {
    ++sleeps_;
    if (debt_ < kDebtMax) ++debt_;
  }

 private:
  static constexpr uint32_t kDebtMax = 16;
  static constexpr uint32_t kMissesPerHit = 3;  // that one avoided sleep pays for
  static constexpr uint32_t kProbeEvery = 17;   // prime, so that probes meet each step of a request

  uint32_t debt_ = 0;
  uint64_t sleeps_ = 0;
};

}  // namespace falcon
