/*
 * Buffered writes to one image, in one thread
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Some file systems hold the inode's lock for each buffered write.  A thread
 * for each request then gains nothing, and its wake-ups cost more than the
 * write, while a checkpoint waits for all of them.  So one worker takes writes
 * for as long as there are any.  It reports them in groups, and the main loop
 * and the guest prepare further ones while it goes on.
 */

#include "qemu/osdep.h"
#include <linux/magic.h>
#include <sys/vfs.h>
#include "block/thread-pool.h"
#include "net/falcon-compat.h"
#include "qemu/coroutine.h"
#include "qemu/lockable.h"
#include "qemu/main-loop.h"
#include "qemu/units.h"
#include "falcon-writes.h"

/* Each group wakes the main loop. */
#define GROUP_WRITES 8
/* A larger write begins a new group, so that it delays no other's completion. */
#define GROUPED_BYTES_MAX (64 * KiB)
/*
 * A system call's size becomes that of the page cache's folio, and since Linux
 * 6.16 each later write into an ext4 folio walks all of its blocks.  With
 * 2 MiB that is most of the time of a small overwrite.
 */
#define PIECE_BYTES (256 * KiB)

typedef struct FalconWrite {
    int fd;
    uint64_t offset;
    QEMUIOVector *data;
    int ret;
    Coroutine *co;
    QSIMPLEQ_ENTRY(FalconWrite) next;
} FalconWrite;

void falcon_writes_init(FalconWrites *writes, int fd)
{
    struct statfs fs;
    struct stat file;

    qemu_mutex_init(&writes->lock);
    QSIMPLEQ_INIT(&writes->waiting);
    writes->enabled = !fstat(fd, &file) && S_ISREG(file.st_mode) &&
        !fstatfs(fd, &fs) &&
        (fs.f_type == EXT4_SUPER_MAGIC || fs.f_type == XFS_SUPER_MAGIC);
}

bool falcon_writes_accept(const FalconWrites *writes, int open_flags)
{
    return writes->enabled && !(open_flags & (O_DIRECT | O_DSYNC)) &&
           qemu_get_current_aio_context() == qemu_get_aio_context();
}

static int write_pieces(const FalconWrite *request)
{
    size_t done = 0;
    int ret = 0;

    while (!ret && done < request->data->size) {
        QEMUIOVector piece;
        ssize_t written;

        qemu_iovec_init_slice(&piece, request->data, done,
                              MIN(request->data->size - done, PIECE_BYTES));
        written = TEMP_FAILURE_RETRY(pwritev(request->fd, piece.iov, piece.niov,
                                             request->offset + done));
        if (written > 0) {
            done += written;
        } else {
            ret = written < 0 ? -errno : -EIO;
        }
        qemu_iovec_destroy(&piece);
    }
    return ret;
}

/* @opaque is the first request of a group.  Waking one frees it. */
static void complete_group(void *opaque)
{
    FalconWrite *request, *following;

    for (request = opaque; request; request = following) {
        following = QSIMPLEQ_NEXT(request, next);
        aio_co_wake(request->co);
    }
}

/* NULL if none waits, or the next has more than @bytes_max. */
static FalconWrite *take(FalconWrites *writes, size_t bytes_max)
{
    FalconWrite *request;

    QEMU_LOCK_GUARD(&writes->lock);
    request = QSIMPLEQ_FIRST(&writes->waiting);
    if (!request || request->data->size > bytes_max) {
        return NULL;
    }
    QSIMPLEQ_REMOVE_HEAD(&writes->waiting, next);
    return request;
}

/* Writes @request, and links to it those that join its group. */
static void run_group(FalconWrites *writes, FalconWrite *request)
{
    int count;

    for (count = 1; request; count++) {
        request->ret = write_pieces(request);
        QSIMPLEQ_NEXT(request, next) =
            count < GROUP_WRITES ? take(writes, GROUPED_BYTES_MAX) : NULL;
        request = QSIMPLEQ_NEXT(request, next);
    }
}

/*
 * The image may be closed when its last request ends.  So the last group is
 * left to end_worker(), after which nothing refers to @opaque.
 */
static int run_worker(void *opaque)
{
    FalconWrites *writes = opaque;

    for (;;) {
        FalconWrite *following;

        run_group(writes, writes->group);
        following = take(writes, SIZE_MAX);
        if (!following) {
            return 0;
        }
        aio_bh_schedule_oneshot(qemu_get_aio_context(), complete_group,
                                writes->group);
        writes->group = following;
    }
}

static void end_worker(void *opaque, int ret);

static void start_worker(FalconWrites *writes)
{
    writes->group = take(writes, SIZE_MAX);
    writes->has_worker = writes->group != NULL;
    if (writes->has_worker) {
        falcon_submit_work(run_worker, writes, end_worker, writes);
    }
}

static void end_worker(void *opaque, int ret)
{
    FalconWrites *writes = opaque;
    FalconWrite *group = writes->group;

    start_worker(writes);
    complete_group(group);
}

int coroutine_fn falcon_co_write(FalconWrites *writes, int fd, uint64_t offset,
                                 QEMUIOVector *data)
{
    FalconWrite request = {
        .fd = fd,
        .offset = offset,
        .data = data,
        .co = qemu_coroutine_self(),
    };

    qemu_mutex_lock(&writes->lock);
    QSIMPLEQ_INSERT_TAIL(&writes->waiting, &request, next);
    qemu_mutex_unlock(&writes->lock);
    if (!writes->has_worker) {
        start_worker(writes);
    }
    qemu_coroutine_yield();
    return request.ret;
}
