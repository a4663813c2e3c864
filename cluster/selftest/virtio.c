#include "virtio.h"

enum { kPciAddress = 0xcf8, kPciData = 0xcfc, kPciCommand = 4, kPciBar = 16, kPciSlot = 1 << 11 };
enum { kFeatures = 4, kQueuePage = 8, kQueueSelect = 14, kNotify = 16, kStatus = 18, kConfig = 20 };
enum { kVendor = 0x1af4, kIoMemoryAndDma = 7, kHasDriver = 3, kDriverReady = 7 };

void Out8(uint16_t port, uint8_t value) { __asm__("outb %0, %1" ::"a"(value), "d"(port)); }

static void Out16(uint16_t port, uint16_t value) {
  __asm__("outw %0, %1" ::"a"(value), "d"(port) : "memory");
}

static void Out32(uint16_t port, uint32_t value) { __asm__("outl %0, %1" ::"a"(value), "d"(port)); }

static uint32_t In32(uint16_t port) {
  uint32_t value = 0;
  __asm__ volatile("inl %1, %0" : "=a"(value) : "d"(port));
  return value;
}

static uint32_t ReadPci(uint32_t address) {
  Out32(kPciAddress, address);
  return In32(kPciData);
}

static uint32_t FindDevice(uint16_t device_id) {
  uint32_t device = 1U << 31;
  while (ReadPci(device) != ((uint32_t)device_id << 16 | kVendor)) device += kPciSlot;
  return device;
}

uint16_t OpenDevice(uint16_t device_id, uint32_t features) {
  const uint32_t device = FindDevice(device_id);
  const uint16_t port = ReadPci(device + kPciBar) & ~3U;
  Out32(kPciAddress, device + kPciCommand);
  Out16(kPciData, kIoMemoryAndDma);
  Out8(port + kStatus, 0);
  Out8(port + kStatus, kHasDriver);
  Out32(port + kFeatures, features);
  return port;
}

void OpenQueue(Queue* queue, uint16_t port, uint16_t number) {
  queue->port = port;
  queue->number = number;
  queue->no_interrupts = 1;
  Out16(port + kQueueSelect, number);
  Out32(port + kQueuePage, (uintptr_t)queue / 4096);
}

void EnableInterrupt(Queue* queue, uint16_t device_id, uint8_t vector) {
  enum { kPciCapabilities = 0x34, kMsix = 0x11, kMsixEnable = 0x8000, kQueueVector = 22 };
  const uint32_t device = FindDevice(device_id);
  uint8_t capability = ReadPci(device + kPciCapabilities);
  while ((uint8_t)ReadPci(device + capability) != kMsix)
    capability = ReadPci(device + capability) >> 8;
  const uint32_t table = ReadPci(device + capability + 4);
  const uintptr_t bar = ReadPci(device + kPciBar + table % 8 * 4) & ~15U;
  // NOLINTNEXTLINE(performance-no-int-to-ptr): the firmware has chosen the address
  volatile uint32_t* entry = (volatile uint32_t*)(bar + (table & ~7U));
  entry[0] = 0xfee00000;  // the first vCPU
  entry[1] = 0;
  entry[2] = vector;
  entry[3] = 0;  // not masked
  Out32(kPciAddress, device + capability);
  Out16(kPciData + 2, kMsixEnable);
  Out16(queue->port + kQueueSelect, queue->number);
  Out16(queue->port + kQueueVector, 0);
  queue->no_interrupts = 0;
}

void StartDevice(uint16_t port) { Out8(port + kStatus, kDriverReady); }

void ReadConfig(uint16_t port, uint8_t* into, int bytes) {
  for (int at = 0; at < bytes; ++at) into[at] = In32(port + kConfig + at / 4 * 4) >> at % 4 * 8;
}

void Describe(Queue* queue, uint32_t id, const void* data, uint32_t bytes, uint16_t flags) {
  queue->descriptors[id] = (Descriptor){(uintptr_t)data, bytes, flags, id + 1};
}

void Submit(Queue* queue, uint32_t id) {
  __atomic_thread_fence(__ATOMIC_RELEASE);
  queue->available_ids[queue->available % kQueueSize] = id;
  ++queue->available;
}

void Notify(Queue* queue) {
  if (queue->notified == queue->available) return;
  queue->notified = queue->available;
  __atomic_thread_fence(__ATOMIC_SEQ_CST);
  if (!queue->no_notifications) Out16(queue->port + kNotify, queue->number);
}

int TakeUsed(Queue* queue) {
  if (queue->consumed == queue->used) return -1;
  __atomic_thread_fence(__ATOMIC_ACQUIRE);
  return (int)queue->used_ids[queue->consumed++ % kQueueSize].id;
}
