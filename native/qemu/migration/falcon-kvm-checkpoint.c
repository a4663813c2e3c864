/*
 * KVM's part of a checkpoint: the registers of the vCPUs
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * A vCPU rests when it has been blocked in KVM since its registers were last
 * read.  QEMU's copy of them is then still right, but for the TSC, so the vCPU
 * is left where it is.  Nothing keeps it from running, though: KVM's statistics
 * are compared again after the save, which is repeated if they have changed.
 *
 * KVM counts a wake-up only for a vCPU that is blocked, and an INIT changes one
 * without letting it run.  So a vCPU begins to rest only if it has blocked
 * again before any other could send it something.
 */

#include "qemu/osdep.h"
#include <linux/kvm.h>
#include "cpu.h"
#include "hw/i386/apic_internal.h"
#include "net/falcon-compat.h"
#include "qemu/cutils.h"
#include "qemu/error-report.h"
#include "qemu/host-utils.h"
#include "qemu/main-loop.h"
#include "system/kvm.h"
#include "falcon.h"
#include "falcon-checkpoint.h"
#include "falcon-hooks.h"

#define REST_POLL_US 10
/* As Linux sets it: the vectors below 32 are those of exceptions. */
#define TPR_MASKS_NOTHING 0x10

typedef struct Vcpu {
    bool resting;
    /* It is halted, and has not run between its last two saves. */
    bool idle;
    /* When it began to rest, or else at its last save. */
    FalconActivity seen;
} Vcpu;

static Vcpu vcpus[FALCON_VCPUS_MAX];
static int64_t saved_at;

static bool still_rests(CPUState *cpu)
{
    Vcpu *vcpu = &vcpus[cpu->cpu_index];

    if (vcpu->resting) {
        FalconActivity now = falcon_kvm_activity(cpu);

        vcpu->resting = !memcmp(&now, &vcpu->seen, sizeof(now));
    }
    return vcpu->resting;
}

void falcon_kvm_exempt_resting(bool wanted)
{
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        vcpus[cpu->cpu_index].resting &= wanted;
        falcon_vcpu_exempt(cpu, still_rests(cpu));
    }
}

bool falcon_kvm_disturbed(void)
{
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        /* KVM counts no wake-up of a thread that is about to run already. */
        if (falcon_vcpu_is_exempt(cpu) &&
            !(falcon_kvm_thread_sleeps(cpu) && still_rests(cpu))) {
            vcpus[cpu->cpu_index].resting = false;
            return true;
        }
    }
    return false;
}

static bool takes_any_interrupt(const X86CPU *cpu)
{
    const APICCommonState *apic = APIC_COMMON(cpu->apic_state);

    return (cpu->env.eflags & IF_MASK) &&
           !(cpu->env.hflags & (HF_SMM_MASK | HF_GUEST_MASK)) &&
           !(cpu->env.efer & MSR_EFER_SVME) && apic &&
           apic->tpr <= TPR_MASKS_NOTHING &&
           buffer_is_zero(apic->isr, sizeof(apic->isr));
}

/*
 * An event that stays pending need not show in any statistic.  So a vCPU rests
 * only if it masks none, or if its APIC is still disabled and accepts none.
 */
static bool may_rest(const X86CPU *cpu)
{
    switch (cpu->env.mp_state) {
    case KVM_MP_STATE_UNINITIALIZED:
    case KVM_MP_STATE_INIT_RECEIVED:
        return true;
    case KVM_MP_STATE_HALTED:
        return takes_any_interrupt(cpu) && !falcon_kvm_may_post_ipis();
    default:
        return false;
    }
}

static void fetch_registers(CPUState *cpu, run_on_cpu_data data)
{
    Vcpu *vcpu = &vcpus[cpu->cpu_index];
    FalconActivity now = falcon_kvm_activity(cpu);

    /* A copy from an earlier stop lacks the time and the interrupts since. */
    if (cpu->vcpu_dirty) {
        if (falcon_kvm_put_registers(cpu, KVM_PUT_RUNTIME_STATE) < 0) {
            error_report("falcon: KVM refuses the registers of a vCPU");
            exit(EXIT_FAILURE);
        }
        cpu->vcpu_dirty = false;
    }
    /* This writes only the vCPU's own state, so all do it at once. */
    bql_unlock();
    kvm_cpu_synchronize_state(cpu);
    bql_lock();
    /* The kick has shown in the statistics, if there are any. */
    vcpu->idle = now.signal_exits && now.exits == vcpu->seen.exits &&
                 may_rest(X86_CPU(cpu));
    vcpu->seen = now;
}

/*
 * The host's clock drifts against the TSC.  So one that was read is preferred
 * if it is within a second, which is when a load makes the two equal anyway.
 */
