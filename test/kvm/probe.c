// PID 1 of the Linux guest of the KVM tests. It reads commands from the
// virtio-serial port and answers each with one line:
//
//   time         the kernel's clock in nanoseconds, read on each vCPU in turn
//   source NAME  selects a clock source; answers with the one in use
//   read         reads every page of a 16 MiB buffer; answers with the number
//   of intact pages remap N      maps a fixed address to the page that holds N,
//   then acts as peek peek         the number at that address nap sleeps on
//   each vCPU, which needs its timer churn        starts the load of churn.c;
//   answers with its rounds on memory and on each disk
//
// SPDX-License-Identifier: Apache-2.0
#define _GNU_SOURCE // NOLINT(bugprone-reserved-identifier): glibc reads it
#include <err.h>
#include <fcntl.h>
#include <glob.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "churn.h"

enum { kPageBytes = 4096, kPages = 4096, kLineBytes = 128 };

static int cpus;
static int buffer_file;
static volatile int (*buffer)[kPageBytes / sizeof(int)];
static volatile int *window;

static void LoadModules(void) {
  char name[kLineBytes];
  FILE *order = chdir("/modules") == 0 ? fopen("order", "r") : NULL;
  if (order == NULL)
    err(1, "/modules/order");
  while (fscanf(order, "%127s", name) == 1) {
    if (syscall(SYS_finit_module, open(name, O_RDONLY), "", 0) != 0)
      err(1, "%s", name);
  }
}

static void FillBuffer(void) {
  const long bytes = (long)kPages * kPageBytes;
  buffer_file = memfd_create("buffer", 0);
  if (ftruncate(buffer_file, bytes) != 0)
    err(1, "ftruncate");
  buffer = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_POPULATE,
                buffer_file, 0);
  window = mmap(NULL, kPageBytes, PROT_READ, MAP_SHARED, buffer_file, 0);
  if (buffer == MAP_FAILED || window == MAP_FAILED)
    err(1, "mmap");
  for (int page = 0; page < kPages; page++)
    buffer[page][0] = page;
}

static void MoveTo(int cpu) {
  cpu_set_t set;
  CPU_ZERO(&set);
  CPU_SET(cpu, &set);
  if (sched_setaffinity(0, sizeof(set), &set) != 0)
    err(1, "vCPU %d", cpu);
}

static void PrintTimes(void) {
  for (int cpu = 0; cpu < cpus; cpu++) {
    struct timespec now;
    MoveTo(cpu);
    clock_gettime(CLOCK_MONOTONIC_RAW, &now);
    printf("%s%ld", cpu == 0 ? "" : " ", now.tv_sec * 1000000000 + now.tv_nsec);
  }
}

static void SelectSource(const char *name) {
  char current[kLineBytes] = "";
  const int file =
      open("/sys/devices/system/clocksource/clocksource0/current_clocksource",
           O_RDWR);
  if (write(file, name, strlen(name)) < 0 ||
      pread(file, current, sizeof(current) - 1, 0) < 0)
    err(1, "clock source");
  close(file);
  printf("%.*s", (int)strcspn(current, "\n"), current);
}

static void Answer(const char *command, const char *argument) {
  if (strcmp(command, "time") == 0) {
    PrintTimes();
  } else if (strcmp(command, "source") == 0) {
    SelectSource(argument);
  } else if (strcmp(command, "read") == 0) {
    int intact = 0;
    for (int page = 0; page < kPages; page++)
      intact += buffer[page][0] == page;
    printf("%d", intact);
  } else if (strcmp(command, "remap") == 0) {
    const long at = strtol(argument, NULL, 10) * kPageBytes;
    window = mmap((void *)window, kPageBytes, PROT_READ, MAP_SHARED | MAP_FIXED,
                  buffer_file, at);
    printf("%d", *window);
  } else if (strcmp(command, "peek") == 0) {
    printf("%d", *window);
  } else if (strcmp(command, "churn") == 0) {
    Churn();
  } else if (strcmp(command, "nap") == 0) {
    for (int cpu = 0; cpu < cpus; cpu++) {
      MoveTo(cpu);
      usleep(10000);
    }
  } else {
    errx(1, "unknown command %s", command);
  }
}

int main(void) {
  if (mount("sys", "/sys", "sysfs", 0, NULL) != 0 ||
      mount("dev", "/dev", "devtmpfs", 0, NULL) != 0)
    err(1, "mount");
  cpus = (int)sysconf(_SC_NPROCESSORS_ONLN);
  LoadModules();
  FillBuffer();
  int port = -1;
  glob_t ports;
  while (glob("/dev/vport*p1", 0, NULL, &ports) != 0)
    usleep(10000);
  while ((port = open(ports.gl_pathv[0], O_RDWR)) < 0)
    usleep(10000);
  dup2(port, STDIN_FILENO);
  dup2(port, STDOUT_FILENO);
  setlinebuf(stdout);
  puts("ready");

  char line[kLineBytes];
  while (fgets(line, sizeof(line), stdin) != NULL) {
    char command[kLineBytes] = "";
    char argument[kLineBytes] = "";
    sscanf(line, "%127s %127s", command, argument);
    Answer(command, argument);
    puts("");
  }
  errx(1, "the port was closed");
}
