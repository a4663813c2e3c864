/*
 * The pages of RAM and disks that the next checkpoint has
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * They are gathered from the dirty log into a hierarchical bitmap, and leave
 * the log only when a checkpoint has been taken.  The RAM's log is not read
 * whole: a summary of one bit for 32 MiB says where it has changed.
 *
 * A page that stays writable stays in the log, and so is in every checkpoint
 * up to the one that protects it again.
 */

#include "qemu/osdep.h"
#include "cpu.h"
#include "exec/cputlb.h"
#include "exec/exec-all.h"
#include "exec/ram_addr.h"
#include "net/falcon-compat.h"
#include "qemu/bitmap.h"
#include "qemu/rcu.h"
#include "system/kvm.h"
#include "system/tcg.h"
#include "falcon.h"
#include "falcon-checkpoint.h"
#include "falcon-hooks.h"
#include "falcon-runs.h"

/* So many pages have one bit in the summary, which wraps around at 4 TiB. */
#define GROUP_PAGES 8192
#define SUMMARY_BITS (1 << 17)
#define CACHE_LINE_BYTES 64
/* Fewer pages are not worth the wake-up of a thread. */
#define PIECE_PAGES 256

QEMU_BUILD_BUG_ON(TARGET_PAGE_SIZE != FALCON_CHECKPOINT_PAGE_BYTES);
QEMU_BUILD_BUG_ON(DIRTY_MEMORY_BLOCK_SIZE % GROUP_PAGES);

static struct {
    RAMBlock *ram;
    uint64_t ram_pages;
    HBitmap *pages;
    /* Those of the pages that go as ranges: FalconRange, in ascending order. */
    GArray *holes;
    /* A private copy of the staged numbers, in ascending order. */
    uint64_t *staged;
    size_t staged_count;
    size_t staged_ram;
} epoch;

/* By ram_addr_t.  Set after the log, and cleared before the log is read. */
static DECLARE_BITMAP(summary, SUMMARY_BITS);

void falcon_ram_logged(uint64_t first, uint64_t end)
{
    uint64_t group;

    for (group = first / GROUP_PAGES; group * GROUP_PAGES < end; group++) {
        if (!test_bit(group % SUMMARY_BITS, summary)) {
            set_bit_atomic(group % SUMMARY_BITS, summary);
        }
    }
}

void falcon_epoch_forget(void)
{
    g_clear_pointer(&epoch.pages, hbitmap_free);
    falcon_audit_forget();
}

static void prepare(void)
{
    if (!epoch.holes) {
        epoch.holes = g_array_new(false, false, sizeof(FalconRange));
    }
    if (!epoch.pages) {
        epoch.ram = falcon_main_ram(&error_abort);
        epoch.ram_pages = epoch.ram->used_length >> TARGET_PAGE_BITS;
        epoch.pages = hbitmap_alloc(
            epoch.ram_pages + falcon_disks_words() * BITS_PER_LONG, 0);
        assert(epoch.ram_pages < (SUMMARY_BITS / 2) * (uint64_t)GROUP_PAGES);
        /* What an earlier bitmap had gathered is still in the log. */
        bitmap_set_atomic(summary, 0, SUMMARY_BITS);
    }
}

static void add_pages(uint64_t first, uint64_t count, void *opaque)
{
    hbitmap_set(epoch.pages, first, count);
}

void falcon_epoch_add(const GArray *runs)
{
    prepare();
    falcon_runs_for_each(runs, add_pages, NULL);
}

/* The word of QEMU's log with @page of the main RAM.  Needs the RCU lock. */
static unsigned long *log_word(uint64_t page)
{
    DirtyMemoryBlocks *log =
        qatomic_rcu_read(&ram_list.dirty_memory[DIRTY_MEMORY_MIGRATION]);

    page += epoch.ram->offset >> TARGET_PAGE_BITS;
    return log->blocks[page / DIRTY_MEMORY_BLOCK_SIZE] +
           BIT_WORD(page % DIRTY_MEMORY_BLOCK_SIZE);
}

static void gather_group(uint64_t group, uint64_t count, void *opaque)
{
    uint64_t base = epoch.ram->offset >> TARGET_PAGE_BITS;
    uint64_t end = MIN((group + count) * GROUP_PAGES, base + epoch.ram_pages);
    uint64_t page;

    for (page = MAX(group * GROUP_PAGES, base); page < end;
         page += BITS_PER_LONG) {
        falcon_word_for_each(page - base, qatomic_read(log_word(page - base)),
                             add_pages, NULL);
    }
}

static void gather_ram(void)
{
    uint64_t base = epoch.ram->offset >> TARGET_PAGE_BITS;
    uint64_t last = BIT_WORD((base + epoch.ram_pages - 1) / GROUP_PAGES);
    uint64_t at;

    RCU_READ_LOCK_GUARD();
    for (at = BIT_WORD(base / GROUP_PAGES); at <= last; at++) {
        unsigned long *word = &summary[at % BITS_TO_LONGS(SUMMARY_BITS)];

        if (qatomic_read(word)) {
            falcon_word_for_each(at * BITS_PER_LONG, qatomic_xchg(word, 0),
                                 gather_group, NULL);
        }
    }
}

static const FalconRange *hole_at(size_t index)
{
    return &g_array_index(epoch.holes, FalconRange, index);
}

