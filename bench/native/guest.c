// A Multiboot kernel for which a page, a frame or a disk request takes a few dozen instructions.
// Even when emulated, it loads QEMU and falcond as a guest at native speed does.
#include "../../cluster/selftest/virtio.h"
#include "network.h"

enum { kPageWords = 1024, kMemoryPages = 131072, kHotSetPages = 8192 };
enum { kDiskPages = 65536, kDiskDepth = 64, kWritesPerFlush = 20000 };
enum {
  kApicEnable = 0xf0 / 4,
  kApicTimer = 0x320 / 4,
  kApicCount = 0x380 / 4,
  kApicDivide = 0x3e0 / 4
};
enum { kTimerVector = 48, kTickNs = 200000, kServingTickNs = 4000000 };
// A request writes some of the pages that all share, as a kernel's are, and one of its own.
enum { kSharedPages = 96, kSharedPerRequest = 32 };
// Time in which the guest did not run is made up for by about 2 ms at most.
enum { kCatchUpCycles = 5000000 };

// From start.S.
extern volatile uint32_t apic[];
extern uint32_t memory[kMemoryPages][kPageWords];
extern char on_timer[];

static Queue disk;
static uint32_t seed = 1;

static uint32_t Next(uint32_t state) {
  state ^= state << 13;
  state ^= state >> 17;
  return state ^ state << 5;
}

static uint32_t Random(uint32_t bound) { return (seed = Next(seed)) % bound; }

static void FillPage(uint32_t* page) {
  uint32_t state = seed;
#pragma GCC unroll 16
  for (int at = 0; at < kPageWords; ++at) page[at] = state = Next(state);
  seed = state;
}

// Without pages it is a flush. False: too many requests are under way.
static bool WriteDisk(uint32_t first, uint32_t pages) {
  static struct {
    uint64_t type, sector;
    uint8_t status;
  } requests[kDiskDepth];
  static int unused = kDiskDepth;
  const int id = unused > 0 ? 3 * --unused : TakeUsed(&disk);
  if (id < 0) return false;
  requests[id / 3].type = pages > 0 ? 1 : 4;
  requests[id / 3].sector = (uint64_t)first * 8;
  Describe(&disk, id, &requests[id / 3], 16, kChained);
  if (pages > 0)
    Describe(&disk, id + 1, memory[Random(kMemoryPages / 2)], pages * sizeof memory[0], kChained);
  Describe(&disk, id + (pages > 0 ? 2 : 1), &requests[id / 3].status, 1, kDeviceWrites);
  Submit(&disk, id);
  return true;
}

static void FillDisk(void) {
  enum { kWriteCache = 1 << 9, kRunPages = 256 };
  const uint16_t port = OpenDevice(0x1001, kWriteCache);
  OpenQueue(&disk, port, 0);
  StartDevice(port);
  for (uint32_t page = 0; page < kDiskPages; Notify(&disk)) {
    if (WriteDisk(page, kRunPages)) page += kRunPages;
  }
}

static bool WriteAndFlush(void) {
  static uint32_t unflushed;
  if (unflushed == kWritesPerFlush && WriteDisk(0, 0)) unflushed = 0;
  const bool wrote = unflushed < kWritesPerFlush && WriteDisk(Random(kDiskPages), 1);
  unflushed += wrote;
  return wrote;
}

static bool Work(uint32_t work) {
  if (work == kFrames) return SendUnansweredFrame();
  if (work == kDiskWrites) return WriteDisk(Random(kDiskPages), 1);
  if (work == kDiskFlushes) return WriteAndFlush();
  uint32_t* page = memory[Random(work == kHotPages ? kHotSetPages : kMemoryPages)];
  if (work == kWords) ++page[Random(kPageWords)];
  if (work == kPages || work == kHotPages) FillPage(page);
  return true;
}

void Serve(uint32_t cycles) {
  const uint64_t end = __builtin_ia32_rdtsc() + cycles;
  for (int write = 0; write < kSharedPerRequest; ++write) ++memory[Random(kSharedPages)][write];
  ++memory[Random(kHotSetPages)][Random(kPageWords)];
  while (__builtin_ia32_rdtsc() < end) continue;
}

static void StartTimer(void) {
  static uint16_t gates[kTimerVector + 1][4] = {[kTimerVector] = {0, 8, 0x8e00, 0}};
  gates[kTimerVector][0] = (uintptr_t)on_timer;
  gates[kTimerVector][3] = (uintptr_t)on_timer >> 16;
  const uint64_t table = (uint64_t)(uintptr_t)gates << 16 | (sizeof gates - 1);
  __asm__("lidt %0" ::"m"(table) : "memory");
  Out8(0x21, 0xff);  // masks the PIC
  apic[kApicEnable] = 0x1ff;
  apic[kApicDivide] = 0xb;  // by one
  apic[kApicTimer] = kTimerVector;
}

int main(void) {
  for (int page = 0; page < kMemoryPages; ++page) FillPage(memory[page]);
  FillDisk();
  StartNetwork(memory, kTimerVector);
  StartTimer();
  Control control = {0};
  for (uint64_t due = 0;;) {
    const uint64_t now = __builtin_ia32_rdtsc();
    if (due + kCatchUpCycles < now) due = now - kCatchUpCycles;
    const bool is_paced = control.work != kNoWork && control.work < kServe;
    for (; is_paced && due < now; due += control.cycles_apart) control.done += Work(control.work);
    Notify(&disk);
    PollNetwork(&control);
    if (control.work == kSpin) continue;
    apic[kApicCount] = control.work == kServe ? kServingTickNs : kTickNs;
    __asm__("sti; hlt; cli" ::: "memory");
  }
}
