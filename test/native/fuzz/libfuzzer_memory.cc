// Recycles large allocations under libFuzzer. The address sanitizer maps each anew, and the page
// faults of a new flow table take several times as long as its input. A block that waits here is
// poisoned, and keeps its red zones.
#include <malloc.h>
#include <sanitizer/asan_interface.h>

#include <array>
#include <cstdlib>
#include <utility>

#include "os/check.h"

namespace {

constexpr size_t kLargeBytes = 64 << 10;

struct Block {
  void* memory = nullptr;
  size_t bytes = 0;
};

thread_local std::array<Block, 64> spare;
thread_local size_t next_evicted = 0;

void* Allocate(size_t bytes) {
  if (bytes >= kLargeBytes) {
    for (Block& block : spare) {
      if (block.bytes != bytes) continue;
      ASAN_UNPOISON_MEMORY_REGION(block.memory, bytes);
      return std::exchange(block, {}).memory;
    }
  }
  void* memory = std::malloc(bytes);
  FALCON_CHECK(memory != nullptr);
  return memory;
}

void Release(void* memory) {
  const size_t bytes = memory == nullptr ? 0 : malloc_usable_size(memory);
  if (bytes < kLargeBytes) return std::free(memory);
  ASAN_POISON_MEMORY_REGION(memory, bytes);
  for (Block& block : spare) {
    if (block.memory != nullptr) continue;
    block = {memory, bytes};
    return;
  }
  std::free(std::exchange(spare[next_evicted++ % spare.size()], {memory, bytes}).memory);
}

}  // namespace

void* operator new(size_t bytes) { return Allocate(bytes); }
void* operator new[](size_t bytes) { return Allocate(bytes); }
void operator delete(void* memory) noexcept { Release(memory); }
void operator delete[](void* memory) noexcept { Release(memory); }
void operator delete(void* memory, size_t /*bytes*/) noexcept { Release(memory); }
void operator delete[](void* memory, size_t /*bytes*/) noexcept { Release(memory); }
