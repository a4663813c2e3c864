/*
 * Reading KVM's dirty rings, and noticing when they fail
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * KVM looks for room in a ring only before it enters the guest.  An emulated
 * string instruction adds up to 1024 entries at once, more than KVM reserves,
 * and the newest then overwrite the oldest.
 *
 * Since Linux 6.17 a pending signal ends a reset.  Up to 64 pages then stay
 * writable, although the result counts their entries.
 *
 * Everything here runs under the big QEMU lock.
 */

#include "qemu/osdep.h"
#include <linux/kvm.h>
#include <sys/resource.h>
#include "cpu.h"
#include "qemu/error-report.h"
#include "system/kvm.h"
#include "falcon-checkpoint.h"
#include "falcon-hooks.h"
#include "falcon-kvm-hooks.h"

#define RESET_ATTEMPTS 1000
/* A ring that stays uncollected is at most so full, and so far from overflow. */
#define PEEK_DIVISOR 4

/* KVM's position in the ring is ahead of QEMU's by the entries that were lost. */
static bool has_gap[FALCON_VCPUS_MAX];

/* @index counts from the next entry to collect. */
static uint32_t *flags_of(CPUState *cpu, uint32_t index)
{
    index = (cpu->kvm_fetch_index + index) % kvm_dirty_ring_size();
    return &cpu->kvm_dirty_gfns[index].flags;
}

static bool is_filled(CPUState *cpu, uint32_t index)
{
    return qatomic_load_acquire(flags_of(cpu, index)) == KVM_DIRTY_GFN_F_DIRTY;
}

/* A new entry shows where the gap ends.  The stale ones in it count again. */
static void close_gap(CPUState *cpu)
{
    uint32_t end = kvm_dirty_ring_size();

    while (end && !is_filled(cpu, end - 1)) {
        end--;
    }
    has_gap[cpu->cpu_index] = !end;
    while (end) {
        qatomic_set(flags_of(cpu, --end), KVM_DIRTY_GFN_F_DIRTY);
    }
}

static bool check_ring(CPUState *cpu)
{
    uint32_t size = kvm_dirty_ring_size();

    /* It must not overflow between this check and its reset. */
    if (is_filled(cpu, size - size / 4)) {
        falcon_kvm_exclude_vcpus();
    }
    if (has_gap[cpu->cpu_index]) {
        close_gap(cpu);
    }
    if (!is_filled(cpu, size - 1)) {
        return true;
    }
    has_gap[cpu->cpu_index] = true;
    warn_report_once("falcon: a dirty ring has overflowed, so all memory "
                     "counts as written");
    return false;
}

bool falcon_rings_check(void)
{
    bool complete = true;
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        if (cpu->created) {
            complete &= check_ring(cpu);
        }
    }
    return complete;
}

bool falcon_rings_peek(void)
{
    uint32_t most = kvm_dirty_ring_size() / PEEK_DIVISOR;
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        uint32_t entries = 0;

        if (!cpu->created) {
            continue;
        }
        while (entries < most && is_filled(cpu, entries)) {
            entries++;
        }
        if (entries == most || has_gap[cpu->cpu_index]) {
            return false;
        }
        kvm_dirty_ring_peek(cpu, entries);
    }
    return true;
}

static long count_sleeps(void)
{
    struct rusage usage = {};

    getrusage(RUSAGE_THREAD, &usage);
    return usage.ru_nvcsw;
}

static sigset_t continued;

/* Every thread inherits this.  The signal still continues the process. */
static void __attribute__((constructor)) keep_sigcont_pending(void)
{
    sigemptyset(&continued);
    sigaddset(&continued, SIGCONT);
    pthread_sigmask(SIG_BLOCK, &continued, NULL);
}

static bool was_continued(void)
{
    return sigtimedwait(&continued, NULL, &(struct timespec) {}) == SIGCONT;
}

/*
 * SIGSTOP, a debugger and the freezer cannot be blocked, but show as a sleep.
 * A stop that ends before this thread sleeps shows as SIGCONT.
 */
bool falcon_rings_reset(uint64_t entries)
{
    sigset_t all, before;
    uint64_t done = 0;
    int attempts;
    long sleeps;
    bool whole;

    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, &before);
    sleeps = count_sleeps();
    for (attempts = 0; done < entries && attempts < RESET_ATTEMPTS; attempts++) {
        int ret = kvm_vm_ioctl(kvm_state, KVM_RESET_DIRTY_RINGS);

        done += MAX(ret, 0);
    }
    whole = !was_continued() && attempts == 1 && count_sleeps() == sleeps;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    assert(done == entries);
    if (!whole) {
        warn_report_once("falcon: a reset of the dirty rings was interrupted, "
                         "so all pages are protected again");
    }
    return whole;
}
