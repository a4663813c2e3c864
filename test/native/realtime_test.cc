// The budget of realtime work: its arithmetic on a simulated clock, and its enforcement on real
// processes, measured in CPU time.
#include "os/realtime.h"

#include <sched.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <limits>
#include <new>

#include "check.h"
#include "os/realtime_budget.h"
#include "os/unique_fd.h"

namespace {

using namespace falcon;

constexpr Nanoseconds kTick = 4 * kMillisecond;
constexpr Nanoseconds kRun = 20 * kSecond;

struct Worker {
  ThreadBudget budget;
  Nanoseconds rest = 0;  // after each tick of work
  Nanoseconds ready_at = 0;
  Nanoseconds used = 0;
  Nanoseconds longest_wait = 0;
};

// Runs them on one CPU, and returns the percentage of it that they use at realtime priority.
Nanoseconds Simulate(std::vector<Worker>& workers) {
  CpuBudgets cpus;
  Nanoseconds used = 0;
  for (Nanoseconds now = 0; now < kRun; now += kTick) {
    Worker& next = *std::min_element(workers.begin(), workers.end(),
                                     [](auto& a, auto& b) { return a.ready_at < b.ready_at; });
    if (next.ready_at > now) continue;
    const Nanoseconds wait = next.budget.Charge({0, kTick, now, now + kTick}, &cpus);
    next.ready_at = now + kTick + std::max(wait, next.rest);
    next.longest_wait = std::max(next.longest_wait, wait);
    next.used += kTick;
    used += kTick;
  }
  return 100 * used / kRun;
}

TEST(a_busy_thread_gets_a_quarter_and_regains_its_priority_well_within_a_lease) {
  std::vector<Worker> workers(1, {ThreadBudget(LeaseWork::kYes)});
  CHECK(Simulate(workers) == 25);
  CHECK(workers[0].longest_wait <= 3 * kTick);
}

TEST(any_number_of_busy_threads_share_less_than_half_of_a_cpu_evenly) {
  for (const size_t count : {2U, 12U, 100U}) {
    std::vector<Worker> workers(count, {ThreadBudget(LeaseWork::kYes)});
    CHECK(Simulate(workers) < 45);
    for (const Worker& one : workers) CHECK(one.used > kRun / 3 / static_cast<Nanoseconds>(count));
  }
}

TEST(light_lease_work_keeps_its_priority_beside_busy_event_loops) {
  std::vector<Worker> workers(4, {ThreadBudget(LeaseWork::kNo)});
  workers.push_back({ThreadBudget(LeaseWork::kYes), 10 * kTick});
  CHECK(Simulate(workers) < 45);
  CHECK(workers.back().longest_wait == 0);
}

TEST(a_damaged_word_affects_one_cpu_for_seconds) {
  CpuBudgets cpus;
  cpus.paid_at[0] = std::numeric_limits<Nanoseconds>::max();
  ThreadBudget budget(LeaseWork::kYes);
  CHECK(budget.Charge({0, kTick, 0, kTick}, &cpus) > 0);
  CHECK(budget.Charge({1, kTick, 0, kTick}, &cpus) == 0);
  CHECK(budget.Charge({0, kTick, kTick, 6 * kSecond}, &cpus) == 0);
}

constexpr int kProcesses = 4;
constexpr Nanoseconds kWork = 400 * kMillisecond;

struct Tally {
  std::atomic<Nanoseconds> realtime;
  std::atomic<int> raised_again;
  std::atomic<bool> refused;
};

Nanoseconds OwnCpuTime() {
  timespec time{};
  clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
  return time.tv_sec * kSecond + time.tv_nsec;
}

[[noreturn]] void Spin(size_t cpu, int budget, Tally* tally) {
  cpu_set_t one;
  CPU_ZERO(&one);
  CPU_SET(cpu, &one);
  if (sched_setaffinity(0, sizeof one, &one) != 0 || ShareRealtimeBudget(budget) != 0) _exit(1);
  if (!MakeRealtime(RealtimePriority::kDataPath)) tally->refused = true;
  bool was_realtime = true;
  for (Nanoseconds before = OwnCpuTime(); before < kWork;) {
    const bool realtime = (sched_getscheduler(0) & ~SCHED_RESET_ON_FORK) == SCHED_RR;
    const Nanoseconds now = OwnCpuTime();
    if (realtime) tally->realtime += now - before;
    if (realtime && !was_realtime) ++tally->raised_again;
    was_realtime = realtime;
    before = now;
  }
  _exit(0);
}

// Other load on the machine can only lower the share.
TEST(processes_that_never_sleep_take_at_most_half_of_their_cpu_at_realtime_priority) {
  if (test::SkipUnderThreadSanitizer("it starts threads after a fork")) return;
  const UniqueFd budget(memfd_create("budget", MFD_CLOEXEC));
  void* shared =
      mmap(nullptr, sizeof(Tally), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  REQUIRE(shared != MAP_FAILED);
  auto* tally = new (shared) Tally{};
  const auto cpu = static_cast<size_t>(sched_getcpu());
  const Nanoseconds began = MonotonicNow();
  for (int i = 0; i < kProcesses; ++i) {
    if (fork() == 0) Spin(cpu, budget.get(), tally);
  }
  for (int status = 0; wait(&status) > 0;) CHECK(status == 0);
  if (tally->refused) {
    test::SkipReason() = "realtime priority is not permitted here";
    return;
  }
  const Nanoseconds percent = 100 * tally->realtime / (MonotonicNow() - began);
  std::printf("# %ld %% at realtime priority\n", percent);
  CHECK(percent <= 50);
  CHECK(tally->raised_again.load() > kProcesses);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
