// Requests and replies over UDP. The client knows the MAC address, so there is no ARP.
#pragma once

#include "protocol.h"

// Returns how many of the reply's values it has set.
typedef uint32_t Handler(const Request* request, Reply* reply);

void StartNetwork(void);
// Handles a batch of frames, and returns their number. The replies wait for SendReplies.
int TakeRequests(Handler* handle);
void SendReplies(void);
