/*
 * Falcon's dirty log: which pages of the main RAM were written
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Replicas that were equal at one moment differ later only in pages that one
 * of them has written since.  falcond asks for those pages while the guest
 * runs, again and again, so a page that is written in every round must be
 * seen in every round.
 *
 * Under TCG a page is seen when its first write takes the slow path.  A vCPU
 * whose TLB knows the page as dirty takes the fast path, so clearing the log
 * must be followed by a flush of all TLBs.  It is the vCPUs themselves that
 * flush them, and they are waited for: then no vCPU can be in the middle of a
 * slow path, between setting the bit and entering the page into its TLB as
 * dirty, and whatever the pages that are reported were written with is in
 * memory when the command returns.
 *
 * Everything here runs under the big QEMU lock.
 */

#include "qemu/osdep.h"
#include "cpu.h"
#include "exec/exec-all.h"
#include "exec/ram_addr.h"
#include "exec/ramlist.h"
#include "hw/boards.h"
#include "net/falcon.h"
#include "net/falcon-compat.h"
#include "qapi/error.h"
#include "qapi/qapi-commands-falcon.h"
#include "qemu/bitmap.h"
#include "qemu/rcu.h"
#include "system/tcg.h"
#include "falcon.h"
#include "falcon-checkpoint.h"
#include "falcon-runs.h"
#include "trace.h"

/* The file has words of 64 bits, and words are taken out of the log whole. */
QEMU_BUILD_BUG_ON(BITS_PER_LONG != 64);
QEMU_BUILD_BUG_ON(DIRTY_MEMORY_BLOCK_SIZE % BITS_PER_LONG);

static bool dirty_log_active;

RAMBlock *falcon_main_ram(Error **errp)
{
    RAMBlock *rb = current_machine->ram ? current_machine->ram->ram_block
                                        : NULL;

    if (!rb || !rb->host) {
        error_setg(errp, FALCON_WRONG_STATE "the machine has no memory "
                   "backend");
        return NULL;
    }
    return rb;
}

bool falcon_dirty_log_active(void)
{
    return dirty_log_active;
}

static void flush_tlb(CPUState *cpu, run_on_cpu_data data)
{
    tlb_flush(cpu);
}

/* The length of the log of @rb in words. */
static size_t log_words(const RAMBlock *rb)
{
    return (rb->used_length >> TARGET_PAGE_BITS) / BITS_PER_LONG;
}

/* Move the log of @rb to @runs, and have later writes logged again. */
static void take_log(RAMBlock *rb, GArray *runs)
{
    unsigned long page = rb->offset >> TARGET_PAGE_BITS;
    size_t words = log_words(rb);
    CPUState *cpu;
    size_t i;

    falcon_dirty_log_sync();
    WITH_RCU_READ_LOCK_GUARD() {
        unsigned long *const *blocks = qatomic_rcu_read(
            &ram_list.dirty_memory[DIRTY_MEMORY_MIGRATION])->blocks;

        for (i = 0; i < words; i++, page += BITS_PER_LONG) {
            unsigned long *word = blocks[page / DIRTY_MEMORY_BLOCK_SIZE] +
                BIT_WORD(page % DIRTY_MEMORY_BLOCK_SIZE);

            if (qatomic_read(word)) {
                falcon_runs_add_words(runs, i, 1, qatomic_xchg(word, 0));
            }
        }
    }
    /* KVM does not look for further writes before it is told of this. */
    memory_region_clear_dirty_bitmap(rb->mr, 0, rb->used_length);
    if (tcg_enabled()) {
        CPU_FOREACH(cpu) {
            run_on_cpu(cpu, flush_tlb, RUN_ON_CPU_NULL);
        }
    }
}

