#include "clock.h"

#include <cpuid.h>

#include "faults.h"

enum { kHypervisorLeaf = 0x40000000, kKvmSignature = 0x4b4d564b, kSystemTimeMsr = 0x4b564d01 };

// KVM writes these records.
static volatile struct {
  _Alignas(32) uint32_t version;
  uint32_t unused;
  uint64_t tsc, ns;
  uint32_t multiplier;
  int8_t shift;
} records[kCpus];
static bool has_kvmclock;

static uint64_t ReadTsc(void) {
  __asm__("lfence" ::: "memory");
  return __builtin_ia32_rdtsc();
}

static uint64_t ReadKvmclock(int cpu) {
  for (;;) {
    const uint32_t version = records[cpu].version;
    const uint64_t cycles = ReadTsc() - records[cpu].tsc;
    const int8_t shift = records[cpu].shift;
    const uint64_t scaled = shift < 0 ? cycles >> -shift : cycles << shift;
    const uint64_t multiplier = records[cpu].multiplier;
    const uint64_t since = (scaled >> 32) * multiplier + ((uint32_t)scaled * multiplier >> 32);
    const uint64_t ns = records[cpu].ns + since;
    if (version % 2 == 0 && version == records[cpu].version) return ns;
  }
}

void StartClock(int cpu) {
  uint32_t leaf[4];
  __cpuid(kHypervisorLeaf, leaf[0], leaf[1], leaf[2], leaf[3]);
  has_kvmclock = leaf[1] == kKvmSignature;
  if (has_kvmclock)
    __asm__("wrmsr" ::"c"(kSystemTimeMsr), "a"((uintptr_t)&records[cpu] | 1), "d"(0) : "memory");
}

bool HasKvmclock(void) { return has_kvmclock; }

uint64_t CheckClock(int cpu) {
  static uint64_t last_tsc[kCpus], last_clock[kCpus];
  const uint64_t tsc = ReadTsc();
  const uint64_t clock = has_kvmclock ? ReadKvmclock(cpu) : tsc;
  if (tsc < last_tsc[cpu] || clock < last_clock[cpu]) CountFault(kBadClock);
  last_tsc[cpu] = tsc;
  last_clock[cpu] = clock;
  return clock;
}
