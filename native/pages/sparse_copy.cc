#include "pages/sparse_copy.h"

#include <sys/mman.h>

#include <cstring>

#include "os/realtime.h"

namespace falcon {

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
}

Status SparseCopy::Take(const DiskImage& disk, const PageSet& pages) {
  for (PageRun run = pages.NextRun(0, kMaxPages); run.count > 0;
       run = pages.NextRun(run.first + run.count, kMaxPages)) {
    if (Status s = disk.Read(run.first, BytesOf(run)); !s.ok()) return s;
  }
  return Ok();
}

Status SparseCopy::Read(size_t page, std::span<std::byte> into) const {
  std::memcpy(into.data(), &bytes_[page * kPageBytes], into.size());
  return Ok();
}

}  // namespace falcon
