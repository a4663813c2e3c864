// Loads the guest, and prints what it achieved as JSON:
//   client SECONDS ECHOES/S WORK OPERATIONS/S TCP-PORT
// WORK and the port are those of protocol.h; port 0 opens no connection.
// With kServe, ECHOES/S is the number of clients, each of which waits for its echo.
#define _GNU_SOURCE  // NOLINT(bugprone-reserved-identifier)
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <netinet/udp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#include "protocol.h"

enum { kBurst = 64, kWaitsMost = 1 << 24, kPollUs = 200, kControlTries = 600, kSilentMs = 5000 };

typedef struct {
  double sent_at, unused;
} Echo;

static float waits_ms[kWaitsMost];
static long echoed;

static double Now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return (double)time.tv_sec + (double)time.tv_nsec / 1e9;
}

static double CyclesPerSecond(void) {
  const double began = Now();
  const uint64_t first = __builtin_ia32_rdtsc();
  usleep(20000);
  return (double)(__builtin_ia32_rdtsc() - first) / (Now() - began);
}

static int Connect(int type, int port) {
  const int fd = socket(AF_INET, type, 0);
  const int buffer_bytes = 16 << 20;
  const struct linger reset = {.l_onoff = 1};
  const struct sockaddr_in guest = {AF_INET, htons(port), {inet_addr("10.77.1.10")}};
  if (setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &buffer_bytes, sizeof buffer_bytes) != 0 ||
      setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset) != 0 ||
      connect(fd, (const struct sockaddr*)&guest, sizeof guest) != 0)
    err(1, "port %d", port);
  return fd;
}

// Returns the operations that the guest has done so far.
static uint32_t SetWork(Control control) {
  struct pollfd guest = {.fd = Connect(SOCK_DGRAM, kControlPort), .events = POLLIN};
  for (int tries = 0; tries < kControlTries; ++tries) {
    send(guest.fd, &control, sizeof control, 0);
    if (poll(&guest, 1, 100) == 1 && recv(guest.fd, &control, sizeof control, 0) > 0)
      return control.done;
  }
  errx(1, "the guest does not respond");
}

static void SendEchoes(int fd, long count) {
  Echo burst[kBurst];
  const Echo echo = {Now(), 0};
  for (int at = 0; at < kBurst; ++at) burst[at] = echo;
  for (; count > 0; count -= kBurst)
    send(fd, burst, (count < kBurst ? count : kBurst) * sizeof echo, 0);
}

static void ReceiveEchoes(int fd) {
  Echo burst[kBurst] = {0};
  struct iovec pieces[kBurst];
  struct mmsghdr messages[kBurst];
  for (int at = 0; at < kBurst; ++at) {
    pieces[at] = (struct iovec){&burst[at], sizeof(Echo)};
    messages[at] = (struct mmsghdr){.msg_hdr = {.msg_iov = &pieces[at], .msg_iovlen = 1}};
  }
  for (int count = kBurst; count == kBurst && echoed + kBurst <= kWaitsMost;) {
    count = recvmmsg(fd, messages, kBurst, MSG_DONTWAIT, NULL);
    const double now = Now();
    for (int at = 0; at < count; ++at) waits_ms[echoed++] = (float)(now - burst[at].sent_at) * 1000;
  }
}

static long Transfer(int fd, int port) {
  static uint32_t data[1 << 18];
  static uint32_t turn;
  if (turn++ == 0) arc4random_buf(data, sizeof data);
  const long bytes = port == kUploadPort
                         ? send(fd, data + turn % 1021, sizeof data / 2, MSG_DONTWAIT)
                         : recv(fd, data, sizeof data, MSG_DONTWAIT | MSG_TRUNC);
  if (bytes < 0 && errno != EAGAIN) err(1, "port %d", port);
  return bytes > 0 ? bytes : 0;
}

static void RunClosedLoop(int fd, long clients, double end) {
  struct pollfd guest = {.fd = fd, .events = POLLIN};
  for (long idle = clients; Now() < end;) {
    SendEchoes(fd, idle);
    if (poll(&guest, 1, kSilentMs) != 1) errx(1, "the guest does not respond");
    const long before = echoed;
    ReceiveEchoes(fd);
    idle = echoed - before;
  }
}

static int Compare(const void* one, const void* other) {
  const float difference = *(const float*)one - *(const float*)other;
  return (difference > 0) - (difference < 0);
}

int main(int count, char** words) {
  if (count != 6) errx(2, "usage: client SECONDS ECHOES/S WORK OPERATIONS/S TCP-PORT");
  const double seconds = atof(words[1]);
  const double echo_rate = atof(words[2]);
  const uint32_t work = atoi(words[3]);
  const int port = atoi(words[5]);
  const int echoes = Connect(SOCK_DGRAM, kEchoPort);
  const int echo_bytes = sizeof(Echo);
  if (setsockopt(echoes, SOL_UDP, UDP_SEGMENT, &echo_bytes, sizeof echo_bytes) != 0)
    err(1, "UDP_SEGMENT");
  const uint32_t apart = work == kNoWork ? 0 : (uint32_t)(CyclesPerSecond() / atof(words[4]));
  const int stream = port == 0 ? -1 : Connect(SOCK_STREAM, port);
  const double end = Now() + seconds;
  const uint32_t done_before = SetWork((Control){.work = work, .cycles_apart = apart});
  if (work == kServe) RunClosedLoop(echoes, (long)echo_rate, end);
  long bytes = 0;
  double due = Now();
  while (Now() < end) {
    // No burst makes up for a delay of this process.
    const double earliest = Now() - 0.002 - 1 / echo_rate;
    if (due < earliest) due = earliest;
    const long owed = (long)((Now() - due) * echo_rate);
    due += (double)owed / echo_rate;
    SendEchoes(echoes, owed);
    ReceiveEchoes(echoes);
    if (port != 0) bytes += Transfer(stream, port);
    usleep(kPollUs);
  }
  if (port != 0) close(stream);
  const uint32_t done = SetWork((Control){0}) - done_before;
  ReceiveEchoes(echoes);
  if (echoed == 0) errx(1, "no echo has returned");
  qsort(waits_ms, echoed, sizeof waits_ms[0], Compare);
  printf("{\"echoes\":%ld,\"operations\":%u,\"bytes\":%ld,\"medianMs\":%.2f}\n", echoed, done,
         bytes, waits_ms[echoed / 2]);
  return 0;
}
