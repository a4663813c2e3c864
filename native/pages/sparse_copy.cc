#include "pages/sparse_copy.h"

#include <sys/mman.h>

#include <algorithm>
#include <cstring>

#include "os/realtime.h"

namespace falcon {
namespace {

// On ZFS a search for holes waits for the pool. That pays only after a large discard.
constexpr size_t kPagesWithoutSearch = (size_t{64} << 20) / kPageBytes;
constexpr size_t kSearchedPages = 1024;

}  // namespace

std::unique_ptr<SparseCopy> SparseCopy::Make(size_t pages) {
  const size_t bytes = pages * kPageBytes;
  void* base = mmap(nullptr, bytes, PROT_READ | PROT_WRITE,
                    MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  if (base == MAP_FAILED) return nullptr;
  // The pages are scattered, and each would take a huge one.
  madvise(base, bytes, MADV_NOHUGEPAGE);
  madvise(base, bytes, MADV_DONTFORK);
  return std::unique_ptr<SparseCopy>(new SparseCopy({static_cast<std::byte*>(base), bytes}));
}

// It has few pages in a range of terabytes, so pieces would take far longer.
SparseCopy::~SparseCopy() {
  const PriorityCeiling holds_mmap_lock;
  munmap(bytes_.data(), bytes_.size());
}

void SparseCopy::Take(std::span<const std::byte> memory, const PageSet& pages) {
  for (PageRun run = pages.NextRun(0, kMaxPages); run.count > 0;
       run = pages.NextRun(run.first + run.count, kMaxPages))
    std::memcpy(BytesOf(run).data(), &memory[run.first * kPageBytes], run.count * kPageBytes);
  filled_.Unite(pages);
}

Status SparseCopy::Take(const DiskImage& disk, const PageSet& pages, size_t* room) {
  const bool searches = pages.Count() > kPagesWithoutSearch;
  for (PageRun run = pages.NextRun(0, kSearchedPages); run.count > 0;) {
    const size_t used = searches ? disk.NextUsed(run.first) : run.first;
    const size_t end = run.first + run.count;
    if (used < end) {
      if (run.count > *room) return {"SYNC_MEMORY", "the last round has too many pages"};
      *room -= run.count;
      if (Status s = disk.Read(run.first, BytesOf(run)); !s.ok()) return s;
      filled_.SetRun(run);
    }
    run = pages.NextRun(std::max(used, end), kSearchedPages);
  }
  return Ok();
}

void SparseCopy::Replace(size_t page, const std::byte* content) {
  std::memcpy(BytesOf({page, 1}).data(), content, kPageBytes);
  filled_.Set(page);
}

void SparseCopy::Zero(PageRun run) {
  PageSet zeroed(pages());
  zeroed.SetRun(run);
  filled_.Subtract(zeroed);
}

Status SparseCopy::Read(size_t page, std::span<std::byte> into) const {
  for (; !into.empty(); into = into.subspan(kPageBytes), ++page) {
    if (filled_.Test(page)) {
      std::memcpy(into.data(), BytesOf({page, 1}).data(), kPageBytes);
    } else {
      std::memset(into.data(), 0, kPageBytes);
    }
  }
  return Ok();
}

}  // namespace falcon
