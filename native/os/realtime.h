// Realtime scheduling for the threads that the whole cluster waits for. A share of the processor,
// however large, is not enough: with automatic groups a nice value counts inside a session only,
// and a wake-up behind busy guests was seen to wait 270 ms, almost seven leases.
//
// The priority is limited by a budget (realtime_budget.h). A supervisor thread of higher priority
// enforces it, woken by timers on the threads' CPU clocks. So it costs an idle process nothing,
// needs no call on the data path, and also holds for a thread in an endless loop.
#pragma once

namespace falcon {

enum class RealtimePriority : int {
  kDecisions = 1,  // the event loop
  kDataPath = 2,   // reactor and log writer
};

// From now on this process shares its budget with all that use the same file. Returns 0 or errno.
[[nodiscard]] int ShareRealtimeBudget(int fd);

// For the calling thread; threads and processes that it starts begin as ordinary ones. Returns
// false without the permission (CAP_SYS_NICE, or an RLIMIT_RTPRIO of 3).
bool MakeRealtime(RealtimePriority priority);

// Makes an ordinary thread realtime while it holds a lock that realtime threads may wait for. On a
// busy host it could otherwise be preempted with the lock for longer than a lease. Does nothing in
// a process without realtime threads.
class PriorityCeiling {
 public:
  PriorityCeiling();
  ~PriorityCeiling();
  PriorityCeiling(const PriorityCeiling&) = delete;
  PriorityCeiling& operator=(const PriorityCeiling&) = delete;

  [[nodiscard]] bool raised() const { return raised_; }

 private:
  bool raised_;
};

}  // namespace falcon
