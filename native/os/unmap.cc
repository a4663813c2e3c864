#include "os/unmap.h"

#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cstdint>

#include "os/realtime.h"

namespace falcon {
namespace {

size_t HostPageBytes() { return static_cast<size_t>(sysconf(_SC_PAGESIZE)); }

template <typename Release>
void InPieces(std::span<std::byte> memory, Release release) {
  const PriorityCeiling ceiling;
  for (size_t at = 0; at < memory.size(); at += kUnmapPieceBytes)
    release(memory.data() + at, std::min(kUnmapPieceBytes, memory.size() - at));
}

// Only its whole pages: the allocator has data of its own on the others.
[[gnu::noinline]] void DropPages(std::span<std::byte> block) {
  const size_t page = HostPageBytes();
  block = block.subspan(page - reinterpret_cast<uintptr_t>(block.data()) % page);
  InPieces(block.first(block.size() / page * page),
           [](void* at, size_t bytes) { madvise(at, bytes, MADV_DONTNEED); });
}

}  // namespace

void Unmap(std::span<std::byte> mapping) {
  const size_t kept = std::min(HostPageBytes(), mapping.size());
  InPieces(mapping.subspan(kept), [](void* at, size_t bytes) { munmap(at, bytes); });
  // The last piece may free a deleted file. That holds no lock, and is too long for the ceiling.
  munmap(mapping.data(), kept);
}

// The names that `--wrap` in CMakeLists.txt gives to operator delete(void*, size_t).
void LibraryDelete(void* block, size_t bytes) noexcept asm("__real__ZdlPvm");
[[gnu::used]] void DeleteInPieces(void* block, size_t bytes) noexcept asm("__wrap__ZdlPvm");

void DeleteInPieces(void* block, size_t bytes) noexcept {
  if (bytes > kUnmapPieceBytes && block != nullptr)
    DropPages({static_cast<std::byte*>(block), bytes});
  LibraryDelete(block, bytes);
}

}  // namespace falcon
