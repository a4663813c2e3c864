#include "store.h"

#include "faults.h"
#include "interrupts.h"
#include "pattern.h"
#include "virtio.h"

enum { kBlockDevice = 0x1001, kWriteCache = 1 << 9, kSectorWords = 128 };
enum { kDiskRead = 0, kDiskWrite = 1, kDiskFlush = 4 };
enum { kInterruptLostTicks = 5 * kTicksPerSecond };

static Queue disk;
static uint32_t values[kKeys];
static uint32_t sectors[kKeysPerRead][kSectorWords];
static bool needs_flush;

static void AwaitCompletion(void) {
  const uint32_t before = disk_interrupts[0];
  while (TakeUsed(&disk) < 0) WaitForInterrupt(0);
  const uint32_t end = timer_interrupts[0] + kInterruptLostTicks;
  while (disk_interrupts[0] == before && timer_interrupts[0] < end) WaitForInterrupt(0);
  if (disk_interrupts[0] == before) CountFault(kBadInterrupt);
}

// Transfers the first `count` of `sectors`.
static void Execute(uint32_t type, uint32_t sector, uint32_t count) {
  const uint64_t header[] = {type, sector};
  uint8_t status = UINT8_MAX;
  uint32_t id = 0;
  Describe(&disk, id++, header, sizeof header, kChained);
  const uint16_t direction = type == kDiskRead ? kDeviceWrites : 0;
  if (count > 0) Describe(&disk, id++, sectors, count * sizeof sectors[0], kChained | direction);
  Describe(&disk, id, &status, sizeof status, kDeviceWrites);
  Submit(&disk, 0);
  Notify(&disk);
  AwaitCompletion();
  if (status != 0) CountFault(kBadSector);
}

void StartStore(void) {
  const uint16_t port = OpenDevice(kBlockDevice, kWriteCache);
  OpenQueue(&disk, port, 0);
  EnableInterrupt(&disk, kBlockDevice, kDiskVector);
  StartDevice(port);
}

uint32_t WriteKey(uint32_t key) {
  if (values[key] != 0) return values[key];
  values[key] = __builtin_ia32_rdtsc() | 1;
  FillPattern(sectors[0], kSectorWords, values[key]);
  Execute(kDiskWrite, key, 1);
  needs_flush = true;
  return values[key];
}

void FlushStore(void) {
  if (needs_flush) Execute(kDiskFlush, 0, 0);
  needs_flush = false;
}

void ReadKeys(uint32_t first, uint32_t* into) {
  Execute(kDiskRead, first, kKeysPerRead);
  for (int at = 0; at < kKeysPerRead; ++at) {
    into[at] = values[first + at];
    if (!HasPattern(sectors[at], kSectorWords, into[at])) CountFault(kBadSector);
  }
}
