// The datagrams between `falcon selftest` and its guest. src/operations/selftest/protocol.ts has
// the same layout.
#pragma once

#include <stdint.h>

// The first vCPU serves requests, the workers write memory, and the last one mostly sleeps.
enum { kCpus = 4, kWorkers = kCpus - 2, kSleeper = kCpus - 1 };
enum { kKeys = 1 << 18, kKeysPerRead = 256 };
enum Kind { kStatus, kWrite, kRead };
enum Fault { kBadPage, kBadRegister, kBadSector, kBadInterrupt, kBadClock, kFaultKinds };

typedef struct {
  uint32_t id, kind;
  uint64_t seen_clock;  // the latest in any reply that the client has
  uint32_t key;
  uint32_t pages;  // write memory until so many pages have been written since the boot
  uint32_t sweep;  // a new number orders a check of all pages
  uint32_t busy;   // one worker does not halt
} Request;

typedef struct {
  uint32_t id, has_kvmclock;
  uint64_t clock;  // kvmclock in ns, or else the TSC
  uint32_t pages, sweep;
  uint32_t faults[kFaultKinds];
  uint32_t disk_interrupts, timer_interrupts[kCpus], ipis[kCpus];
  uint32_t values[kKeysPerRead];  // none for kStatus, one for kWrite
} Reply;
