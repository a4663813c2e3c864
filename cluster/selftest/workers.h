// The memory load. Each worker rewrites its pages in a fixed order, so the number of its writes
// determines what every page must hold. It writes only as much as the client has ordered.
#pragma once

#include "protocol.h"

void OrderWork(const Request* request);
void ReportWork(Reply* reply);
void WakeWorkers(void);
// Returns when all that is ordered has been done.
void Work(int worker);
