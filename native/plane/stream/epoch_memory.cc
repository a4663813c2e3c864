#include "plane/stream/epoch_memory.h"

#include <cstring>
#include <memory>

namespace falcon {

bool EpochMemory::IsFree(std::byte* at, size_t bytes) const {
  const auto behind = blocks_.lower_bound(at);
  const std::byte* end =
      behind == blocks_.end() ? mapping().data() + mapping().size() : behind->first;
  return static_cast<size_t>(end - at) >= bytes;
}

// Epochs are freed in about their order. Trying the start first keeps a light load in few pages.
std::span<std::byte> EpochMemory::Allocate(size_t bytes) {
  for (std::byte* at : {mapping_.data(), next_}) {
    if (!IsFree(at, bytes)) continue;
    blocks_.emplace(at, bytes);
    next_ = at + bytes;
    return {at, bytes};
  }
  return {std::allocator<std::byte>().allocate(bytes), bytes};
}

std::span<std::byte> EpochMemory::Shrink(std::span<std::byte> block, size_t bytes) {
  if (const auto mapped = blocks_.find(block.data()); mapped != blocks_.end()) {
    mapped->second = bytes;
    next_ = block.data() + bytes;
    return block.first(bytes);
  }
  if (bytes >= block.size() / 2) return block;
  const std::span<std::byte> smaller = Allocate(bytes);
  std::memcpy(smaller.data(), block.data(), bytes);
  Free(block);
  return smaller;
}

void EpochMemory::Free(std::span<std::byte> block) {
  if (blocks_.erase(block.data()) == 0)
    std::allocator<std::byte>().deallocate(block.data(), block.size());
}

}  // namespace falcon
