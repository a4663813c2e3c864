// The guest of `falcon selftest`: a Multiboot kernel that checks its own memory, registers, disk,
// interrupts and clock. An operating system would hide many such faults by timeouts and retries.
#include "clock.h"
#include "faults.h"
#include "interrupts.h"
#include "network.h"
#include "store.h"
#include "workers.h"

volatile uint32_t faults[kFaultKinds];

static uint32_t Execute(const Request* request, uint32_t* values) {
  if (request->kind == kWrite && request->key < kKeys) {
    values[0] = WriteKey(request->key);
    return 1;
  }
  if (request->kind == kRead && request->key <= kKeys - kKeysPerRead) {
    ReadKeys(request->key, values);
    return kKeysPerRead;
  }
  return 0;
}

static uint32_t Handle(const Request* request, Reply* reply) {
  OrderWork(request);
  const uint32_t values = Execute(request, reply->values);
  reply->id = request->id;
  reply->has_kvmclock = HasKvmclock();
  reply->clock = CheckClock(0);
  if (reply->clock < request->seen_clock) CountFault(kBadClock);
  // Before the faults, so that those of a sweep that it reports are among them.
  ReportWork(reply);
  for (int fault = 0; fault < kFaultKinds; ++fault) reply->faults[fault] = faults[fault];
  reply->disk_interrupts = disk_interrupts[0];
  for (int cpu = 0; cpu < kCpus; ++cpu) {
    reply->timer_interrupts[cpu] = timer_interrupts[cpu];
    reply->ipis[cpu] = ipis[cpu];
  }
  return values;
}

static _Noreturn void Serve(void) {
  StartOtherCpus();
  StartStore();
  StartNetwork();
  for (uint32_t tick = 0;;) {
    if (TakeRequests(Handle) == 0) WaitForInterrupt(0);
    FlushStore();
    SendReplies();
    if (tick == timer_interrupts[0]) continue;
    tick = timer_interrupts[0];
    WakeWorkers();
    DriveSleeper();
  }
}

// start.S calls it on every vCPU.
_Noreturn void RunCpu(int cpu) {
  StartClock(cpu);
  StartInterrupts(cpu);
  if (cpu == 0) Serve();
  for (;;) {
    if (cpu == kSleeper) {
      Park();
      SendIpi(0);
    } else {
      Work(cpu - 1);
    }
    WaitForInterrupt(cpu);
    CheckClock(cpu);
  }
}
