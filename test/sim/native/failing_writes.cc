#include "sim/native/failing_writes.h"

#include <sys/types.h>

#include <cerrno>

namespace falcon::sim {
namespace {

thread_local bool writes_fail = false;

}  // namespace

FailingWrites::FailingWrites() { writes_fail = true; }

FailingWrites::~FailingWrites() { writes_fail = false; }

// The names that `--wrap` in CMakeLists.txt gives to pwrite().
ssize_t LibraryWrite(int fd, const void* bytes, size_t count, off_t at) asm("__real_pwrite");
[[gnu::used]] ssize_t WriteOrFail(int fd, const void* bytes, size_t count,
                                  off_t at) asm("__wrap_pwrite");

ssize_t WriteOrFail(int fd, const void* bytes, size_t count, off_t at) {
  if (!writes_fail) return LibraryWrite(fd, bytes, count, at);
  errno = ENOSPC;
  return -1;
}

}  // namespace falcon::sim
