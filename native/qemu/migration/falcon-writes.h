/*
 * Small buffered writes to one image, in batches
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#ifndef MIGRATION_FALCON_WRITES_H
#define MIGRATION_FALCON_WRITES_H

#include "block/thread-pool.h"
#include "qemu/queue.h"

typedef QSIMPLEQ_HEAD(, FalconWrite) FalconWriteList;

typedef struct FalconWrites {
    bool enabled;
    FalconWriteList running;    /* a worker thread has these */
    FalconWriteList waiting;
} FalconWrites;

void falcon_writes_init(FalconWrites *writes, int fd);

/* Whether a write to a file with @open_flags is one for falcon_co_write(). */
bool falcon_writes_accept(const FalconWrites *writes, int open_flags,
                          uint64_t bytes);

/* Calls @func in a worker thread, and returns its result. */
int coroutine_fn falcon_co_write(FalconWrites *writes, ThreadPoolFunc *func,
                                 void *arg);

#endif /* MIGRATION_FALCON_WRITES_H */
