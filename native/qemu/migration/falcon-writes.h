/*
 * Buffered writes to one image, in one thread
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#ifndef MIGRATION_FALCON_WRITES_H
#define MIGRATION_FALCON_WRITES_H

#include "qemu/coroutine.h"
#include "qemu/iov.h"
#include "qemu/queue.h"
#include "qemu/thread.h"

typedef struct FalconWrites {
    bool enabled;
    bool has_worker;
    struct FalconWrite *group;  /* the worker's, until it has ended */
    QemuMutex lock;             /* for the waiting ones */
    QSIMPLEQ_HEAD(, FalconWrite) waiting;
} FalconWrites;

void falcon_writes_init(FalconWrites *writes, int fd);

/* Whether a write to a file with @open_flags is one for falcon_co_write(). */
bool falcon_writes_accept(const FalconWrites *writes, int open_flags);

/* Returns 0 or a negative errno. */
int coroutine_fn falcon_co_write(FalconWrites *writes, int fd, uint64_t offset,
                                 QEMUIOVector *data);

#endif /* MIGRATION_FALCON_WRITES_H */
