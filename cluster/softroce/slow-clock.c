// Preloaded into the test bed's emulator to slow its clock down by the factor SLOWDOWN.
//
// A timer interrupt of a nested guest costs milliseconds under emulation, so at their true rate
// timers alone would fill the CPU. QEMU derives its timer devices from CLOCK_MONOTONIC and sleeps
// in ppoll. The TSC keeps its rate, which the kernel inside measures as a higher frequency.
#define _GNU_SOURCE  // NOLINT(bugprone-reserved-identifier): glibc's name
#undef _FORTIFY_SOURCE
#include <dlfcn.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <time.h>

#ifndef SLOWDOWN
#define SLOWDOWN 1
#endif

static const int64_t kSecondNs = 1000000000;
// Keeps the slowed clock ahead of the kernel's. Otherwise a wait for an absolute deadline, as in
// QEMU's idle worker threads, would expire at once.
static const int64_t kLeadNs = INT64_C(1) << 56;
// A longer timeout is left as it is, so that it cannot overflow. QEMU tolerates an early wake-up.
static const time_t kScaledMaxSeconds = 3600;

static int64_t ToNs(const struct timespec* time) {
  return time->tv_sec * kSecondNs + time->tv_nsec;
}

static struct timespec FromNs(int64_t ns) {
  return (struct timespec){.tv_sec = ns / kSecondNs, .tv_nsec = ns % kSecondNs};
}

int clock_gettime(clockid_t clock, struct timespec* time) {
  static _Thread_local typeof(clock_gettime)* next;
  if (next == NULL) next = dlsym(RTLD_NEXT, "clock_gettime");
  const int result = next(clock, time);
  if (result == 0 && clock == CLOCK_MONOTONIC) *time = FromNs(kLeadNs + ToNs(time) / SLOWDOWN);
  return result;
}

int ppoll(struct pollfd* fds, nfds_t count, const struct timespec* timeout, const sigset_t* mask) {
  static _Thread_local typeof(ppoll)* next;
  if (next == NULL) next = dlsym(RTLD_NEXT, "ppoll");
  if (timeout == NULL || timeout->tv_sec > kScaledMaxSeconds)
    return next(fds, count, timeout, mask);
  const struct timespec scaled = FromNs(ToNs(timeout) * SLOWDOWN);
  return next(fds, count, &scaled, mask);
}
