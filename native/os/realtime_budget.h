// How much CPU time may be used at realtime priority: two fifths of each CPU by all daemons of a
// host together, and a quarter by one thread.
//
// Each budget is a leaky bucket in one word: the time at which all work so far will have been paid
// for. A thread that overdraws one continues at ordinary priority until its work is paid for. Later
// work does not move that time, so threads regain their priority in turn. A process that dies holds
// nothing.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>

#include "os/clock.h"

namespace falcon {

// The layout of the file that a host's daemons share. Any content is valid.
struct CpuBudgets {
  static constexpr size_t kCpus = 1024;
  std::array<Nanoseconds, kCpus> paid_at{};
};

// Whether heartbeats wait for a thread. Those that they do not wait for yield their priority first.
enum class LeaseWork : uint8_t { kNo, kYes };

// CPU time that was used at realtime priority, between `since` and `now`.
struct RealtimeUse {
  size_t cpu = 0;
  Nanoseconds used = 0;
  Nanoseconds since = 0;
  Nanoseconds now = 0;
};

class ThreadBudget {
 public:
  explicit ThreadBudget(LeaseWork lease_work) : lease_work_(lease_work) {}

  // Returns for how long the thread has to do without realtime priority; 0: it keeps it.
  Nanoseconds Charge(const RealtimeUse& use, CpuBudgets* cpus);

 private:
  LeaseWork lease_work_;
  Nanoseconds paid_at_ = 0;
};

}  // namespace falcon
