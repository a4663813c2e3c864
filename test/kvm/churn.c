// The load of probe.c: processes that write memory, disks and frames, and check
// what they wrote. One that finds an error exits, and its counter stops.
//
// SPDX-License-Identifier: Apache-2.0
#define _GNU_SOURCE // NOLINT(bugprone-reserved-identifier): glibc reads it
#include "churn.h"

#include <err.h>
#include <fcntl.h>
#include <net/if.h>
#include <netpacket/packet.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

enum { kChurnPages = 128, kChurnWords = 1024, kChurnNapUs = 5000 };
enum { kMemory, kBlk, kScsi, kFrames, kWorkers };

static volatile int *rounds;
static _Alignas(4096) int churned[kChurnPages][kChurnWords];

// Half of the pages are written in every round, the others in turn.
static void ChurnMemory(void) {
  const int half = kChurnPages / 2;
  for (int round = 0;; rounds[kMemory] = ++round) {
    for (int page = 0; page < half; page++) {
      if (churned[page][0]++ != round)
        errx(1, "BUG: hot page %d", page);
    }
    if (churned[half + round % half][0]++ != round / half)
      errx(1, "BUG: cold page");
    usleep(kChurnNapUs);
  }
}

static void ChurnDisk(const char *path, int worker) {
  const long bytes = sizeof(churned[0]);
  int disk = -1;
  while ((disk = open(path, O_RDWR | O_DIRECT | O_DSYNC)) < 0)
    usleep(kChurnNapUs);
  for (int round = 0;; rounds[worker] = ++round) {
    const long at = round % kChurnPages * bytes;
    int *page = churned[round % kChurnPages];
    if (pread(disk, page, bytes, at) != bytes ||
        page[0]++ != round / kChurnPages ||
        pwrite(disk, page, bytes, at) != bytes)
      errx(1, "BUG: %s in round %d", path, round);
  }
}

// Numbered frames of an experimental EtherType, until the NIC takes no more.
static void ChurnFrames(void) {
  struct ifreq link = {.ifr_name = "eth0", .ifr_flags = IFF_UP};
  const struct sockaddr_ll to = {.sll_family = AF_PACKET,
                                 .sll_ifindex =
                                     (int)if_nametoindex(link.ifr_name)};
  unsigned char frame[1500] = {[12] = 0x88, [13] = 0xb5};
  const int packets = socket(AF_PACKET, SOCK_RAW, 0);
  if (ioctl(packets, SIOCSIFFLAGS, &link) != 0)
    err(1, "eth0");
  for (int round = 0;; rounds[kFrames] = ++round) {
    memcpy(frame + 14, &round, sizeof(round));
    while (sendto(packets, frame, sizeof(frame), 0,
                  (const struct sockaddr *)&to, sizeof(to)) < 0)
      usleep(kChurnNapUs);
  }
}

void Churn(void) {
  if (rounds == NULL) {
    rounds = mmap(NULL, kWorkers * sizeof(int), PROT_READ | PROT_WRITE,
                  MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (fork() == 0)
      ChurnMemory();
    if (fork() == 0)
      ChurnDisk("/dev/vda", kBlk);
    if (fork() == 0)
      ChurnDisk("/dev/sda", kScsi);
    if (fork() == 0)
      ChurnFrames();
  }
  printf("%d %d %d", rounds[kMemory], rounds[kBlk], rounds[kScsi]);
}
