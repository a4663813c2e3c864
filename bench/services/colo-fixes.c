/* Preloaded into QEMU 7.2, it works around two bugs that COLO has with TCG. It adds nothing to the
 * path of a request. */
#define _GNU_SOURCE /* NOLINT(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp) */
#include <dlfcn.h>
#include <pthread.h>
#include <stdbool.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static bool is_migration_thread(void) {
  static _Thread_local enum { kUnknown, kYes, kNo } answer;
  if (answer == kUnknown) {
    char name[16] = "";
    pthread_getname_np(pthread_self(), name, sizeof name);
    answer = strcmp(name, "live_migration") == 0 ? kYes : kNo;
  }
  return answer == kYes;
}

/*
 * A checkpoint waits for the vCPUs on the big lock without holding it, and so returns with a lock
 * that it never releases. The caller checks its condition in a loop, so a short sleep can replace
 * the wait.
 */
int pthread_cond_wait(pthread_cond_t* cond, pthread_mutex_t* mutex) {
  static int (*next)(pthread_cond_t*, pthread_mutex_t*);
  if (next == NULL) next = dlvsym(RTLD_NEXT, "pthread_cond_wait", "GLIBC_2.3.2");
  if (is_migration_thread() && mutex->__data.__owner != gettid()) return usleep(20);
  return next(cond, mutex);
}

/*
 * Reading the dirty log leaves writable entries in the TLBs, so that later writes to these pages
 * are not logged. The migration thread receives the secondary's answers after it has read the log,
 * and before the guest continues.
 */
ssize_t recvmsg(int fd, struct msghdr* message, int flags) {
  if (is_migration_thread()) {
    void* (*cpu_at)(int) = dlsym(RTLD_DEFAULT, "qemu_get_cpu");
    void (*flush_tlb)(void*) = dlsym(RTLD_DEFAULT, "tlb_flush");
    for (int index = 0; cpu_at(index) != NULL; index++) flush_tlb(cpu_at(index));
  }
  return syscall(SYS_recvmsg, fd, message, flags);
}
