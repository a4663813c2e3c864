// The memory of the epochs that a primary sends. Most lie in one mapping, which causes no page
// faults after its first use, and which an RDMA NIC reads without a copy. Others lie on the heap.
#pragma once

#include <cstddef>
#include <map>
#include <span>

#include "os/mapped_memory.h"

namespace falcon {

class EpochMemory {
 public:
  explicit EpochMemory(size_t bytes) : mapping_(bytes) {}

  [[nodiscard]] std::span<std::byte> mapping() const { return mapping_.bytes(); }

  // Not zeroed. Sizes are at least 1.
  [[nodiscard]] std::span<std::byte> Allocate(size_t bytes);
  // Returns the block that takes its place: it has the same first `bytes`, and may be longer.
  [[nodiscard]] std::span<std::byte> Shrink(std::span<std::byte> block, size_t bytes);
  void Free(std::span<std::byte> block);

 private:
  [[nodiscard]] bool IsFree(std::byte* at, size_t bytes) const;

  MappedMemory mapping_;
  std::map<std::byte*, size_t> blocks_;  // those in the mapping
  std::byte* next_ = mapping_.data();    // in no block but at its start
};

}  // namespace falcon
