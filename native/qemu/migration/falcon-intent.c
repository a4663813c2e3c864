/*
 * Write intents: where a disk may have been written before a crash
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * falcon-intent-layout.h is the contract with falcond.  A write waits until the
 * slots of its regions are durable.  Three things keep those fsyncs rare: all
 * waiting writes share one, it renews every region that is in use, and the more
 * of them there are, the more neighbouring regions each one covers.
 */

#include "qemu/osdep.h"
#include <sys/file.h>
#include "block/block.h"
#include "block/block_int.h"
#include "block/thread-pool.h"
#include "net/falcon-compat.h"
#include "qapi/error.h"
#include "qapi/qapi-commands-falcon.h"
#include "qemu/coroutine.h"
#include "qemu/coroutine_int.h"
#include "qemu/main-loop.h"
#include "falcon.h"
#include "falcon-checkpoint.h"
#include "falcon-hooks.h"
#include "falcon-intent-layout.h"

/* A write asks for at least an aligned 4 MiB. */
#define SPAN_SHIFT_MIN 22
/* Beyond a burst and this rate, the span doubles with every few fsyncs. */
#define SYNC_PERIOD_MS 200
#define SYNC_BURST 32
#define SYNCS_PER_DOUBLING 4
#define DOUBLINGS_MAX 13

typedef struct Intents {
    char *node;
    int fd;
    uint64_t term_ms;
    bool is_void;
    bool must_void;
    bool syncing;
    int error;                  /* of the last fsync */
    uint64_t paid_at;           /* each fsync adds SYNC_PERIOD_MS */
    CoQueue waiting;
    uint64_t durable[FALCON_INTENT_SLOTS];
    uint64_t used_at[FALCON_INTENT_SLOTS];      /* 0: not since the last fsync */
    uint64_t stored[FALCON_INTENT_SLOTS];       /* the worker's, while syncing */
    QSLIST_ENTRY(Intents) next;
} Intents;

static QSLIST_HEAD(, Intents) all_intents;

static uint64_t now_ms(void)
{
    return get_clock() / SCALE_MS;
}

static bool merge(Intents *intents)
{
    g_autofree uint64_t *found = g_malloc(FALCON_INTENT_FILE_BYTES);
    size_t slot;

    if (pread(intents->fd, found, FALCON_INTENT_FILE_BYTES, 0) !=
        FALCON_INTENT_FILE_BYTES) {
        return false;
    }
    for (slot = 0; slot < FALCON_INTENT_SLOTS; slot++) {
        intents->stored[slot] = MAX(intents->stored[slot], found[slot]);
    }
    return pwrite(intents->fd, intents->stored, FALCON_INTENT_FILE_BYTES, 0) ==
           FALCON_INTENT_FILE_BYTES && !qemu_fdatasync(intents->fd);
}

/* In a worker thread.  Returns 0, 1 if the file is void, or -errno. */
static int store(void *opaque)
{
    Intents *intents = opaque;
    bool stored = !flock(intents->fd, LOCK_EX) &&
                  !qatomic_read(&intents->must_void) && merge(intents);

    flock(intents->fd, LOCK_UN);
    if (stored) {
        return 0;
    }
    return ftruncate(intents->fd, 0) || fsync(intents->fd) ? -errno : 1;
}

static void begin_sync(Intents *intents, uint64_t now);

static void end_sync(void *opaque, int ret)
{
    Intents *intents = opaque;
    CoQueue woken;

    if (!ret) {
        memcpy(intents->durable, intents->stored, sizeof(intents->durable));
    }
    intents->is_void = ret > 0;
    intents->error = MIN(ret, 0);
    intents->syncing = false;
    if (!ret && intents->must_void) {
        begin_sync(intents, now_ms());
    }
    /* A write that has to wait again joins the queue anew. */
    qemu_co_queue_init(&woken);
    QSIMPLEQ_CONCAT(&woken.entries, &intents->waiting.entries);
    qemu_co_enter_all(&woken, NULL);
}

