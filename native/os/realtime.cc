#include "os/realtime.h"

#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <csignal>
#include <cstdlib>
#include <cstring>
#include <future>
#include <list>
#include <mutex>
#include <utility>

#include "os/check.h"
#include "os/inheriting_mutex.h"
#include "os/realtime_budget.h"
#include "os/threads.h"
#include "os/unique_fd.h"

namespace falcon {
namespace {

constexpr int kOrdinary = 0;
constexpr int kSupervisorPriority = 3;
// A thread is charged at the first tick of the kernel after it has used so much CPU time.
constexpr Nanoseconds kQuantum = 2 * kMillisecond;
constexpr Nanoseconds kLongestSleep = 3600 * kSecond;

CpuBudgets own_budgets;
std::atomic<CpuBudgets*> budgets = &own_budgets;
std::atomic<bool> has_realtime_threads = false;

// It goes to the supervisor alone, which blocks it, so it interrupts no system call.
int TimerSignal() { return SIGRTMIN + 2; }

bool SetPriority(pid_t thread, int priority) {
  sched_param parameters{};
  parameters.sched_priority = priority;
  // Clearing the flag would need CAP_SYS_NICE.
  const int policy = (priority == kOrdinary ? SCHED_OTHER : SCHED_RR) | SCHED_RESET_ON_FORK;
  return sched_setscheduler(thread, policy, &parameters) == 0;
}

Nanoseconds CpuTime(clockid_t clock) {
  timespec time{};
  FALCON_CHECK(clock_gettime(clock, &time) == 0);
  return time.tv_sec * kSecond + time.tv_nsec;
}

// Field 39 of a thread's stat in proc(5). Without that file all work counts against one CPU.
size_t LastCpu(const UniqueFd& stat) {
  char text[1024] = {};
  if (pread(stat.get(), text, sizeof text - 1, 0) <= 0) return 0;
  const char* at = std::strrchr(text, ')');
  for (int field = 2; field < 39 && at != nullptr; ++field) at = std::strchr(at + 1, ' ');
  return at == nullptr ? 0 : std::strtoul(at, nullptr, 10);
}

// The thread that constructs it, which must outlive it.
class BudgetedThread {
 public:
  BudgetedThread(RealtimePriority priority, LeaseWork lease_work, pid_t supervisor)
      : priority_(static_cast<int>(priority)), budget_(lease_work) {
    FALCON_CHECK(pthread_getcpuclockid(pthread_self(), &clock_) == 0);
    sigevent event{};
    event.sigev_notify = SIGEV_THREAD_ID;
    event.sigev_signo = TimerSignal();
    event._sigev_un._tid = supervisor;
    has_timer_ = timer_create(clock_, &event, &timer_) == 0;
  }
  ~BudgetedThread() {
    if (has_timer_) timer_delete(timer_);
  }
  BudgetedThread(const BudgetedThread&) = delete;
  BudgetedThread& operator=(const BudgetedThread&) = delete;

  [[nodiscard]] bool is_caller() const { return id_ == gettid(); }

  bool Raise() {
    raise_at_ = 0;
    if (!has_timer_ || !SetPriority(id_, priority_)) return false;
    charged_ = CpuTime(clock_);
    charged_at_ = MonotonicNow();
    SetTimer(kQuantum);
    return true;
  }

  // Returns when to call again, unless the timer expires. The supervisor's own CPU time,
  // `*overhead`, is added to the next charge.
  Nanoseconds Supervise(Nanoseconds now, Nanoseconds* overhead) {
    if (raise_at_ == 0 && CpuTime(clock_) - charged_ >= kQuantum) {
      const Nanoseconds wait = Charge(now, std::exchange(*overhead, 0));
      if (wait > 0 && SetPriority(id_, kOrdinary)) raise_at_ = now + wait;
      SetTimer(raise_at_ == 0 ? kQuantum : 0);
    } else if (raise_at_ != 0 && now >= raise_at_) {
      Raise();
    }
    return raise_at_ == 0 ? now + kLongestSleep : raise_at_;
  }

  void Finish() {
    if (raise_at_ == 0) Charge(MonotonicNow(), 0);
    SetPriority(id_, kOrdinary);
  }

 private:
  Nanoseconds Charge(Nanoseconds now, Nanoseconds overhead) {
    const Nanoseconds before = std::exchange(charged_, CpuTime(clock_));
    const RealtimeUse use{.cpu = LastCpu(stat_),
                          .used = charged_ - before + overhead,
                          .since = std::exchange(charged_at_, now),
                          .now = now};
    return budget_.Charge(use, budgets.load(std::memory_order_acquire));
  }

