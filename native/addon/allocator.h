// When the C library's allocator returns memory to the kernel.
#pragma once

#include <malloc.h>

namespace falcon::addon {

// A checkpoint needs some hundred KiB for a moment, again and again, while the guest is paused.
// Touching memory that the kernel has just given takes a hundred times as long as writing to it, so
// what is freed is kept, up to these sizes.
inline void KeepFreedMemory() {
  mallopt(M_MMAP_THRESHOLD, 8 << 20);
  mallopt(M_TRIM_THRESHOLD, 32 << 20);
}

// Suspends KeepFreedMemory while a replica is opened or closed. A replica may restart many times in
// one process. Its large buffers would otherwise fragment the heap, and the arena of each of its
// former threads would keep what that thread has freed.
class ReturnFreedMemory {
 public:
  ReturnFreedMemory() {
    mallopt(M_MMAP_THRESHOLD, kThresholdBytes);
    mallopt(M_TRIM_THRESHOLD, kThresholdBytes);
  }
  ReturnFreedMemory(const ReturnFreedMemory&) = delete;
  ReturnFreedMemory& operator=(const ReturnFreedMemory&) = delete;
  ~ReturnFreedMemory() {
    malloc_trim(0);
    KeepFreedMemory();
  }

 private:
  static constexpr int kThresholdBytes = 128 << 10;  // glibc's default for both
};

}  // namespace falcon::addon
