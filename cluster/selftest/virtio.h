// Legacy virtio over PCI, for a 32-bit guest without paging. bench/native uses it too.
#pragma once

#include <stdint.h>

enum { kQueueSize = 256, kChained = 1, kDeviceWrites = 2 };

typedef struct {
  uint64_t address;
  uint32_t bytes;
  uint16_t flags, next;
} Descriptor;

// NOLINTNEXTLINE(clang-analyzer-optin.performance.Padding): virtio defines the layout
typedef struct {
  Descriptor descriptors[kQueueSize];
  volatile uint16_t no_interrupts, available, available_ids[kQueueSize + 1];
  uint16_t port, number, notified, consumed;  // the driver's own
  _Alignas(4096) volatile uint16_t no_notifications;
  volatile uint16_t used;
  volatile struct { uint32_t id, bytes; } used_ids[kQueueSize];
} Queue;

void Out8(uint16_t port, uint8_t value);
// Returns the device's I/O port.
uint16_t OpenDevice(uint16_t device_id, uint32_t features);
void OpenQueue(Queue* queue, uint16_t port, uint16_t number);
// MSI-X for one queue of the device; the others are polled. ReadConfig must come before it.
void EnableInterrupt(Queue* queue, uint16_t device_id, uint8_t vector);
void StartDevice(uint16_t port);
void ReadConfig(uint16_t port, uint8_t* into, int bytes);

void Describe(Queue* queue, uint32_t id, const void* data, uint32_t bytes, uint16_t flags);
void Submit(Queue* queue, uint32_t id);
void Notify(Queue* queue);
// The next chain that the device has returned; -1: none.
int TakeUsed(Queue* queue);
