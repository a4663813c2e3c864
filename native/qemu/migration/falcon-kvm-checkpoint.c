/*
 * KVM's part of a checkpoint: the registers, and write protection
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * The first write to a protected page costs a fault, which takes longer than
 * copying the page.  So a page that was dirty in three successive epochs is
 * hot: it stays writable, and dirty in KVM's log.  Every few epochs it is
 * protected once, to see whether it is still written.
 */

#include "qemu/osdep.h"
#include <linux/kvm.h>
#include "cpu.h"
#include "net/falcon-compat.h"
#include "qemu/bitmap.h"
#include "qemu/error-report.h"
#include "system/kvm.h"
#include "system/kvm_int.h"
#include "falcon.h"
#include "falcon-checkpoint.h"

#define HOT_EPOCHS 8

/* Of 64 pages: which were dirty in @epoch, and in the two before it. */
typedef struct History {
    uint64_t epoch;
    uint64_t dirty[3];
} History;

static History *histories;
static uint64_t epoch;

static void fetch_registers(CPUState *cpu, run_on_cpu_data data)
{
    /* A copy from an earlier stop lacks the time and the interrupts since. */
    if (cpu->vcpu_dirty) {
        if (falcon_kvm_put_registers(cpu, KVM_PUT_RUNTIME_STATE) < 0) {
            error_report("falcon: KVM refuses the registers of a vCPU");
            exit(EXIT_FAILURE);
        }
        cpu->vcpu_dirty = false;
    }
    kvm_cpu_synchronize_state(cpu);
}

/* Not before all have left the guest: one could still interrupt another. */
void falcon_kvm_before_save(void)
{
    CPUState *cpu;

    kvm_flush_coalesced_mmio_buffer();
    CPU_FOREACH(cpu) {
        async_run_on_cpu(cpu, fetch_registers, RUN_ON_CPU_NULL);
    }
    falcon_vcpus_wait();
}

/*
 * KVM still has the registers, so they are not written back.  But reading them
 * copies a pending SMI or INIT to QEMU, and only writing removes that copy.
 */
void falcon_kvm_after_save(void)
{
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        if (!(cpu->interrupt_request &
              (CPU_INTERRUPT_SMI | CPU_INTERRUPT_INIT))) {
            cpu->vcpu_dirty = false;
        }
    }
}

/* Notes that @page is dirty in this epoch. */
static bool is_hot(uint64_t page)
{
    History *history = &histories[BIT_WORD(page)];

    if (history->epoch != epoch) {
        bool successive = history->epoch + 1 == epoch;

        history->dirty[2] = successive ? history->dirty[1] : 0;
        history->dirty[1] = successive ? history->dirty[0] : 0;
        history->dirty[0] = 0;
        history->epoch = epoch;
    }
    history->dirty[0] |= BIT_MASK(page);
    return (history->dirty[1] & history->dirty[2] & BIT_MASK(page)) &&
           (BIT_WORD(page) + epoch) % HOT_EPOCHS;
}

/* Protect the pages from @from to before @to that the slot's bitmap has. */
static void clear_log(KVMSlot *slot, uint64_t from, uint64_t to)
{
    uint64_t slot_pages = slot->memory_size >> TARGET_PAGE_BITS;
    uint64_t end = MIN(ROUND_UP(to, BITS_PER_LONG), slot_pages);
    struct kvm_clear_dirty_log log = {
        .slot = slot->slot | (slot->as_id << 16),
        .first_page = ROUND_DOWN(from, BITS_PER_LONG),
        .dirty_bitmap = slot->dirty_bmap + BIT_WORD(from),
    };

    log.num_pages = end - log.first_page;
    /* After a failure the pages stay dirty, which is slow and safe. */
    if (kvm_vm_ioctl(kvm_state, KVM_CLEAR_DIRTY_LOG, &log) < 0) {
        warn_report_once("falcon: cannot clear KVM's dirty log");
    }
    bitmap_clear(slot->dirty_bmap, log.first_page, log.num_pages);
}

static void protect_slot(KVMSlot *slot, RAMBlock *rb, const uint64_t *numbers,
                         size_t count, size_t *hot_left)
{
    uint64_t offset = slot->ram_start_offset - rb->offset;
    uint64_t pages = slot->memory_size >> TARGET_PAGE_BITS;
    uint64_t from = pages, to = 0;
    size_t i;

    if (!pages || !slot->dirty_bmap || offset >= rb->used_length) {
        return;
    }
    for (i = 0; i < count; i++) {
        uint64_t page = numbers[i] - (offset >> TARGET_PAGE_BITS);

        if (page >= pages || !test_bit(page, slot->dirty_bmap)) {
            continue;
        }
        if (is_hot(numbers[i]) && *hot_left) {
            --*hot_left;
            clear_bit(page, slot->dirty_bmap);
        } else {
            from = MIN(from, page);
            to = page + 1;
        }
    }
    if (from < to) {
        clear_log(slot, from, to);
    }
}

void falcon_kvm_protect(RAMBlock *rb, const uint64_t *numbers, size_t count,
                        size_t hot_max)
{
    int space, i;

    /* Without this, reading the log has protected them all. */
    if (!kvm_state->manual_dirty_log_protect) {
        return;
    }
    if (!histories) {
        histories = g_new0(History,
                           BITS_TO_LONGS(rb->used_length >> TARGET_PAGE_BITS));
    }
    epoch++;
    for (space = 0; space < kvm_state->nr_as; space++) {
        KVMMemoryListener *listener = kvm_state->as[space].ml;

        for (i = 0; listener && i < listener->nr_slots_allocated; i++) {
            protect_slot(&listener->slots[i], rb, numbers, count, &hot_max);
        }
    }
}
