// Preloaded into the processes of a cluster: delays each fsync by as many milliseconds as the
// first four bytes of DELAYS/INODE say, where INODE is that of the process's network namespace.
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifndef DELAYS
#define DELAYS "/run/falcon-fsync-delays"
#endif

static atomic_uint* delay_ms = MAP_FAILED;

// At the start, because QEMU gives up the right to open the file.
__attribute__((constructor)) static void MapDelay(void) {
  struct stat network;
  char path[sizeof DELAYS + 32];
  if (stat("/proc/self/ns/net", &network) != 0) return;
  snprintf(path, sizeof path, "%s/%lu", DELAYS, (unsigned long)network.st_ino);
  const int file = open(path, O_RDWR | O_CREAT, 0600);
  if (file < 0) return;
  if (ftruncate(file, sizeof *delay_ms) == 0)
    delay_ms = mmap(NULL, sizeof *delay_ms, PROT_READ, MAP_SHARED, file, 0);
  close(file);
}

static int Delayed(long call, int file) {
  const unsigned ms = delay_ms == MAP_FAILED ? 0 : atomic_load(delay_ms);
  if (ms > 0) usleep(ms * 1000);
  return (int)syscall(call, file);
}

int fsync(int file) { return Delayed(SYS_fsync, file); }
int fdatasync(int file) { return Delayed(SYS_fdatasync, file); }
