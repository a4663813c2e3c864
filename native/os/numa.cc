#include "os/numa.h"

#include <linux/mempolicy.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

namespace falcon {
namespace {

// `address` is null for the policy of the calling thread.
bool HasDefaultPolicy(void* address) {
  int mode = MPOL_DEFAULT;
  const unsigned long flags = address == nullptr ? 0 : MPOL_F_ADDR;
  return syscall(SYS_get_mempolicy, &mode, nullptr, 0UL, address, flags) == 0 &&
         mode == MPOL_DEFAULT;
}

}  // namespace

void ExemptFromNumaBalancing(int fd, size_t bytes) {
  void* at = mmap(nullptr, bytes, PROT_NONE, MAP_SHARED, fd, 0);
  if (at == MAP_FAILED) return;
  if (HasDefaultPolicy(nullptr) && HasDefaultPolicy(at))
    syscall(SYS_mbind, at, bytes, MPOL_LOCAL, nullptr, 0UL, 0U);
  munmap(at, bytes);
}

}  // namespace falcon
