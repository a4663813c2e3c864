// Waits for a condition that another thread or process makes true.
#pragma once

#include <unistd.h>

#include "os/clock.h"

namespace falcon::test {

// Only a test that hangs reaches this limit.
inline constexpr int kWatchdogMs = 60'000;

// Returns false if the watchdog expires first.
template <typename Condition>
bool WaitUntil(Condition holds) {
  const Nanoseconds deadline = MonotonicNow() + kWatchdogMs * kMillisecond;
  while (!holds()) {
    if (MonotonicNow() > deadline) return false;
    usleep(1000);
  }
  return true;
}

}  // namespace falcon::test
