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
#include "net/falcon-compat.h"
#include "qapi/error.h"
#include "qemu/bitmap.h"
#include "qemu/main-loop.h"
#include "qemu/notify.h"
#include "system/runstate.h"
#include "system/runstate-action.h"
#include "falcon.h"
#include "falcon-checkpoint.h"
#include "falcon-hooks.h"
#include "falcon-runs.h"

#define PAGE_BYTES 4096
#define WORD_BYTES (64 * PAGE_BYTES)

typedef struct Disk {
    BlockDriverState *bs;
    BdrvDirtyBitmap *log;
    size_t words;
    /*
     * One bit for each word of pages, since the last checkpoint.  Overlapping
     * requests may end in another order than they took effect, so a word that
     * got data beside another request never counts as zeroed.
     */
    HBitmap *contended;
    HBitmap *zeroed;
    FalconWriteback *writeback;
} Disk;

static GArray *disks;
static bool written_outside;
static bool flushed;

void falcon_disks_stop(void)
{
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        Disk *disk = &g_array_index(disks, Disk, i);

        falcon_writeback_free(disk->writeback);
        bdrv_release_dirty_bitmap(disk->log);
        bdrv_unref(disk->bs);
        hbitmap_free(disk->contended);
        hbitmap_free(disk->zeroed);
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
    disk->contended = hbitmap_alloc(disk->words, 0);
    disk->zeroed = hbitmap_alloc(disk->words, 0);
    disk->writeback = falcon_writeback_new(disk->bs);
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

void falcon_disks_give_back(uint64_t first, uint64_t count)
{
    guint i;

    for (i = 0; count && i < disks->len; i++) {
        const Disk *disk = &g_array_index(disks, Disk, i);
        uint64_t skipped = MIN(first, disk->words * 64);
        uint64_t pages = MIN(count, disk->words * 64 - skipped);

        if (pages) {
            bdrv_set_dirty_bitmap(disk->log, first * PAGE_BYTES,
                                  pages * PAGE_BYTES);
        }
        first -= skipped;
        count -= pages;
    }
}

/* Advances *@from and *@bytes, both 0 at first, to the next dirty range. */
static bool next_dirty(const Disk *disk, int64_t *from, int64_t *bytes)
{
    int64_t end = (int64_t)disk->words * WORD_BYTES;

    return bdrv_dirty_bitmap_next_dirty_area(disk->log, *from + *bytes, end,
                                             end, from, bytes);
}

void falcon_disks_take(GArray *runs, uint64_t base)
{
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        const Disk *disk = &g_array_index(disks, Disk, i);
        int64_t from = 0, bytes = 0;

        while (next_dirty(disk, &from, &bytes)) {
            falcon_runs_add_pages(runs, base + from / PAGE_BYTES,
                                  bytes / PAGE_BYTES);
            bdrv_reset_dirty_bitmap(disk->log, from, bytes);
        }
        /* What a disk has gained since the log began has no page numbers. */
        if (bdrv_get_dirty_count(disk->log)) {
            bdrv_clear_dirty_bitmap(disk->log, NULL);
        }
        base += disk->words * 64;
    }
}

void falcon_disks_gather(HBitmap *pages, uint64_t base)
{
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        const Disk *disk = &g_array_index(disks, Disk, i);
        int64_t from = 0, bytes = 0;

        while (next_dirty(disk, &from, &bytes)) {
            hbitmap_set(pages, base + from / PAGE_BYTES, bytes / PAGE_BYTES);
        }
        base += disk->words * 64;
    }
}

/* Reset in @bits what @mask has between @first and @end. */
static void reset_masked(HBitmap *bits, const HBitmap *mask, int64_t first,
                         int64_t end)
{
    int64_t count = 0;

    while (hbitmap_next_dirty_area(mask, first + count, end, INT64_MAX,
                                   &first, &count)) {
        hbitmap_reset(bits, first, count);
    }
}

static void note_zeroes(const Disk *disk, int64_t from, int64_t to)
{
    int64_t first = DIV_ROUND_UP(from, WORD_BYTES);
    int64_t end = MIN(to / WORD_BYTES, (int64_t)disk->words);

    if (first < end) {
        hbitmap_set(disk->zeroed, first, end - first);
        reset_masked(disk->zeroed, disk->contended, first, end);
    }
}

/* The request that ends is still tracked itself. */
static bool is_contended(BlockDriverState *bs, int64_t from, int64_t to)
{
    BdrvTrackedRequest *req;
    int overlapping = 0;

    QLIST_FOREACH(req, &bs->tracked_requests, list) {
        overlapping += req->type != BDRV_TRACKED_READ && req->offset < to &&
                       req->offset + req->bytes > from;
    }
    return overlapping > 1;
}

static void note_data(const Disk *disk, int64_t from, int64_t to)
{
    int64_t first = from / WORD_BYTES;
    int64_t end = MIN(DIV_ROUND_UP(to, WORD_BYTES), (int64_t)disk->words);

    if (first >= end) {
        return;
    }
    reset_masked(disk->zeroed, disk->zeroed, first, end);
    if (is_contended(disk->bs, from, to)) {
        hbitmap_set(disk->contended, first, end - first);
    }
    falcon_writeback_note(disk->writeback, from, to - from);
}

