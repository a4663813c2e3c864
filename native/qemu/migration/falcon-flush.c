/*
 * Flushes of virtio-blk disks, which a checkpoint does not wait for
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * A flush changes neither memory nor a disk's content.  So it is saved as a
 * request to repeat, in the list that the device has for those that have failed.
 *
 * A SCSI disk has such a list too.  But its reset completes the requests, and
 * would write to the RAM of a backup that has tested a load.
 */

#include "qemu/osdep.h"
#include "hw/virtio/virtio-blk.h"
#include "net/falcon-compat.h"
#include "qemu/main-loop.h"
#include "qemu/timer.h"
#include "falcon-checkpoint.h"
#include "falcon-hooks.h"

/* An older flush holds up checkpoints, so that falcond notices a hung disk. */
#define AGE_MAX_NS NANOSECONDS_PER_SECOND

typedef struct Flush {
    VirtIOBlockReq *req;
    BlockCompletionFunc *complete;
    int64_t began;
    bool reported;
    QLIST_ENTRY(Flush) next;
} Flush;

static QLIST_HEAD(, Flush) flushes;
static int64_t last_took_ns;

static void end_flush(void *opaque, int ret)
{
    g_autofree Flush *flush = opaque;

    QLIST_REMOVE(flush, next);
    last_took_ns = get_clock() - flush->began;
    flush->complete(flush->req, ret);
}

void falcon_virtio_flush(VirtIOBlockReq *req, BlockCompletionFunc *complete)
{
    Flush *flush;

    /* A descriptor that parsing has shortened cannot be parsed again. */
    if (!bql_locked() || req->outhdr_undo.modified_iov ||
        req->inhdr_undo.modified_iov) {
        blk_aio_flush(req->dev->blk, complete, req);
        return;
    }
    flush = g_new(Flush, 1);
    *flush = (Flush) { .req = req, .complete = complete, .began = get_clock() };
    QLIST_INSERT_HEAD(&flushes, flush, next);
    blk_aio_flush(req->dev->blk, end_flush, flush);
}

unsigned int falcon_repeatable_flushes(BlockBackend *blk)
{
    unsigned int count = 0;
    Flush *flush;

    QLIST_FOREACH(flush, &flushes, next) {
        count += flush->req->dev->blk == blk &&
                 get_clock() - flush->began < AGE_MAX_NS;
    }
    return count;
}

bool falcon_flush_has_begun(int64_t ns)
{
    const Flush *newest = QLIST_FIRST(&flushes);

    return newest && !newest->reported && last_took_ns > ns;
}

void falcon_flushes_reported(void)
{
    Flush *flush;

    QLIST_FOREACH(flush, &flushes, next) {
        flush->reported = true;
    }
}

bool falcon_flushes_before_save(void)
{
    Flush *flush;

    QLIST_FOREACH(flush, &flushes, next) {
        flush->req->next = flush->req->dev->rq;
        flush->req->dev->rq = flush->req;
    }
    return !QLIST_EMPTY(&flushes);
}

/* They are the first of each device's list, in whatever order. */
void falcon_flushes_after_save(void)
{
    Flush *flush;

    QLIST_FOREACH(flush, &flushes, next) {
        VirtIOBlockReq *first = flush->req->dev->rq;

        flush->req->dev->rq = first->next;
    }
}
