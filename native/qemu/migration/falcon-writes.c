/*
 * Small buffered writes to one image, in batches
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Some file systems hold the inode's lock for each buffered write.  A thread
 * for each request then gains nothing, and its wake-ups cost more than the
 * write, while a checkpoint waits for all of them.  So the writes that arrive
 * while one batch runs form the next.
 */

#include "qemu/osdep.h"
#include <linux/magic.h>
#include <sys/vfs.h>
#include "net/falcon-compat.h"
#include "qemu/coroutine.h"
#include "qemu/main-loop.h"
#include "qemu/units.h"
#include "falcon-writes.h"

/* A larger write would delay the completion of the others in its batch. */
#define WRITE_BYTES_MAX (64 * KiB)

typedef struct FalconWrite {
    ThreadPoolFunc *func;
    void *arg;
    int ret;
    Coroutine *co;
    QSIMPLEQ_ENTRY(FalconWrite) next;
} FalconWrite;

void falcon_writes_init(FalconWrites *writes, int fd)
{
    struct statfs fs;
    struct stat file;

    QSIMPLEQ_INIT(&writes->running);
    QSIMPLEQ_INIT(&writes->waiting);
    writes->enabled = !fstat(fd, &file) && S_ISREG(file.st_mode) &&
        !fstatfs(fd, &fs) &&
        (fs.f_type == EXT4_SUPER_MAGIC || fs.f_type == XFS_SUPER_MAGIC);
}

bool falcon_writes_accept(const FalconWrites *writes, int open_flags,
                          uint64_t bytes)
{
    return writes->enabled && !(open_flags & (O_DIRECT | O_DSYNC)) &&
           bytes <= WRITE_BYTES_MAX &&
           qemu_get_current_aio_context() == qemu_get_aio_context();
}

static int run_batch(void *opaque)
{
    FalconWrites *writes = opaque;
    FalconWrite *request;

    QSIMPLEQ_FOREACH(request, &writes->running, next) {
        request->ret = request->func(request->arg);
    }
    return 0;
}

static void end_batch(void *opaque, int ret);

static void start_batch(FalconWrites *writes)
{
    if (QSIMPLEQ_EMPTY(&writes->running) && !QSIMPLEQ_EMPTY(&writes->waiting)) {
        QSIMPLEQ_CONCAT(&writes->running, &writes->waiting);
        falcon_submit_work(run_batch, writes, end_batch, writes);
    }
}

static void end_batch(void *opaque, int ret)
{
    FalconWrites *writes = opaque;
    FalconWriteList done = QSIMPLEQ_HEAD_INITIALIZER(done);
    FalconWrite *request, *following;

    QSIMPLEQ_CONCAT(&done, &writes->running);
    /* First, because the image may be closed when its last request ends. */
    start_batch(writes);
    QSIMPLEQ_FOREACH_SAFE(request, &done, next, following) {
        aio_co_wake(request->co);
    }
}

int coroutine_fn falcon_co_write(FalconWrites *writes, ThreadPoolFunc *func,
                                 void *arg)
{
    FalconWrite request = {
        .func = func,
        .arg = arg,
        .co = qemu_coroutine_self(),
    };

    QSIMPLEQ_INSERT_TAIL(&writes->waiting, &request, next);
    start_batch(writes);
    qemu_coroutine_yield();
    return request.ret;
}