static void advance_resting_tscs(const CPUX86State *fetched)
{
    int64_t now = get_clock();
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        CPUX86State *env = &X86_CPU(cpu)->env;

        if (!falcon_vcpu_is_exempt(cpu)) {
            continue;
        }
        env->tsc += muldiv64(now - saved_at, env->tsc_khz, SCALE_MS);
        if (fetched && llabs((int64_t)(fetched->tsc - env->tsc)) <
                       env->tsc_khz * 1000) {
            env->tsc = fetched->tsc;
        }
    }
    saved_at = now;
}

/* Not before all have left the guest: one could still interrupt another. */
static void fetch_held(void)
{
    const CPUX86State *fetched = NULL;
    CPUState *cpu;

    kvm_flush_coalesced_mmio_buffer();
    CPU_FOREACH(cpu) {
        if (!falcon_vcpu_is_exempt(cpu)) {
            async_run_on_cpu(cpu, fetch_registers, RUN_ON_CPU_NULL);
            fetched = &X86_CPU(cpu)->env;
        }
    }
    falcon_vcpus_wait();
    advance_resting_tscs(fetched);
}

/* Holds and reads the resting vCPUs too, and compares them with their copies. */
static void fetch_and_audit(void)
{
    FalconVcpuCopy *copies[FALCON_VCPUS_MAX] = {};
    bool woken = falcon_kvm_disturbed();
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        if (falcon_vcpu_is_exempt(cpu)) {
            copies[cpu->cpu_index] = falcon_vcpu_copy(cpu);
            vcpus[cpu->cpu_index].resting = false;
            falcon_vcpu_exempt(cpu, false);
        }
    }
    falcon_vcpus_hold(FALCON_HOLD_CHECKPOINT);
    falcon_vcpus_wait();
    CPU_FOREACH(cpu) {
        FalconActivity seen = vcpus[cpu->cpu_index].seen;
        FalconActivity now = falcon_kvm_activity(cpu);

        woken |= copies[cpu->cpu_index] &&
                 (now.exits != seen.exits || now.wakeups != seen.wakeups);
    }
    fetch_held();
    CPU_FOREACH(cpu) {
        g_autofree FalconVcpuCopy *copy = copies[cpu->cpu_index];

        if (copy && !woken) {
            falcon_vcpu_audit(cpu, copy);
        }
    }
}

void falcon_kvm_before_save(void)
{
    if (falcon_audit_is_on()) {
        fetch_and_audit();
    } else {
        fetch_held();
    }
}

/*
 * KVM still has the registers, so they are not written back.  But reading them
 * copies a pending SMI or INIT to QEMU, and only writing removes that copy.
 */
void falcon_kvm_after_save(void)
{
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        if (!falcon_vcpu_is_exempt(cpu) &&
            !(cpu->interrupt_request &
              (CPU_INTERRUPT_SMI | CPU_INTERRUPT_INIT))) {
            cpu->vcpu_dirty = false;
        }
    }
}

/* Sending an INIT takes an exit. */
static bool exempt_vcpu_has_run(void)
{
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        if (falcon_vcpu_is_exempt(cpu) &&
            falcon_kvm_activity(cpu).exits != vcpus[cpu->cpu_index].seen.exits) {
            return true;
        }
    }
    return false;
}

/* Returns how many of @count are left, at the start of @waking. */
static size_t note_blocked(CPUState **waking, size_t count)
{
    size_t i = 0;

    while (i < count) {
        Vcpu *vcpu = &vcpus[waking[i]->cpu_index];
        FalconActivity now = falcon_kvm_activity(waking[i]);

        /* In this order, no wake-up falls between the two. */
        vcpu->resting = now.blocking && now.exits == vcpu->seen.exits &&
                        falcon_kvm_thread_sleeps(waking[i]);
        if (vcpu->resting) {
            vcpu->seen = now;
        }
        if (vcpu->resting || now.exits != vcpu->seen.exits) {
            CPUState *done = waking[i];

            waking[i] = waking[--count];
            waking[count] = done;
        } else {
            i++;
        }
    }
    return count;
}

void falcon_kvm_let_rest(int64_t limit_ns)
{
    int64_t until = get_clock() + limit_ns;
    CPUState *waking[FALCON_VCPUS_MAX];
    size_t count = 0, left;
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        if (!falcon_vcpu_is_exempt(cpu) && vcpus[cpu->cpu_index].idle &&
            !cpu->vcpu_dirty) {
            falcon_vcpu_exempt(cpu, true);
            if (!falcon_vcpu_held(cpu)) {
                waking[count++] = cpu;
            }
        }
    }
    for (left = count; left && get_clock() < until;
         left = note_blocked(waking, left)) {
        bql_unlock();
        g_usleep(REST_POLL_US);
        bql_lock();
    }
    if (count && exempt_vcpu_has_run()) {
        while (count) {
            vcpus[waking[--count]->cpu_index].resting = false;
        }
    }
}
