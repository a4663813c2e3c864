#include "os/crew.h"

#include <sched.h>

#include <algorithm>

#include "os/check.h"
#include "os/realtime.h"
#include "os/threads.h"

namespace falcon {

thread_local Crew* Crew::current_ = nullptr;

size_t Crew::DefaultHelpers() {
  cpu_set_t allowed;
  // It fails on a host with more CPUs than the set has room for.
  if (sched_getaffinity(0, sizeof allowed, &allowed) != 0) return kMostThreads - 1;
  return std::clamp<size_t>(static_cast<size_t>(CPU_COUNT(&allowed)), 1, kMostThreads) - 1;
}

Crew::Crew(size_t helpers, bool realtime) {
  FALCON_CHECK(current_ == nullptr);
  current_ = this;
  for (size_t i = 0; i < helpers; ++i)
    helpers_.push_back(StartOrdinaryThread("falcon-crew", [this, realtime] { Help(realtime); }));
}

Crew::~Crew() {
  current_ = nullptr;
  {
    const std::lock_guard lock(mutex_);
    ended_ = true;
  }
  offered_.notify_all();
  for (std::thread& helper : helpers_) helper.join();
}

void Crew::Run(size_t pieces, const std::function<void(size_t)>& work) {
  std::unique_lock lock(mutex_);
  work_ = &work;
  untaken_ = unfinished_ = pieces;
  lock.unlock();
  for (size_t i = 0; i < std::min(pieces - 1, helpers_.size()); ++i) offered_.notify_one();
  lock.lock();
  TakePieces(lock);
  finished_.wait(lock, [this] { return unfinished_ == 0; });
}

void Crew::TakePieces(std::unique_lock<std::mutex>& lock) {
  while (untaken_ > 0) {
    const size_t piece = --untaken_;
    const std::function<void(size_t)>& work = *work_;
    lock.unlock();
    work(piece);
    lock.lock();
    --unfinished_;
  }
}

void Crew::Help(bool realtime) {
  if (realtime) MakeRealtime(RealtimePriority::kDataPath);
  std::unique_lock lock(mutex_);
  while (true) {
    offered_.wait(lock, [this] { return ended_ || untaken_ > 0; });
    if (ended_) return;
    TakePieces(lock);
    if (unfinished_ == 0) finished_.notify_one();
  }
}

}  // namespace falcon