/* Nobody has seen these pages, so they are not clean yet. */
static void give_back(uint64_t first, uint64_t count, void *opaque)
{
    RAMBlock *rb = opaque;
    uint64_t ram_pages = rb->used_length >> TARGET_PAGE_BITS;
    uint64_t in_ram = first < ram_pages ? MIN(count, ram_pages - first) : 0;

    if (in_ram) {
        cpu_physical_memory_set_dirty_range(
            rb->offset + (first << TARGET_PAGE_BITS),
            in_ram << TARGET_PAGE_BITS, 1 << DIRTY_MEMORY_MIGRATION);
    }
    if (in_ram < count) {
        falcon_disks_give_back(first + in_ram - ram_pages, count - in_ram);
    }
}

static void count_pages(uint64_t first, uint64_t count, void *opaque)
{
    *(uint64_t *)opaque += count;
}

static bool write_runs(const char *path, const GArray *runs, Error **errp)
{
    g_autoptr(GByteArray) file = g_byte_array_new();
    uint32_t count = runs->len;

    g_byte_array_append(file, (const guint8 *)&count, sizeof(count));
    g_byte_array_append(file, (const guint8 *)runs->data,
                        count * sizeof(FalconWordRun));
    return falcon_write_file(path, file->data, file->len, errp);
}

static RAMBlock *loggable_ram(Error **errp)
{
    RAMBlock *rb = falcon_main_ram(errp);

    if (!rb) {
        return NULL;
    }
    if (!QEMU_IS_ALIGNED(rb->used_length | rb->offset,
                         (ram_addr_t)BITS_PER_LONG << TARGET_PAGE_BITS)) {
        error_setg(errp, FALCON_WRONG_STATE "the machine's memory is no "
                   "multiple of 64 pages");
        return NULL;
    }
    return rb;
}

void qmp_falcon_dirty_start(bool has_disks, strList *disks, Error **errp)
{
    RAMBlock *rb = loggable_ram(errp);
    g_autoptr(GArray) before = falcon_runs_new();

    if (!rb) {
        return;
    }
    if (dirty_log_active) {
        error_setg(errp, FALCON_WRONG_STATE "the dirty log is on");
        return;
    }
    if (!falcon_migration_is_idle()) {
        error_setg(errp, FALCON_WRONG_STATE "a migration uses the dirty log");
        return;
    }
    falcon_clock_watch();
    if (!falcon_disks_start(disks, errp)) {
        return;
    }
    if (!falcon_dirty_log_start(GLOBAL_DIRTY_FALCON, errp)) {
        falcon_disks_stop();
        return;
    }
    dirty_log_active = true;
    /* What was written before does not count. */
    take_log(rb, before);
    trace_falcon_dirty_start(rb->idstr, rb->used_length);
}

void qmp_falcon_dirty_stop(Error **errp)
{
    if (!dirty_log_active) {
        error_setg(errp, FALCON_WRONG_STATE "the dirty log is off");
        return;
    }
    dirty_log_active = false;
    memory_global_dirty_log_stop(GLOBAL_DIRTY_FALCON);
    falcon_disks_stop();
    falcon_checkpoint_log_stopped();
    trace_falcon_dirty_stop();
}

FalconDirtyPages *qmp_falcon_dirty_collect(const char *path, bool has_runs,
                                           bool runs, Error **errp)
{
    g_autoptr(GArray) written = falcon_runs_new();
    FalconDirtyPages *result;
    RAMBlock *rb;
    size_t words;
    uint64_t pages = 0;

    if (!dirty_log_active) {
        error_setg(errp, FALCON_WRONG_STATE "the dirty log is off");
        return NULL;
    }
    rb = loggable_ram(errp);
    if (!rb) {
        return NULL;
    }
    words = log_words(rb) + falcon_disks_words();
    take_log(rb, written);
    falcon_disks_take(written, log_words(rb) * BITS_PER_LONG);
    falcon_runs_for_each(written, count_pages, &pages);
    trace_falcon_dirty_collect(pages);
    if (!write_runs(path, written, errp)) {
        falcon_runs_for_each(written, give_back, rb);
        return NULL;
    }
    falcon_checkpoint_collected(written);
    result = g_new0(FalconDirtyPages, 1);
    result->pages = pages;
    result->total = words * BITS_PER_LONG;
    return result;
}
