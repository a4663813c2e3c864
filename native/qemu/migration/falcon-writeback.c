/*
 * Bounds what a guest has left in the host's page cache
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * A checkpoint may wait for a flush, and all output with it.  So a disk is
 * flushed in the background whenever it has as much to write as takes FLUSH_MS.
 * If that much has gathered again before the flush ends, new requests wait in
 * the guest's queues, where they hold up no checkpoint.
 */

#include "qemu/osdep.h"
#include "block/block.h"
#include "block/block_int.h"
#include "qemu/bitmap.h"
#include "qemu/coroutine.h"
#include "qemu/main-loop.h"
#include "qemu/timer.h"
#include "qemu/units.h"
#include "falcon-checkpoint.h"

#define PAGE_BYTES 4096
#define FLUSH_MS 250
#define LIMIT_FIRST (32 * MiB)
#define LIMIT_MIN (4 * MiB)
#define LIMIT_MAX (512 * MiB)
/* The kernel may have written back older pages, so they say nothing of the disk. */
#define FRESH_MS 10000
/* After that the guest's own requests show whether the disk hangs. */
#define HOLD_MAX_MS 2000
/* A page that is rewritten counts once.  Pages share a bit by their hash. */
#define SEEN_SHIFT 20

struct FalconWriteback {
    BlockDriverState *bs;       /* NULL: it is freed when its flush ends */
    unsigned long *seen;
    uint64_t dirty;             /* bytes, since the last flush began */
    uint64_t limit;
    int64_t dirty_since;
    int64_t flushing_since;     /* 0: no flush runs */
    unsigned int flushed_gen;
};

static int64_t now_ms(void)
{
    return get_clock() / SCALE_MS;
}

static void forget_pages(FalconWriteback *wb)
{
    if (wb->dirty) {
        bitmap_zero(wb->seen, 1 << SEEN_SHIFT);
    }
    wb->dirty = 0;
}

FalconWriteback *falcon_writeback_new(BlockDriverState *bs)
{
    FalconWriteback *wb = g_new0(FalconWriteback, 1);

    wb->bs = bs;
    wb->seen = bitmap_new(1 << SEEN_SHIFT);
    wb->limit = LIMIT_FIRST;
    return wb;
}

void falcon_writeback_free(FalconWriteback *wb)
{
    wb->bs = NULL;
    if (!wb->flushing_since) {
        g_free(wb->seen);
        g_free(wb);
    }
}

/*
 * After a failure QEMU fails every later flush of the guest.  falcond's own
 * fsync may never see it, so the disk's write intents become void.
 */
static void coroutine_fn flush(void *opaque)
{
    FalconWriteback *wb = opaque;
    uint64_t bytes = wb->dirty;
    bool fresh = wb->flushing_since - wb->dirty_since < FRESH_MS;
    uint64_t fitting;

    forget_pages(wb);
    if (bdrv_co_flush(wb->bs) < 0 && wb->bs) {
        falcon_void_intents(wb->bs);
    }
    fitting = bytes * FLUSH_MS / MAX(now_ms() - wb->flushing_since, 1);
    wb->limit = CLAMP(MIN(fitting, (fresh ? 2 : 1) * wb->limit), LIMIT_MIN,
                      LIMIT_MAX);
    wb->flushing_since = 0;
    if (!wb->bs) {
        falcon_writeback_free(wb);
        return;
    }
    wb->flushed_gen = wb->bs->flushed_gen;
    qemu_notify_event();
}

void falcon_writeback_note(FalconWriteback *wb, int64_t offset, int64_t bytes)
{
    uint64_t page;

    /* The guest has flushed. */
    if (!wb->flushing_since && wb->flushed_gen != wb->bs->flushed_gen) {
        wb->flushed_gen = wb->bs->flushed_gen;
        forget_pages(wb);
    }
    if (!wb->dirty) {
        wb->dirty_since = now_ms();
    }
    for (page = offset / PAGE_BYTES; page * PAGE_BYTES < offset + bytes;
         page++) {
        uint64_t bit = page + (page >> SEEN_SHIFT) * 0x9e3779b1;

        if (!test_and_set_bit(bit % (1 << SEEN_SHIFT), wb->seen)) {
            wb->dirty += PAGE_BYTES;
        }
    }
}

bool falcon_writeback_poll(FalconWriteback *wb)
{
    if (wb->dirty < wb->limit) {
        return false;
    }
    if (wb->flushing_since) {
        return now_ms() - wb->flushing_since < HOLD_MAX_MS;
    }
    wb->flushing_since = now_ms();
    qemu_coroutine_enter(qemu_coroutine_create(flush, wb));
    return false;
}