  // 0 disarms it.
  void SetTimer(Nanoseconds cpu_time) {
    const itimerspec once{{0, 0}, {0, cpu_time}};
    FALCON_CHECK(timer_settime(timer_, 0, &once, nullptr) == 0);
  }

  const pid_t id_ = gettid();
  const UniqueFd stat_{open("/proc/thread-self/stat", O_RDONLY | O_CLOEXEC)};
  const int priority_;
  ThreadBudget budget_;
  clockid_t clock_{};
  timer_t timer_{};
  bool has_timer_ = false;
  Nanoseconds charged_ = 0;  // on its CPU clock
  Nanoseconds charged_at_ = 0;
  Nanoseconds raise_at_ = 0;  // 0: it is at realtime priority
};

class Supervisor {
 public:
  // It is never destroyed, since threads may still run while the process exits.
  static Supervisor& Get() {
    static auto* const supervisor = new Supervisor;
    return *supervisor;
  }

  bool AddCaller(RealtimePriority priority, LeaseWork lease_work) {
    if (id_ == 0) return false;
    const std::lock_guard lock(mutex_);
    if (threads_.emplace_back(priority, lease_work, id_).Raise()) return true;
    threads_.pop_back();
    return false;
  }

  void RemoveCaller() {
    const std::lock_guard lock(mutex_);
    const auto thread = std::find_if(threads_.begin(), threads_.end(),
                                     [](const BudgetedThread& one) { return one.is_caller(); });
    // The child of a fork is not supervised.
    if (thread == threads_.end()) return;
    thread->Finish();
    threads_.erase(thread);
  }

 private:
  Supervisor() {
    std::future<pid_t> id = started_.get_future();
    StartOrdinaryThread("falcon-budget", [this] {
      const bool permitted = SetPriority(0, kSupervisorPriority);
      started_.set_value(permitted ? gettid() : 0);
      if (permitted) Run();
    }).detach();
    id_ = id.get();
  }

  [[noreturn]] void Run() {
    sigset_t timers;
    sigemptyset(&timers);
    sigaddset(&timers, TimerSignal());
    while (true) {
      const Nanoseconds left = SuperviseAll();
      const timespec bound{left / kSecond, left % kSecond};
      sigtimedwait(&timers, nullptr, &bound);
    }
  }

  // Returns how long to sleep.
  Nanoseconds SuperviseAll() {
    const std::lock_guard lock(mutex_);
    const Nanoseconds before = std::exchange(used_, CpuTime(CLOCK_THREAD_CPUTIME_ID));
    overhead_ += used_ - before;
    const Nanoseconds now = MonotonicNow();
    Nanoseconds next = now + kLongestSleep;
    for (BudgetedThread& thread : threads_)
      next = std::min(next, thread.Supervise(now, &overhead_));
    return next - now;
  }

  std::promise<pid_t> started_;
  pid_t id_ = 0;  // 0: realtime priority is not permitted
  InheritingMutex mutex_;
  std::list<BudgetedThread> threads_;
  Nanoseconds used_ = 0;
  Nanoseconds overhead_ = 0;
};

// Ends the supervision of a thread when that exits, at the latest.
class Supervision {
 public:
  ~Supervision() { End(); }

  [[nodiscard]] bool active() const { return active_; }

  bool Begin(RealtimePriority priority, LeaseWork lease_work) {
    End();
    active_ = Supervisor::Get().AddCaller(priority, lease_work);
    return active_;
  }

  void End() {
    if (std::exchange(active_, false)) Supervisor::Get().RemoveCaller();
  }

 private:
  bool active_ = false;
};

thread_local Supervision supervision;

}  // namespace

int ShareRealtimeBudget(int fd) {
  // On a full file system, a write to a hole would raise SIGBUS.
  if (const int error = posix_fallocate(fd, 0, sizeof(CpuBudgets)); error != 0) return error;
  void* shared = mmap(nullptr, sizeof(CpuBudgets), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (shared == MAP_FAILED) return errno;
  // An earlier mapping stays, since the supervisor may be using it.
  budgets.store(static_cast<CpuBudgets*>(shared), std::memory_order_release);
  return 0;
}

bool MakeRealtime(RealtimePriority priority) {
  const bool data_path = priority == RealtimePriority::kDataPath;
  if (!supervision.Begin(priority, data_path ? LeaseWork::kYes : LeaseWork::kNo)) return false;
  has_realtime_threads.store(true, std::memory_order_relaxed);
  return true;
}

PriorityCeiling::PriorityCeiling()
    : raised_(has_realtime_threads.load(std::memory_order_relaxed) && !supervision.active() &&
              supervision.Begin(RealtimePriority::kDecisions, LeaseWork::kYes)) {}

PriorityCeiling::~PriorityCeiling() {
  if (raised_) supervision.End();
}

}  // namespace falcon
