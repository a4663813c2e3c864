// Starts to load a cache line, so that the misses of scattered accesses overlap.
#pragma once

namespace falcon {

inline void PrefetchLine(const void* address) {
  __builtin_prefetch(address);
  // GCC drops the calls of a function that does nothing but prefetch.
  asm volatile("");
}

}  // namespace falcon