static void begin_sync(Intents *intents, uint64_t now)
{
    size_t slot;

    for (slot = 0; slot < FALCON_INTENT_SLOTS; slot++) {
        uint64_t used_at = intents->used_at[slot];
        bool in_use = used_at && now - used_at <= intents->term_ms / 2;

        intents->stored[slot] = MAX(intents->durable[slot],
                                    in_use ? now + intents->term_ms : 0);
        intents->used_at[slot] = 0;
    }
    intents->paid_at = MAX(intents->paid_at, now) + SYNC_PERIOD_MS;
    intents->syncing = true;
    falcon_submit_work(store, intents, end_sync, intents);
}

/* Returns whether the slots from @first to @last allow a write now. */
static bool use(Intents *intents, size_t first, size_t last, uint64_t now)
{
    bool allowed = true;

    for (; first <= last; first++) {
        intents->used_at[first] = now;
        allowed = allowed && intents->durable[first] > now;
    }
    return allowed;
}

/* One less than the aligned number of slots that a waiting write asks for. */
static size_t span_mask(const Intents *intents, int shift, uint64_t now)
{
    int64_t unpaid = ((int64_t)intents->paid_at - (int64_t)now) / SYNC_PERIOD_MS;
    int doublings = MAX(unpaid - SYNC_BURST, 0) / SYNCS_PER_DOUBLING +
                    MAX(SPAN_SHIFT_MIN - shift, 0);

    return (1U << MIN(doublings, DOUBLINGS_MAX)) - 1;
}

QEMU_BUILD_BUG_ON(1U << DOUBLINGS_MAX != FALCON_INTENT_SLOTS);

static Intents *find_intents(const char *node)
{
    Intents *intents;

    QSLIST_FOREACH(intents, &all_intents, next) {
        if (!strcmp(intents->node, node)) {
            return intents;
        }
    }
    return NULL;
}

int coroutine_fn falcon_co_intend_write(BlockDriverState *bs, int64_t offset,
                                        int64_t bytes)
{
    Intents *intents = bytes ? find_intents(bs->node_name) : NULL;
    int shift = falcon_intent_shift(bs->total_sectors * BDRV_SECTOR_SIZE);
    size_t last = MIN((offset + bytes - 1) >> shift, FALCON_INTENT_SLOTS - 1);
    size_t first = MIN(offset >> shift, last);

    while (intents && !intents->is_void) {
        uint64_t now = now_ms();
        size_t mask;

        if (use(intents, first, last, now)) {
            break;
        }
        mask = span_mask(intents, shift, now);
        use(intents, first & ~mask, last | mask, now);
        if (!intents->syncing) {
            begin_sync(intents, now);
        }
        qemu_co_queue_wait(&intents->waiting, NULL);
        if (intents->error) {
            return intents->error;
        }
    }
    return 0;
}

void falcon_void_intents(BlockDriverState *bs)
{
    Intents *intents = find_intents(bs->node_name);

    if (intents && !intents->is_void) {
        qatomic_set(&intents->must_void, true);
        if (!intents->syncing) {
            begin_sync(intents, now_ms());
        }
    }
}

void qmp_falcon_write_intents(const char *node, int64_t fd, uint32_t term_ms,
                              Error **errp)
{
    Intents *intents;

    if (!bdrv_find_node(node) || find_intents(node) || !term_ms ||
        fd != (int)fd || fcntl(fd, F_GETFD) < 0) {
        error_setg(errp, FALCON_WRONG_STATE "disk %s cannot get write intents",
                   node);
        return;
    }
    intents = g_new0(Intents, 1);
    intents->node = g_strdup(node);
    intents->fd = fd;
    intents->term_ms = term_ms;
    qemu_co_queue_init(&intents->waiting);
    QSLIST_INSERT_HEAD(&all_intents, intents, next);
}
