#include "pages/digester.h"

#include <algorithm>
#include <utility>

#include "os/check.h"
#include "os/threads.h"

namespace falcon {
namespace {

constexpr size_t kPiecePages = 256;   // that a worker takes at once
constexpr size_t kPagesPerRest = 64;  // an eighth of a millisecond

int DefaultThreads() {
  return std::clamp(static_cast<int>(std::thread::hardware_concurrency()) - 1, 1, 2);
}

}  // namespace

Status Digester::Make(const DigesterOptions& options, std::unique_ptr<Digester>* digester) {
  if (options.threads < DigesterOptions::kAuto || options.threads > DigesterOptions::kMaxThreads)
    return {"START_FAILED", "digester: the number of threads is out of range"};
  if (Status status = StartDigests(); !status.ok()) return status;
  std::unique_ptr<Digester> made(new Digester());
  made->inline_pages_ = options.inline_pages;
  const int threads =
      options.threads == DigesterOptions::kAuto ? DefaultThreads() : options.threads;
  for (int i = 0; i < threads; ++i)
    made->threads_.push_back(StartOrdinaryThread("falcon-digest" + std::to_string(i),
                                                 [self = made.get()] { self->Run(); }));
  *digester = std::move(made);
  return Ok();
}

Digester::~Digester() {
  Cancel();
  {
    const std::lock_guard lock(mutex_);
    ended_ = true;
  }
  work_.notify_all();
  for (std::thread& thread : threads_) thread.join();
}

void Digester::Start(DigestJob job) {
  FALCON_CHECK(!running_);
  const size_t pages = job.stage != nullptr ? job.stage->pages() : job.memory.size() / kPageBytes;
  FALCON_CHECK(pages >= job.pages.pages());
  FALCON_CHECK(job.resident == nullptr || job.resident->pages() == job.pages.pages());
  std::unique_lock lock(mutex_);
  FALCON_CHECK(busy_ == 0);
  holes_known_ = job.resident != nullptr;
  resident_ = holes_known_ ? *job.resident : PageSet();
  job_ = std::move(job);
  job_.resident = nullptr;
  hasher_ = PageHasher(job_.key);
  const size_t count = job_.pages.Count();
  FALCON_CHECK(job_.digests.size() == count);
  running_ = true;
  cancelled_.store(false, std::memory_order_relaxed);
  next_page_ = next_rank_ = 0;
  pages_left_.store(count, std::memory_order_relaxed);
  progress_.store(0, std::memory_order_relaxed);
  ++started_;
  lock.unlock();
  if (threads_.empty() || count <= inline_pages_) return Work(nullptr);
  work_.notify_all();
}

bool Digester::Finished() {
  return running_ && pages_left_.load(std::memory_order_acquire) == 0 && TryCancel();
}

bool Digester::TryCancel() {
  if (!running_) return true;
  cancelled_.store(true, std::memory_order_relaxed);
  const std::lock_guard lock(mutex_);
  if (busy_ == 0) PutDown();
  return !running_;
}

void Digester::Cancel() {
  if (!running_) return;
  cancelled_.store(true, std::memory_order_relaxed);
  std::unique_lock lock(mutex_);
  idle_.wait(lock, [this] { return busy_ == 0; });
  PutDown();
}

// With the mutex held, and no worker busy. One that has not woken yet finds the job cancelled.
void Digester::PutDown() {
  running_ = false;
  job_.memory = {};
  job_.stage = nullptr;
  job_.digests = {};
}

void Digester::Run() {
  uint64_t seen = 0;
  std::unique_lock lock(mutex_);
  while (true) {
    work_.wait(lock, [this, seen] { return ended_ || started_ != seen; });
    if (ended_) return;
    seen = started_;
    // A job that was over before this worker woke is nobody's to touch.
    if (cancelled_.load(std::memory_order_relaxed)) continue;
    ++busy_;
    lock.unlock();
    Rests rests(kPagesPerRest);
    Work(job_.patient ? &rests : nullptr);
    lock.lock();
    if (--busy_ == 0) idle_.notify_all();
  }
}

// The next pages of the set that no worker has taken, and the rank of the first.
size_t Digester::TakePiece(std::vector<size_t>* pages) {
  const std::lock_guard lock(piece_mutex_);
  pages->clear();
  while (pages->size() < kPiecePages) {
    const PageRun run = job_.pages.NextRun(next_page_, kPiecePages - pages->size());
    next_page_ = run.first + run.count;
    if (run.count == 0) break;
    for (size_t page = run.first; page < next_page_; ++page) pages->push_back(page);
  }
  return std::exchange(next_rank_, next_rank_ + pages->size());
}

void Digester::Work(Rests* rests) {
  std::vector<size_t> pages;
  while (!cancelled_.load(std::memory_order_relaxed)) {
    const size_t rank = TakePiece(&pages);
    if (pages.empty()) return;
    const bool hurries = hurries_.load(std::memory_order_relaxed);
    DigestPiece(pages, rank, hurries ? nullptr : rests);
    // The next rest is as long as the work from here on.
    if (hurries && rests != nullptr) *rests = Rests(kPagesPerRest);
    if (cancelled_.load(std::memory_order_relaxed)) return;
    pages_left_.fetch_sub(pages.size(), std::memory_order_release);
  }
}

void Digester::DigestPiece(std::span<const size_t> pages, size_t rank, Rests* rests) {
  for (const size_t page : pages) {
    if (cancelled_.load(std::memory_order_relaxed)) return;
    Digest& digest = job_.digests[rank++];
    if (holes_known_ && !resident_.Test(page)) {
      digest = {};
    } else {
      if (rests != nullptr) rests->Did(1);
      const std::byte* at =
          job_.stage != nullptr ? job_.stage->Read(page) : job_.memory.data() + page * kPageBytes;
      digest = hasher_.Page(at);
    }
    progress_.fetch_add(1, std::memory_order_relaxed);
  }
}

}  // namespace falcon
