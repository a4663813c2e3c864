// The TSC, and kvmclock where the hypervisor has it.
#pragma once

#include <stdbool.h>
#include <stdint.h>

void StartClock(int cpu);
bool HasKvmclock(void);
// kvmclock in ns, or else the TSC. It is a fault if either has gone back on this vCPU.
uint64_t CheckClock(int cpu);
