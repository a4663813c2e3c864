#include "os/mapped_memory.h"

#include <sys/mman.h>
#include <unistd.h>

#include "os/check.h"

#if __has_include(<sanitizer/asan_interface.h>)
#include <sanitizer/asan_interface.h>
#else
#define ASAN_POISON_MEMORY_REGION(address, bytes)
#define ASAN_UNPOISON_MEMORY_REGION(address, bytes)
#endif

namespace falcon {
namespace {

size_t GuardBytes() { return static_cast<size_t>(sysconf(_SC_PAGESIZE)); }

size_t WholePages(size_t bytes) { return (bytes + GuardBytes() - 1) / GuardBytes() * GuardBytes(); }

size_t WithGuards(size_t bytes) { return WholePages(bytes) + 2 * GuardBytes(); }

std::byte* MapBetweenGuards(size_t bytes) {
  void* all = mmap(nullptr, WithGuards(bytes), PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  FALCON_CHECK(all != MAP_FAILED && madvise(all, WithGuards(bytes), MADV_DONTFORK) == 0);
  std::byte* base = static_cast<std::byte*>(all) + GuardBytes();
  FALCON_CHECK(mprotect(base, WholePages(bytes), PROT_READ | PROT_WRITE) == 0);
  return base;
}

}  // namespace

MappedMemory::MappedMemory(size_t bytes) : base_(MapBetweenGuards(bytes)), bytes_(bytes) {
  ASAN_POISON_MEMORY_REGION(base_ + bytes_, WholePages(bytes_) - bytes_);
}

MappedMemory::~MappedMemory() {
  ASAN_UNPOISON_MEMORY_REGION(base_ + bytes_, WholePages(bytes_) - bytes_);
  munmap(base_ - GuardBytes(), WithGuards(bytes_));
}

}  // namespace falcon