void falcon_disk_written(BlockDriverState *bs, int64_t offset, int64_t bytes,
                         bool zeroes, bool through)
{
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        const Disk *disk = &g_array_index(disks, Disk, i);

        if (disk->bs == bs) {
            (zeroes ? note_zeroes : note_data)(disk, offset, offset + bytes);
        }
    }
    /* On any node, because a filter above the disk may not pass it on. */
    if (through) {
        qatomic_set(&flushed, true);
    }
}

static BlockDriverState *image_of(BlockDriverState *bs)
{
    while (bs->drv && bs->file &&
           (bs->drv->is_filter || !strcmp(bs->drv->format_name, "raw"))) {
        bs = bs->file->bs;
    }
    return bs;
}

void falcon_hole_punched(BlockDriverState *image, int64_t offset, int64_t bytes)
{
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        const Disk *disk = &g_array_index(disks, Disk, i);

        if (image_of(disk->bs) == image) {
            note_zeroes(disk, offset, offset + bytes);
        }
    }
}

bool falcon_disks_write_back(void)
{
    bool behind = false;
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        behind |= falcon_writeback_poll(g_array_index(disks, Disk, i).writeback);
    }
    return behind;
}

bool falcon_disks_take_flushed(void)
{
    return qatomic_xchg(&flushed, false);
}

static void forget_writes(const Disk *disk)
{
    reset_masked(disk->zeroed, disk->zeroed, 0, disk->words);
    reset_masked(disk->contended, disk->contended, 0, disk->words);
}

void falcon_disks_clean(void)
{
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        const Disk *disk = &g_array_index(disks, Disk, i);
        int64_t from = 0, bytes = 0;

        while (next_dirty(disk, &from, &bytes)) {
            bdrv_reset_dirty_bitmap(disk->log, from, bytes);
        }
        forget_writes(disk);
    }
}

/* Past the block layer, which would use a thread and poll the event loop. */
static bool read_image(const Disk *disk, uint8_t *to, size_t bytes, off_t at)
{
    int fd = bdrv_posix_fd(image_of(disk->bs));

    return TEMP_FAILURE_RETRY(pread(fd, to, bytes, at)) == bytes;
}

/*
 * Among the pages from @page to @end.  Only the guest's zero writes and
 * discards count: ZFS answers SEEK_DATA after a sync of the whole pool.
 */
static void find_holes(const Disk *disk, uint64_t base, uint64_t page,
                       uint64_t end, GArray *holes)
{
    int64_t first = DIV_ROUND_UP(page - base, 64), count = 0;
    int64_t until = (end - base) / 64;

    while (first + count < until &&
           hbitmap_next_dirty_area(disk->zeroed, first + count, until,
                                   INT64_MAX, &first, &count)) {
        FalconRange hole = { .first = base + first * 64, .count = count * 64 };

        g_array_append_val(holes, hole);
    }
}

void falcon_disks_find_holes(const HBitmap *pages, uint64_t base, GArray *holes)
{
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        const Disk *disk = &g_array_index(disks, Disk, i);
        int64_t end = base + disk->words * 64;
        int64_t first = base, count = 0;

        while (hbitmap_next_dirty_area(pages, first + count, end, INT64_MAX,
                                       &first, &count)) {
            find_holes(disk, base, first, first + count, holes);
        }
        base = end;
    }
}

bool falcon_disks_read(const uint64_t *numbers, size_t count, uint64_t base,
                       uint8_t *pages)
{
    size_t at = 0;
    guint i;

    for (i = 0; disks && i < disks->len; i++) {
        const Disk *disk = &g_array_index(disks, Disk, i);
        uint64_t end = base + disk->words * 64;

        /* What a disk has gained since the log began has no page numbers. */
        if (bdrv_dirty_bitmap_next_dirty(disk->log, disk->words * WORD_BYTES,
                                         INT64_MAX) >= 0) {
            return false;
        }
        while (at < count && numbers[at] < end) {
            size_t most = MIN(count - at, end - numbers[at]);
            size_t run = 1;

            while (run < most && numbers[at + run] == numbers[at] + run) {
                run++;
            }
            if (!read_image(disk, pages + at * PAGE_BYTES, run * PAGE_BYTES,
                            (numbers[at] - base) * PAGE_BYTES)) {
                return false;
            }
            at += run;
        }
        base = end;
    }
    return at == count;
}

void falcon_disks_loaded(void)
{
    guint i;

    written_outside = true;
    for (i = 0; disks && i < disks->len; i++) {
        forget_writes(&g_array_index(disks, Disk, i));
    }
}

void falcon_before_guest_flush(void)
{
    BlockDriverState *bs = NULL;

    qatomic_set(&flushed, true);
    /* QEMU skips the fsync of a node that it has not written since the last. */
    if (written_outside && bql_locked()) {
        written_outside = false;
        while ((bs = bdrv_next_all_states(bs))) {
            qatomic_inc(&bs->write_gen);
        }
    }
}
