/* Preloaded into a host's processes, it makes each fsync DELAY_MS slower, as a consumer SSD is. */
#include <sys/syscall.h>
#include <unistd.h>

#ifndef DELAY_MS
#define DELAY_MS 4
#endif

static int slowly(long call, int fd) {
  usleep(DELAY_MS * 1000);
  return (int)syscall(call, fd);
}

int fsync(int fd) { return slowly(SYS_fsync, fd); }

int fdatasync(int fildes) { return slowly(SYS_fdatasync, fildes); }
