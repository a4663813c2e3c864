// The guest's network: ARP, a UDP echo, and one TCP connection that discards or sends data.
#pragma once

#include <stdbool.h>

#include "protocol.h"

// `payload`: 64 KiB that all TCP output repeats. With kServe, input raises the interrupt `vector`.
void StartNetwork(const void* payload, uint8_t vector);
// In guest.c: the work for one echo.
void Serve(uint32_t cycles);
// A client may read and change `control`.
void PollNetwork(Control* control);
// A large TCP frame that the client's host counts and drops. False: the NIC has no room.
bool SendUnansweredFrame(void);
