#include "os/realtime.h"

#include <sched.h>

#include <atomic>

#include "os/check.h"

namespace falcon {
namespace {

std::atomic<bool> has_realtime_threads = false;

bool IsOrdinary() { return (sched_getscheduler(0) & ~SCHED_RESET_ON_FORK) == SCHED_OTHER; }

}  // namespace

bool MakeRealtime(RealtimePriority priority) {
  sched_param parameters{};
  parameters.sched_priority = static_cast<int>(priority);
  if (sched_setscheduler(0, SCHED_RR | SCHED_RESET_ON_FORK, &parameters) != 0) return false;
  has_realtime_threads.store(true, std::memory_order_relaxed);
  return true;
}

PriorityCeiling::PriorityCeiling()
    : raised_(has_realtime_threads.load(std::memory_order_relaxed) && IsOrdinary() &&
              MakeRealtime(RealtimePriority::kDecisions)) {}

PriorityCeiling::~PriorityCeiling() {
  const sched_param parameters{};
  // Clearing the flag would need CAP_SYS_NICE.
  if (raised_)
    FALCON_CHECK(sched_setscheduler(0, SCHED_OTHER | SCHED_RESET_ON_FORK, &parameters) == 0);
}

}  // namespace falcon
