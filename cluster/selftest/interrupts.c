#include "interrupts.h"

#include <stdbool.h>

#include "faults.h"
#include "virtio.h"

enum {
  kApicEnable = 0xf0 / 4,
  kApicCommand = 0x300 / 4,
  kApicDestination = 0x310 / 4,
  kApicTimer = 0x320 / 4,
  kApicCount = 0x380 / 4,
  kApicDivide = 0x3e0 / 4
};
enum { kFixed = 0x4000, kNmi = 0x4400, kInit = 0x4500, kStartup = 0x4600 };
enum { kNmiVector = 2, kIpiAfterTicks = 5, kParkedTicks = 20 };

// From start.S.
extern volatile uint32_t apic[];
extern volatile char start_page[];
extern char trampoline[], trampoline_end[], on_nmi[], on_timer[], on_ipi[], on_disk[], on_nic[];

volatile uint32_t timer_interrupts[kCpus], ipis[kCpus];
volatile uint32_t disk_interrupts[kCpus], nic_interrupts[kCpus];

static uint64_t gates[kNicVector + 1];
static volatile bool started[kCpus];
static volatile uint32_t parks, releases;

static void SetGate(int vector, const char* handler) {
  const uint64_t interrupt_gate = 0x8e0000080000;
  const uint64_t address = (uintptr_t)handler;
  gates[vector] = address >> 16 << 48 | interrupt_gate | (address & 0xffff);
}

static void Send(int to, uint32_t command) {
  apic[kApicDestination] = to << 24;
  apic[kApicCommand] = command;
}

// Whether the last interrupt has arrived. The next one then counts as requested.
static bool TakeTurn(uint32_t* requested, uint32_t arrived) {
  if (arrived < *requested) return false;
  if (arrived > *requested) CountFault(kBadInterrupt);
  *requested = arrived + 1;
  return true;
}

static void ArmTimer(int cpu) {
  static uint32_t armed[kCpus];
  if (TakeTurn(&armed[cpu], timer_interrupts[cpu])) apic[kApicCount] = 1000000000 / kTicksPerSecond;
}

void StartInterrupts(int cpu) {
  SetGate(kNmiVector, on_nmi);
  SetGate(kTimerVector, on_timer);
  SetGate(kIpiVector, on_ipi);
  SetGate(kDiskVector, on_disk);
  SetGate(kNicVector, on_nic);
  const uint64_t table = (uint64_t)(uintptr_t)gates << 16 | (sizeof gates - 1);
  __asm__("lidt %0" ::"m"(table) : "memory");
  Out8(0x21, 0xff);  // masks the PIC
  apic[kApicEnable] = 0x1ff;
  apic[kApicDivide] = 0xb;  // by one
  apic[kApicTimer] = kTimerVector;
  started[cpu] = true;
}

void StartOtherCpus(void) {
  for (int at = 0; at < trampoline_end - trampoline; ++at) start_page[at] = trampoline[at];
  for (int cpu = 1; cpu < kCpus; ++cpu) {
    Send(cpu, kInit);
    for (WaitForInterrupt(0); !started[cpu]; WaitForInterrupt(0))
      Send(cpu, kStartup | (uintptr_t)start_page >> 12);
  }
}

void WaitForInterrupt(int cpu) {
  ArmTimer(cpu);
  __asm__("sti; hlt; cli" ::: "memory");
}

void SendIpi(int to) {
  static uint32_t sent[kCpus];
  if (TakeTurn(&sent[to], ipis[to])) Send(to, kFixed | kIpiVector);
}

void Park(void) {
  ArmTimer(kSleeper);
  for (++parks; releases != parks;) __asm__("hlt" ::: "memory");
}

void DriveSleeper(void) {
  static uint32_t ticks;
  if (releases != parks) ++ticks;
  if (ticks == kIpiAfterTicks) SendIpi(kSleeper);
  if (ticks == kParkedTicks) {
    ticks = 0;
    releases = parks;
  }
  // Repeated until it parks again, since an NMI may come just before the halt.
  if (ticks == 0) Send(kSleeper, kNmi);
}
