// How long the checkpoint for new output waits for the guest to become idle.
//
// Waiting lets concurrent responses share one pause, and bounds the pauses' share of a busy guest's
// time. Output after a quiet moment does not wait, since the guest has had that time already.
// It gains nothing while responses come one at a time from a guest that has nothing else to do.
// That guest finishes its bookkeeping while the checkpoint travels.
#pragma once

#include <algorithm>
#include <cstdint>

#include "os/clock.h"

namespace falcon {

class OutputWait {
 public:
  [[nodiscard]] Nanoseconds longest() const {
    return std::clamp(kPausesPerWait * mean_pause_, kLeast, kMost);
  }
  // For output that comes `quiet` after the last checkpoint.
  [[nodiscard]] Nanoseconds After(Nanoseconds quiet) const {
    const bool is_lone = lone_epochs_ >= kLoneEpochsLeast && lone_epochs_ % kProbeEvery != 0;
    return is_lone || quiet >= longest() ? 0 : longest();
  }

  void Paused(Nanoseconds pause) { mean_pause_ += (pause - mean_pause_) / kPausesInMean; }
  // A checkpoint began so long after the first output that it covers.
  void Waited(Nanoseconds quiet, Nanoseconds time) {
    if (quiet < longest()) lone_epochs_ = time < longest() ? lone_epochs_ + 1 : 0;
  }
  // Output came while earlier output was still held.
  void Overlapped() { lone_epochs_ = 0; }

 private:
  static constexpr Nanoseconds kPausesPerWait = 8;
  static constexpr Nanoseconds kPausesInMean = 16;
  static constexpr Nanoseconds kLeast = kMillisecond;
  static constexpr Nanoseconds kMost = 20 * kMillisecond;
  static constexpr uint64_t kLoneEpochsLeast = 4;
  // Only a wait shows that the guest has become busy.
  static constexpr uint64_t kProbeEvery = 32;

  Nanoseconds mean_pause_ = 0;
  uint64_t lone_epochs_ = 0;  // in a row
};

}  // namespace falcon
