// Counts what the guest finds wrong. Every reply carries the counts.
#pragma once

#include "protocol.h"

extern volatile uint32_t faults[kFaultKinds];

static inline void CountFault(enum Fault fault) { __sync_fetch_and_add(&faults[fault], 1); }
