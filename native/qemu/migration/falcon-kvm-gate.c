/*
 * Keeping the vCPUs out of KVM while its memory slots change
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Waiting for a hold drops the big QEMU lock, which a change of the memory map
 * must keep.  So a vCPU is only kicked out of its ioctl, and waits for that lock
 * before its next one.
 */

#include "qemu/osdep.h"
#include "hw/core/cpu.h"
#include "net/falcon-compat.h"
#include "qemu/main-loop.h"
#include "falcon-checkpoint.h"
#include "falcon-kvm-hooks.h"

#define LEAVE_POLL_US 10

/* Written under the lock. */
static bool closed;

/* Each has a cache line. */
static struct {
    bool inside;
} QEMU_ALIGNED(64) vcpus[FALCON_VCPUS_MAX];

/* Other threads use a vCPU only under the lock. */
static bool is_gated(CPUState *cpu)
{
    return cpu == current_cpu && !bql_locked();
}

void falcon_kvm_enter(CPUState *cpu)
{
    if (!is_gated(cpu)) {
        return;
    }
    assert(cpu->cpu_index < FALCON_VCPUS_MAX);
    qatomic_set(&vcpus[cpu->cpu_index].inside, true);
    /* Pairs with the barrier in falcon_kvm_exclude_vcpus(). */
    smp_mb();
    if (qatomic_load_acquire(&closed)) {
        falcon_kvm_leave(cpu);
        bql_lock();
        qatomic_store_release(&closed, false);
        qatomic_set(&vcpus[cpu->cpu_index].inside, true);
        bql_unlock();
    }
}

void falcon_kvm_leave(CPUState *cpu)
{
    if (is_gated(cpu)) {
        qatomic_store_release(&vcpus[cpu->cpu_index].inside, false);
    }
}

static bool kick_those_inside(void)
{
    bool any = false;
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        if (qatomic_load_acquire(&vcpus[cpu->cpu_index].inside)) {
            qemu_cpu_kick(cpu);
            any = true;
        }
    }
    return any;
}

void falcon_kvm_exclude_vcpus(void)
{
    assert(bql_locked());
    qatomic_set(&closed, true);
    smp_mb();
    while (kick_those_inside()) {
        g_usleep(LEAVE_POLL_US);
    }
}
