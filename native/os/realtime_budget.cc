#include "os/realtime_budget.h"

#include <algorithm>
#include <atomic>

namespace falcon {
namespace {

// The rest of one half is left for bursts, and for the time until the kernel's next tick.
constexpr Nanoseconds kCpuPercent = 40;
constexpr Nanoseconds kThreadPercent = 25;
// The budget of so much time may be used in advance.
constexpr Nanoseconds kBurst = 100 * kMillisecond;
constexpr Nanoseconds kLeaseBurst = 160 * kMillisecond;
// Other work waits so many times longer, which keeps a CPU's debt within `kLeaseBurst`.
constexpr Nanoseconds kOtherWorkFactor = 4;
// Limits the effect of a damaged file, or of a process with another clock.
constexpr Nanoseconds kDebtMax = 5 * kSecond;

Nanoseconds PaidAt(Nanoseconds before, const RealtimeUse& use, Nanoseconds percent) {
  return std::clamp(before, use.since, use.now + kDebtMax) + use.used * 100 / percent;
}

Nanoseconds ChargeCpu(const RealtimeUse& use, CpuBudgets* cpus) {
  const std::atomic_ref<Nanoseconds> word(cpus->paid_at[use.cpu % CpuBudgets::kCpus]);
  Nanoseconds before = word.load(std::memory_order_relaxed);
  while (true) {
    const Nanoseconds after = PaidAt(before, use, kCpuPercent);
    if (word.compare_exchange_weak(before, after, std::memory_order_relaxed)) return after;
  }
}

}  // namespace

Nanoseconds ThreadBudget::Charge(const RealtimeUse& use, CpuBudgets* cpus) {
  paid_at_ = PaidAt(paid_at_, use, kThreadPercent);
  const Nanoseconds cpu_debt = ChargeCpu(use, cpus) - use.now;
  const Nanoseconds for_cpu = lease_work_ == LeaseWork::kYes
                                  ? cpu_debt - kLeaseBurst
                                  : kOtherWorkFactor * (cpu_debt - kBurst);
  return std::max<Nanoseconds>({0, for_cpu, paid_at_ - use.now - kBurst});
}

}  // namespace falcon
