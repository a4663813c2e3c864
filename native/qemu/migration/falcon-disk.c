/*
 * Falcon's dirty log of disks: which pages of them were written
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Every replica has its own copy of each disk.  falcond maps the images, and
 * takes their pages for more memory behind the main RAM.  So what has been
 * written since the last call is reported in the same file, in the same units
 * and at the same moment as for the RAM.
 *
 * A block node's bitmap is changed when a write has ended, in the main loop,
 * and everything here runs there too, under the big QEMU lock: a write that is
 * under way is part of a later report.
 */

#include "qemu/osdep.h"
#include "block/block.h"
#include "block/block_int.h"
#include "block/dirty-bitmap.h"
#include "qapi/error.h"
#include "qemu/bitops.h"
#include "qemu/notify.h"
#include "system/runstate.h"
#include "system/runstate-action.h"
#include "falcon.h"

#define PAGE_BYTES 4096
#define WORD_BYTES (64 * PAGE_BYTES)

typedef struct Disk {
    BlockDriverState *bs;
    BdrvDirtyBitmap *log;
    size_t words;
} Disk;

static GArray *disks;

void falcon_disks_stop(void)
{
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        Disk *disk = &g_array_index(disks, Disk, i);

        bdrv_release_dirty_bitmap(disk->log);
        bdrv_unref(disk->bs);
    }
    g_clear_pointer(&disks, g_array_unref);
}

static bool start_disk(const char *name, Disk *disk, Error **errp)
{
    int64_t bytes;

    disk->bs = bdrv_lookup_bs(NULL, name, errp);
    if (!disk->bs) {
        error_prepend(errp, FALCON_WRONG_STATE);
        return false;
    }
    bytes = bdrv_getlength(disk->bs);
    if (bytes <= 0 || bytes % WORD_BYTES) {
        error_setg(errp, FALCON_WRONG_STATE "disk %s has %" PRId64 " bytes, no "
                   "multiple of %d", name, bytes, WORD_BYTES);
        return false;
    }
    disk->words = bytes / WORD_BYTES;
    disk->log = bdrv_create_dirty_bitmap(disk->bs, PAGE_BYTES, NULL, errp);
    if (!disk->log) {
        return false;
    }
    bdrv_ref(disk->bs);
    return true;
}

/*
 * No node may be in use when QEMU ends.  With -no-shutdown it outlives the
 * guest, whose last writes are still to be collected.
 */
static void shutdown_notify(Notifier *notifier, void *data)
{
    if (shutdown_action != SHUTDOWN_ACTION_PAUSE) {
        falcon_disks_stop();
    }
}

static Notifier shutdown_notifier = { .notify = shutdown_notify };

bool falcon_disks_start(const strList *names, Error **errp)
{
    static bool registered;

    assert(!disks);
    if (!registered) {
        registered = true;
        qemu_register_shutdown_notifier(&shutdown_notifier);
    }
    disks = g_array_new(false, true, sizeof(Disk));
    for (; names; names = names->next) {
        Disk disk = { 0 };

        if (!start_disk(names->value, &disk, errp)) {
            falcon_disks_stop();
            return false;
        }
        g_array_append_val(disks, disk);
    }
    return true;
}

size_t falcon_disks_words(void)
{
    size_t words = 0;
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        words += g_array_index(disks, Disk, i).words;
    }
    return words;
}

static uint64_t take_disk(const Disk *disk, uint64_t *bitmap)
{
    int64_t end = (int64_t)disk->words * WORD_BYTES;
    int64_t from = 0, bytes = 0;
    uint64_t pages = 0;

    while (from < end && bdrv_dirty_bitmap_next_dirty_area(disk->log, from, end,
                                                           end, &from, &bytes)) {
        size_t page = from / PAGE_BYTES;

        for (; (int64_t)page * PAGE_BYTES < from + bytes; page++, pages++) {
            bitmap[page / 64] |= cpu_to_le64(BIT_ULL(page % 64));
        }
        from += bytes;
    }
    bdrv_clear_dirty_bitmap(disk->log, NULL);
    return pages;
}

uint64_t falcon_disks_take(uint64_t *bitmap)
{
    uint64_t pages = 0;
    guint i;

    memset(bitmap, 0, falcon_disks_words() * sizeof(*bitmap));
    for (i = 0; disks && i < disks->len; i++) {
        const Disk *disk = &g_array_index(disks, Disk, i);

        pages += take_disk(disk, bitmap);
        bitmap += disk->words;
    }
    return pages;
}

void falcon_disks_give_back(const uint64_t *bitmap)
{
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        const Disk *disk = &g_array_index(disks, Disk, i);
        size_t page;

        for (page = 0; page < disk->words * 64; page++) {
            if (le64_to_cpu(bitmap[page / 64]) & BIT_ULL(page % 64)) {
                bdrv_set_dirty_bitmap(disk->log, (int64_t)page * PAGE_BYTES,
                                      PAGE_BYTES);
            }
        }
        bitmap += disk->words;
    }
}
