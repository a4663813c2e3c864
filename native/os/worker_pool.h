// Threads that help one thread with bulk work, such as encryption, so that its core is not the
// limit. Unlike with Aside, the caller waits for the result.
#pragma once

#include <algorithm>
#include <condition_variable>
#include <cstddef>
#include <functional>
#include <mutex>
#include <thread>
#include <vector>

namespace falcon {

// Serves the thread that makes it, until that thread destroys it.
class WorkerPool {
 public:
  static constexpr size_t kMostThreads = 4;  // with the caller

  // As many as the other CPUs allow.
  [[nodiscard]] static size_t DefaultWorkers();
  // The caller waits for a worker that has begun a piece, so a realtime caller needs `realtime`.
  WorkerPool(size_t workers, bool realtime);
  ~WorkerPool();
  WorkerPool(const WorkerPool&) = delete;
  WorkerPool& operator=(const WorkerPool&) = delete;

  // Calls work(0) to work(pieces - 1) in any order, and returns when all have returned. The caller
  // takes every piece that no worker has begun, and all of them if it has no pool.
  template <typename Work>
  static void ParallelFor(size_t pieces, const Work& work) {
    if (current_ != nullptr && pieces > 1) return current_->Run(pieces, std::cref(work));
    for (size_t piece = 0; piece < pieces; ++piece) work(piece);
  }

  // The same for many small items, which copy or checksum `bytes` in all.
  template <typename Work>
  static void ForEach(size_t items, size_t bytes, const Work& work) {
    const size_t pieces = std::clamp<size_t>(bytes / kPieceBytesLeast, 1, kMostThreads);
    ParallelFor(pieces, [&](size_t piece) {
      const size_t end = items * (piece + 1) / pieces;
      for (size_t item = items * piece / pieces; item < end; ++item) work(item);
    });
  }

 private:
  static constexpr size_t kPieceBytesLeast = 192 << 10;  // less is not worth a wake-up

  void Run(size_t pieces, const std::function<void(size_t)>& work);
  void TakePieces(std::unique_lock<std::mutex>& lock);
  void WorkerLoop(bool realtime);

  static thread_local WorkerPool* current_;

  std::mutex mutex_;
  std::condition_variable offered_, finished_;
  const std::function<void(size_t)>* work_ = nullptr;
  size_t untaken_ = 0;
  size_t unfinished_ = 0;
  bool ended_ = false;
  std::vector<std::thread> workers_;
};

}  // namespace falcon