static uint64_t count_outside_holes(void)
{
    uint64_t count = hbitmap_count(epoch.pages);
    size_t i;

    for (i = 0; i < epoch.holes->len; i++) {
        count -= hole_at(i)->count;
    }
    return count;
}

uint64_t falcon_epoch_gather(bool keep_writable)
{
    prepare();
    if (!kvm_enabled() || !kvm_dirty_ring_enabled()) {
        falcon_dirty_log_sync();
    } else if (!keep_writable || !falcon_rings_peek()) {
        kvm_dirty_ring_collect();
    }
    gather_ram();
    falcon_disks_gather(epoch.pages, epoch.ram_pages);
    g_array_set_size(epoch.holes, 0);
    falcon_disks_find_holes(epoch.pages, epoch.ram_pages, epoch.holes);
    return count_outside_holes() + epoch.holes->len;
}

static void list_pages(void)
{
    HBitmapIter iter;
    size_t hole = 0;
    size_t i = 0;

    epoch.staged_count = count_outside_holes();
    epoch.staged = g_renew(uint64_t, epoch.staged, epoch.staged_count + 1);
    epoch.staged_ram = 0;
    hbitmap_iter_init(&iter, epoch.pages, 0);
    while (i < epoch.staged_count) {
        uint64_t page = hbitmap_iter_next(&iter);

        if (hole < epoch.holes->len && page == hole_at(hole)->first) {
            /* A page is still to come, so the hole ends inside the bitmap. */
            hbitmap_iter_init(&iter, epoch.pages, page + hole_at(hole++)->count);
            continue;
        }
        epoch.staged[i++] = page;
        epoch.staged_ram += page < epoch.ram_pages;
    }
}

static void stage_holes(uint64_t *numbers, uint8_t *pages)
{
    size_t i;

    for (i = 0; i < epoch.holes->len; i++) {
        numbers[i] = hole_at(i)->first | FALCON_CHECKPOINT_ZERO_RANGE;
        stq_le_p(pages + i * TARGET_PAGE_SIZE, hole_at(i)->count);
    }
}

static const uint8_t *staged_source(size_t index)
{
    return epoch.ram->host + epoch.staged[index] * TARGET_PAGE_SIZE;
}

/* The processor's own prefetcher stops at the end of a page. */
static void copy_page(uint8_t *to, const uint8_t *from, const uint8_t *next)
{
    size_t at;

    for (at = 0; at < TARGET_PAGE_SIZE; at += CACHE_LINE_BYTES) {
        __builtin_prefetch(next + at);
        __builtin_prefetch(to + TARGET_PAGE_SIZE + at, 1);
        memcpy(to + at, from + at, CACHE_LINE_BYTES);
    }
}

static size_t count_pieces(void)
{
    return MAX(epoch.staged_count / PIECE_PAGES, 1);
}

static bool stage_piece(size_t piece, void *opaque)
{
    size_t i = epoch.staged_count * piece / count_pieces();
    size_t end = epoch.staged_count * (piece + 1) / count_pieces();
    uint8_t *pages = (uint8_t *)opaque + i * TARGET_PAGE_SIZE;

    for (; i < MIN(end, epoch.staged_ram); i++, pages += TARGET_PAGE_SIZE) {
        copy_page(pages, staged_source(i),
                  staged_source(MIN(i + 1, epoch.staged_ram - 1)));
    }
    return falcon_disks_read(epoch.staged + i, end - i, epoch.ram_pages, pages);
}

bool falcon_epoch_stage(uint64_t *numbers, uint8_t *pages)
{
    list_pages();
    memcpy(numbers, epoch.staged, epoch.staged_count * sizeof(*numbers));
    stage_holes(numbers + epoch.staged_count,
                pages + epoch.staged_count * TARGET_PAGE_SIZE);
    return falcon_in_parallel(count_pieces(), stage_piece, pages);
}

static void protect_ram(void)
{
    CPUState *cpu;

    if (kvm_enabled()) {
        /* Only for a kernel without dirty rings; collecting those protects. */
        memory_region_clear_dirty_bitmap(epoch.ram->mr, 0,
                                         epoch.ram->used_length);
    } else if (tcg_enabled()) {
        /* No vCPU is in the middle of a write, so its TLB needs no flush. */
        CPU_FOREACH(cpu) {
            tlb_reset_dirty(cpu, (uintptr_t)epoch.ram->host,
                            epoch.ram->used_length);
        }
    }
}

void falcon_epoch_end(bool keep_writable)
{
    size_t i;

    RCU_READ_LOCK_GUARD();
    for (i = keep_writable ? epoch.staged_ram : 0; i < epoch.staged_count; i++) {
        uint64_t page = epoch.staged[i];

        if (i < epoch.staged_ram) {
            *log_word(page) &= ~BIT_MASK(page);
        }
        if (hbitmap_get(epoch.pages, page)) {
            hbitmap_reset(epoch.pages, ROUND_DOWN(page, BITS_PER_LONG),
                          BITS_PER_LONG);
        }
    }
    for (i = 0; i < epoch.holes->len; i++) {
        hbitmap_reset(epoch.pages, hole_at(i)->first, hole_at(i)->count);
    }
    falcon_disks_clean();
    if (!keep_writable) {
        protect_ram();
    }
}
