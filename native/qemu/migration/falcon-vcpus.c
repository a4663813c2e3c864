/*
 * Holding the vCPUs of a running guest
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * A hold is independent of the run state and of pause_all_vcpus(), so stop,
 * cont and reset neither end it nor are undone by its end.  A held vCPU still
 * does the work of run_on_cpu().  One that already sleeps is not woken: it
 * cannot go on without the big QEMU lock, which protects everything here.
 */

#include "qemu/osdep.h"
#include "hw/core/cpu.h"
#include "net/falcon.h"
#include "net/falcon-compat.h"
#include "qapi/qapi-commands-falcon.h"
#include "qemu/main-loop.h"
#include "system/cpus.h"
#include "system/kvm.h"
#include "falcon-checkpoint.h"
#include "falcon-hooks.h"

#define THROTTLE_RUN_NS (10 * (int64_t)SCALE_MS)

static unsigned int holds;
static bool asleep[FALCON_VCPUS_MAX];
static bool exempt[FALCON_VCPUS_MAX];
static bool watched;
static QemuCond *waiter;
static QEMUTimer *throttle_timer;
static int throttle_percent;

static bool all_asleep(void)
{
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        if (!exempt[cpu->cpu_index] &&
            !(asleep[cpu->cpu_index] && cpu_thread_is_idle(cpu))) {
            return false;
        }
    }
    return true;
}

bool falcon_vcpus_held(void)
{
    return qatomic_read(&holds) != 0;
}

bool falcon_vcpu_held(CPUState *cpu)
{
    unsigned int reasons = qatomic_read(&holds);

    return reasons &&
           (reasons != FALCON_HOLD_CHECKPOINT || !exempt[cpu->cpu_index]);
}

void falcon_vcpu_sleeps(CPUState *cpu)
{
    assert(cpu->cpu_index < FALCON_VCPUS_MAX);
    asleep[cpu->cpu_index] = true;
    if (waiter && all_asleep()) {
        qemu_cond_signal(waiter);
    } else if ((watched || falcon_has_batch()) && all_asleep()) {
        qemu_notify_event();
    }
}

void falcon_vcpu_wakes(CPUState *cpu)
{
    asleep[cpu->cpu_index] = false;
}

static void wake_if_free(CPUState *cpu)
{
    if (!cpu_thread_is_idle(cpu)) {
        qemu_cond_broadcast(cpu->halt_cond);
    }
}

void falcon_vcpu_exempt(CPUState *cpu, bool enable)
{
    exempt[cpu->cpu_index] = enable;
    wake_if_free(cpu);
}

bool falcon_vcpu_is_exempt(CPUState *cpu)
{
    return exempt[cpu->cpu_index];
}

void falcon_vcpus_hold(FalconHold reason)
{
    CPUState *cpu;

    qatomic_set(&holds, holds | reason);
    if (all_asleep()) {
        return;
    }
    CPU_FOREACH(cpu) {
        if (!exempt[cpu->cpu_index]) {
            qemu_cpu_kick(cpu);
        }
    }
}

void falcon_vcpus_release(FalconHold reason)
{
    CPUState *cpu;

    qatomic_set(&holds, holds & ~reason);
    CPU_FOREACH(cpu) {
        if (reason == FALCON_HOLD_CHECKPOINT) {
            exempt[cpu->cpu_index] = false;
        }
        wake_if_free(cpu);
    }
}

void falcon_vcpus_wait(void)
{
    QemuCond done;

    assert(holds && !waiter);
    qemu_cond_init(&done);
    waiter = &done;
    while (!all_asleep()) {
        qemu_cond_wait_bql(&done);
    }
    waiter = NULL;
    qemu_cond_destroy(&done);
}

bool falcon_vcpus_idle(void)
{
    return all_asleep() || (kvm_enabled() && falcon_kvm_halted());
}

void falcon_vcpus_watch(bool enable)
{
    watched = enable;
}

/* QEMU's own throttle sleeps in a work item, which a pause would wait for. */
static void throttle_tick(void *opaque)
{
    int64_t ns = THROTTLE_RUN_NS;

    if (holds & FALCON_HOLD_THROTTLE) {
        falcon_vcpus_release(FALCON_HOLD_THROTTLE);
    } else {
        falcon_vcpus_hold(FALCON_HOLD_THROTTLE);
        ns = ns * throttle_percent / (100 - throttle_percent);
    }
    timer_mod(throttle_timer, get_clock() + ns);
}

void qmp_falcon_throttle(uint8_t percent, Error **errp)
{
    if (percent > 99) {
        error_setg(errp, "percent must be at most 99");
        return;
    }
    throttle_percent = percent;
    if (!percent) {
        g_clear_pointer(&throttle_timer, timer_free);
        falcon_vcpus_release(FALCON_HOLD_THROTTLE);
    } else if (!throttle_timer) {
        throttle_timer = timer_new_ns(QEMU_CLOCK_REALTIME, throttle_tick, NULL);
        throttle_tick(NULL);
    }
}
