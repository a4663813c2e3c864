#include "plane/stream/standby_memory.h"

#include <algorithm>
#include <cstring>

#include "os/check.h"
#include "os/worker_pool.h"

namespace falcon {
namespace {

constexpr size_t kPagesPerPiece = 128;
constexpr size_t kPrefetchAhead = 4;  // pages

}  // namespace

void StandbyMemory::Apply(std::span<const PageChange> changes) {
  if (!held_ && copies_.empty()) return ApplyInPlace(changes);
  for (const PageChange& change : changes) {
    if (change.page < memory_->pages()) change.ApplyTo(Newest(change.page));
  }
}

void StandbyMemory::Hold() {
  FALCON_CHECK(copies_.empty());
  held_ = true;
}

size_t StandbyMemory::Drain(size_t most) {
  const size_t count = held_ ? 0 : std::min(most, copies_.size());
  for (size_t moved = 0; moved < count; ++moved) {
    const auto copy = copies_.begin();
    std::memcpy(At(copy->first), copy->second.data(), kPageBytes);
    copies_.erase(copy);
  }
  return count;
}

const std::byte* StandbyMemory::CopyOf(uint64_t page) const {
  const auto copy = copies_.find(page);
  return copy == copies_.end() ? nullptr : copy->second.data();
}

std::byte* StandbyMemory::Newest(uint64_t page) {
  if (const auto copy = copies_.find(page); copy != copies_.end()) return copy->second.data();
  if (!held_) return At(page);
  return static_cast<std::byte*>(std::memcpy(copies_[page].data(), At(page), kPageBytes));
}

void StandbyMemory::ApplyInPlace(std::span<const PageChange> changes) {
  const size_t pieces = std::max<size_t>(changes.size() / kPagesPerPiece, 1);
  const size_t ram_pages = memory_->pages();
  WorkerPool::ParallelFor(pieces, [&](size_t piece) {
    const size_t end = changes.size() * (piece + 1) / pieces;
    for (size_t at = changes.size() * piece / pieces; at < end; ++at) {
      const PageChange& ahead = changes[std::min(at + kPrefetchAhead, end - 1)];
      if (ahead.page < ram_pages) ahead.Prefetch(At(ahead.page));
      if (changes[at].page < ram_pages) changes[at].ApplyTo(At(changes[at].page));
    }
  });
}

}  // namespace falcon
