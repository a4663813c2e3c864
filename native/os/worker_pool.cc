#include "os/worker_pool.h"

#include <sched.h>

#include <algorithm>

#include "os/check.h"
#include "os/realtime.h"
#include "os/threads.h"

namespace falcon {

thread_local WorkerPool* WorkerPool::current_ = nullptr;

size_t WorkerPool::DefaultWorkers() {
  cpu_set_t allowed;
  // It fails on a host with more CPUs than the set has room for.
  if (sched_getaffinity(0, sizeof allowed, &allowed) != 0) return kMostThreads - 1;
  return std::clamp<size_t>(static_cast<size_t>(CPU_COUNT(&allowed)), 1, kMostThreads) - 1;
}

WorkerPool::WorkerPool(size_t workers, bool realtime) {
  FALCON_CHECK(current_ == nullptr);
  current_ = this;
  for (size_t i = 0; i < workers; ++i)
    workers_.push_back(
        StartOrdinaryThread("falcon-pool", [this, realtime] { WorkerLoop(realtime); }));
}

WorkerPool::~WorkerPool() {
  current_ = nullptr;
  {
    const std::lock_guard lock(mutex_);
    ended_ = true;
  }
  offered_.notify_all();
  for (std::thread& worker : workers_) worker.join();
}

void WorkerPool::Run(size_t pieces, const std::function<void(size_t)>& work) {
  std::unique_lock lock(mutex_);
  work_ = &work;
  untaken_ = unfinished_ = pieces;
  lock.unlock();
  for (size_t i = 0; i < std::min(pieces - 1, workers_.size()); ++i) offered_.notify_one();
  lock.lock();
  TakePieces(lock);
  finished_.wait(lock, [this] { return unfinished_ == 0; });
}

void WorkerPool::TakePieces(std::unique_lock<std::mutex>& lock) {
  while (untaken_ > 0) {
    const size_t piece = --untaken_;
    const std::function<void(size_t)>& work = *work_;
    lock.unlock();
    work(piece);
    lock.lock();
    --unfinished_;
  }
}

void WorkerPool::WorkerLoop(bool realtime) {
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
