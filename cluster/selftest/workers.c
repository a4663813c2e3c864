#include "workers.h"

#include "faults.h"
#include "interrupts.h"
#include "pattern.h"

// The stride is odd, so it reaches every page.
enum { kPageWords = 1024, kPageKib = 4, kStridePages = 67 };

// From start.S.
extern uint32_t memory[][kPageWords];
uint32_t upper_kib;

static volatile uint32_t ordered_writes, ordered_sweep, ordered_busy;
static volatile uint32_t writes[kWorkers], sweeps[kWorkers];

// The memory above the first MiB, rounded down to a power of two, is half of the VM's.
static uint32_t WorkerPages(void) {
  return (1U << (31 - __builtin_clz(upper_kib))) / kPageKib / kWorkers;
}

static uint32_t* PageOf(int worker, uint32_t write) {
  return memory[worker * WorkerPages() + write * kStridePages % WorkerPages()];
}

static uint32_t SeedOf(int worker, uint32_t write) { return write * kWorkers + worker + 1; }

static void CheckPage(int worker, uint32_t write) {
  if (!HasPattern(PageOf(worker, write), kPageWords, SeedOf(worker, write))) CountFault(kBadPage);
}

// The compiler leaves SSE registers alone. One of them counts too, so it differs from memory if a
// checkpoint has the two from different instants.
static void CountWrite(int worker) {
  uint32_t counted = 0;
  __asm__ volatile("movd %%xmm7, %0" : "=r"(counted));
  if (counted != writes[worker]) CountFault(kBadRegister);
  __asm__("movd %0, %%xmm7" ::"r"(++writes[worker]));
}

void OrderWork(const Request* request) {
  const bool is_more = request->pages / kWorkers > ordered_writes;
  ordered_writes = request->pages / kWorkers;
  ordered_sweep = request->sweep;
  ordered_busy = request->busy;
  if (is_more) WakeWorkers();
}

void ReportWork(Reply* reply) {
  reply->pages = 0;
  reply->sweep = UINT32_MAX;
  for (int worker = 0; worker < kWorkers; ++worker) {
    reply->pages += writes[worker];
    if (sweeps[worker] < reply->sweep) reply->sweep = sweeps[worker];
  }
}

void WakeWorkers(void) {
  for (int cpu = 1; cpu <= kWorkers; ++cpu) SendIpi(cpu);
}

static void WritePages(int worker) {
  for (uint32_t write = writes[worker]; write < ordered_writes; ++write) {
    if (write >= WorkerPages()) CheckPage(worker, write - WorkerPages());
    FillPattern(PageOf(worker, write), kPageWords, SeedOf(worker, write));
    CountWrite(worker);
  }
}

void Work(int worker) {
  WritePages(worker);
  while (worker == 0 && ordered_busy) WritePages(worker);
  const uint32_t sweep = ordered_sweep;
  if (sweep == sweeps[worker]) return;
  for (uint32_t age = 1; age <= WorkerPages() && age <= writes[worker]; ++age)
    CheckPage(worker, writes[worker] - age);
  sweeps[worker] = sweep;
}
