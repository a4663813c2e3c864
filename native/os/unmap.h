// Gives large memory back without stalling the rest of the process.
//
// munmap holds the process's mmap lock for as long as it has pages to remove, which is seconds for
// a large guest. Meanwhile every thread whose heap grows waits, the reactor too, and the lease
// ends. So memory goes in pieces, and others get the lock between them.
//
// Large blocks of the heap, such as a vector with a digest for each page, go the same way: the
// linker sends the sized operator delete through unmap.cc.
#pragma once

#include <cstddef>
#include <span>

namespace falcon {

inline constexpr size_t kUnmapPieceBytes = 16 << 20;

// Takes time proportional to the size, even if no page is present. Not for the reactor.
void Unmap(std::span<std::byte> mapping);

}  // namespace falcon
