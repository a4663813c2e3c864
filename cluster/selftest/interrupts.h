// Timers and IPIs. Each is requested only after the one before has arrived, so the count of one
// that is lost stands still for good, and one that arrives twice is a fault.
#pragma once

#include "protocol.h"

enum { kTimerVector = 48, kIpiVector, kDiskVector, kNicVector };
enum { kTicksPerSecond = 50 };

extern volatile uint32_t timer_interrupts[kCpus], ipis[kCpus], disk_interrupts[kCpus];

void StartInterrupts(int cpu);
void StartOtherCpus(void);
// Interrupts are enabled only in here.
void WaitForInterrupt(int cpu);
// Does nothing while the last one is under way. Each vCPU has one sender.
void SendIpi(int to);
// Halts the sleeper with interrupts off, as a paravirtual spinlock does. Its timer expires and it
// gets an IPI meanwhile, so most checkpoints have to carry both as pending.
void Park(void);
// For the first vCPU, at each of its ticks.
void DriveSleeper(void);
