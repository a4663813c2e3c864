/* delay TAP TAP MICROSECONDS: forwards frames between two taps after a delay, for kernels without
 * netem. Large frames stay whole. */
#define _GNU_SOURCE /* NOLINT(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp) */
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { kQueueFrames = 1024, kFrameBytes = 66000, kIdleNs = 100000000 };

struct frame {
  int64_t due_ns;
  ssize_t size;
  int to;
  char bytes[kFrameBytes];
};

/* Both directions have the same delay, so one queue is in the order of departure. */
static struct frame queue[kQueueFrames];
static size_t queued, sent;

static int64_t now_ns(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000000000 + now.tv_nsec;
}

static int open_tap(const char* name) {
  struct ifreq request = {.ifr_flags = IFF_TAP | IFF_NO_PI | IFF_VNET_HDR};
  (void)snprintf(request.ifr_name, sizeof request.ifr_name, "%s", name);
  const int fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK | O_CLOEXEC);
  if (fd < 0 || ioctl(fd, TUNSETIFF, &request) != 0 ||
      ioctl(fd, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4) != 0)
    err(1, "%s", name);
  return fd;
}

static void receive(int from, int to, int64_t delay_ns) {
  for (; queued - sent < kQueueFrames; queued++) {
    struct frame* frame = &queue[queued % kQueueFrames];
    frame->size = read(from, frame->bytes, sizeof frame->bytes);
    if (frame->size <= 0) return;
    frame->to = to;
    frame->due_ns = now_ns() + delay_ns;
  }
}

/* Returns the time until the next frame is due. */
static int64_t send_due(void) {
  for (; sent < queued; sent++) {
    const struct frame* frame = &queue[sent % kQueueFrames];
    const int64_t left_ns = frame->due_ns - now_ns();
    if (left_ns > 0) return left_ns;
    if (write(frame->to, frame->bytes, (size_t)frame->size) < 0) warn("a frame was dropped");
  }
  return kIdleNs;
}

int main(int argc, char** argv) {
  if (argc != 4) errx(2, "usage: delay TAP TAP MICROSECONDS");
  const int64_t delay_ns = 1000 * strtoll(argv[3], NULL, 10);
  struct pollfd taps[] = {{open_tap(argv[1]), POLLIN, 0}, {open_tap(argv[2]), POLLIN, 0}};
  for (;;) {
    const struct timespec wait = {0, send_due()};
    ppoll(taps, 2, &wait, NULL);
    receive(taps[0].fd, taps[1].fd, delay_ns);
    receive(taps[1].fd, taps[0].fd, delay_ns);
  }
}
