/*
 * The clocks of a guest that stands still for a moment
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * A guest is made to stand still each time that another becomes a copy of it,
 * many times a second perhaps.  Its clocks must not lose what that takes, nor
 * what it takes to stop and to go on.
 *
 * The machine's clock is the host's and an offset, and the offset does not
 * change while the guest runs.  So a guest goes on as if it had never been
 * stopped when it gets the offset back that it had.  The clocks of a guest that
 * was loaded belong to a moment that the caller names.
 *
 * Ticks are those of the host's cycle counter.  How many of them a nanosecond
 * has, the guest's own past tells: both have counted the same time.
 *
 * KVM has two clocks of its own, kvmclock and the TSC.  Both run on through a
 * pause, so it is enough to keep QEMU from setting kvmclock back.  After a load
 * both are set, since a guest may use either.
 */

#include "qemu/osdep.h"
#include "net/falcon.h"
#include "net/falcon-compat.h"
#include "qapi/error.h"
#include "qapi/qapi-commands-falcon.h"
#include "system/cpu-timers.h"
#include "system/kvm.h"
#include "system/runstate.h"
#include "falcon.h"
#include "falcon-checkpoint.h"
#include "falcon-hooks.h"

#define DAY_NS (24 * 3600 * (int64_t)NANOSECONDS_PER_SECOND)

typedef enum { KEEP, GO_ON, GO_ON_SINCE } ClockStart;

static struct {
    bool watched;
    /* The offsets of the guest that ran last; it is still the same one. */
    bool known;
    int64_t clock_offset;
    int64_t ticks_offset;
    /* What the next start does. */
    ClockStart next;
    int64_t since;
    /* What the start that is under way does to KVM's clocks. */
    ClockStart kvm;
    /* A load has written the TSC during this pause, even if it then failed. */
    bool loaded;
    /* As they are while the guest stands. */
    int64_t clock;
    double ticks_per_ns;
} state;

static void set_offsets(int64_t clock_offset, int64_t ticks_offset)
{
    seqlock_write_lock(&timers_state.vm_clock_seqlock,
                       &timers_state.vm_clock_lock);
    timers_state.cpu_clock_offset = clock_offset;
    timers_state.cpu_ticks_offset = ticks_offset;
    seqlock_write_unlock(&timers_state.vm_clock_seqlock,
                         &timers_state.vm_clock_lock);
}

static void start_kvm_clocks(void)
{
    state.kvm = state.next;
    if (state.next == GO_ON && state.loaded) {
        state.kvm = GO_ON_SINCE;
        if (state.known) {
            /* The moment of the stop. */
            state.since = state.clock - state.clock_offset;
        }
    }
    if (state.kvm == GO_ON_SINCE) {
        falcon_kvm_advance_tsc(state.since);
    }
}

bool falcon_clock_start_kvmclock(uint64_t clock, int *ret)
{
    *ret = state.kvm == GO_ON_SINCE
        ? falcon_kvm_advance_clock(clock, state.since) : 0;
    return state.kvm != KEEP;
}

/* The clocks run again, and no vCPU does yet. */
static void before_the_guest_runs(void)
{
    int64_t offset = timers_state.cpu_clock_offset;

    if (state.next == GO_ON && state.known) {
        set_offsets(state.clock_offset, state.ticks_offset);
    } else if (state.next != KEEP) {
        int64_t missed = state.clock - state.since - offset;

        set_offsets(offset + missed, timers_state.cpu_ticks_offset +
                    (int64_t)(missed * state.ticks_per_ns));
    }
    if (kvm_enabled()) {
        start_kvm_clocks();
    }
    state.next = KEEP;
    state.loaded = false;
    state.known = true;
    state.clock_offset = timers_state.cpu_clock_offset;
    state.ticks_offset = timers_state.cpu_ticks_offset;
}

static void vm_state(void *opaque, bool running, RunState run_state)
{
    if (running) {
        before_the_guest_runs();
    }
}

void falcon_clock_watch(void)
{
    if (state.watched) {
        return;
    }
    state.watched = true;
    /* Before devices look at the time. */
    qemu_add_vm_change_state_handler_prio(vm_state, NULL, INT_MIN);
    if (runstate_is_running()) {
        before_the_guest_runs();
    }
}

/*
 * QEMU does not let ticks go back, and remembers how far they were.  That is no
 * part of a machine's state: a guest would get the ticks of the one that was
 * here before, if that one had more.
 */
void falcon_clock_loading(void)
{
    falcon_clock_watch();
    state.loaded = true;
    seqlock_write_lock(&timers_state.vm_clock_seqlock,
                       &timers_state.vm_clock_lock);
    timers_state.cpu_ticks_prev = 0;
    seqlock_write_unlock(&timers_state.vm_clock_seqlock,
                         &timers_state.vm_clock_lock);
}

/* What stands still now is another guest, whose clocks stop at this moment. */
void falcon_clock_loaded(void)
{
    state.known = false;
    state.since = get_clock();
}

bool falcon_is_dormant(void)
{
    return state.loaded;
}

/* The offsets are saved, and are the clocks' values only while those stand. */
void falcon_clock_before_save(void)
{
    state.clock_offset = timers_state.cpu_clock_offset;
    state.ticks_offset = timers_state.cpu_ticks_offset;
    cpu_disable_ticks();
}

void falcon_clock_after_save(void)
{
    cpu_enable_ticks();
    set_offsets(state.clock_offset, state.ticks_offset);
}

void qmp_falcon_advance_clock(bool has_since, int64_t since, Error **errp)
{
    int64_t now = get_clock();

    if (!runstate_check(RUN_STATE_IO_ERROR) && !falcon_check_paused(errp)) {
        return;
    }
    if (has_since && (since > now || since < now - DAY_NS)) {
        error_setg(errp, "%" PRId64 " ns is not within the last day, which ends "
                   "at %" PRId64, since, now);
        return;
    }
    if (!has_since && !state.known && !state.since) {
        error_setg(errp, FALCON_WRONG_STATE "the guest has never run");
        return;
    }
    falcon_clock_watch();
    state.clock = timers_state.cpu_clock_offset;
    state.ticks_per_ns = state.clock > 0
        ? (double)timers_state.cpu_ticks_offset / state.clock : 0;
    state.next = has_since || !state.known ? GO_ON_SINCE : GO_ON;
    if (has_since) {
        state.since = since;
    }
}
