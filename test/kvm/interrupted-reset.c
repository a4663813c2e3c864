// Preloaded into QEMU: resets of the dirty rings end as on Linux 6.17 when the process is stopped.
// KVM consumes entries without protecting their pages. In turn it counts all entries, or too few.
#define _GNU_SOURCE  // NOLINT(bugprone-reserved-identifier): glibc reads it
#include <linux/kvm.h>
#include <signal.h>
#include <stddef.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { kRingsMax = 8, kPageBytes = 4096, kNoSlot = 0xffff };

static struct kvm_dirty_gfn* rings[kRingsMax];
static size_t ring_count;
static size_t ring_entries;

void* mmap64(void* address, size_t bytes, int protection, int flags, int fd, off64_t offset) {
  // NOLINTNEXTLINE(performance-no-int-to-ptr): the system call returns an address
  void* mapped = (void*)syscall(SYS_mmap, address, bytes, protection, flags, fd, offset);
  if (offset == KVM_DIRTY_LOG_PAGE_OFFSET * kPageBytes && ring_count < kRingsMax) {
    rings[ring_count++] = mapped;
    ring_entries = bytes / sizeof(struct kvm_dirty_gfn);
  }
  return mapped;
}

// Makes KVM ignore the pages of all collected entries, and returns one of these.
static struct kvm_dirty_gfn* SpoilEntries(void) {
  struct kvm_dirty_gfn* last = NULL;
  for (size_t ring = 0; ring < ring_count; ++ring) {
    for (size_t i = 0; i < ring_entries; ++i) {
      if (rings[ring][i].flags != KVM_DIRTY_GFN_F_RESET) continue;
      last = &rings[ring][i];
      last->slot = kNoSlot;
    }
  }
  return last;
}

int ioctl(int fd, unsigned int request, void* argument) {
  static unsigned resets;
  struct kvm_dirty_gfn* last = request == KVM_RESET_DIRTY_RINGS ? SpoilEntries() : NULL;
  if (last == NULL) return (int)syscall(SYS_ioctl, fd, request, argument);
  if (++resets % 4 != 0) {
    if (resets % 4 == 3) {
      kill(getpid(), SIGCONT);  // the stop has ended before the thread slept
    } else {
      usleep(1000);
    }
    return (int)syscall(SYS_ioctl, fd, request, argument);
  }
  last->flags = 0;
  const int count = (int)syscall(SYS_ioctl, fd, request, argument);
  last->flags = KVM_DIRTY_GFN_F_RESET;
  return count;
}
