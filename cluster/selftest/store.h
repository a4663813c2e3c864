// The client's writes. Each key has a value in memory, and a sector that follows from that value.
#pragma once

#include <stdint.h>

void StartStore(void);
// The value comes from the TSC. A backup that replays the request gets another one, which exposes
// a reply that has left before its checkpoint.
uint32_t WriteKey(uint32_t key);
void FlushStore(void);
// Reads kKeysPerRead values. It is a fault if the disk disagrees with one.
void ReadKeys(uint32_t first, uint32_t* into);
