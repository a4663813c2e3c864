/*
 * The audit of a resting vCPU: QEMU's copy of its state against KVM's
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Timers keep running while the vCPU is read.  So its clocks are not compared,
 * nor is what a timer's expiry changes.
 */

#include "qemu/osdep.h"
#include <linux/kvm.h>
#include "cpu.h"
#include "hw/i386/apic_internal.h"
#include "system/kvm.h"
#include "falcon-checkpoint.h"

#define PIT_IOAPIC_PIN 2

struct FalconVcpuCopy {
    CPUX86State env;
    APICCommonState apic;
};

FalconVcpuCopy *falcon_vcpu_copy(CPUState *cpu)
{
    FalconVcpuCopy *copy = g_new(FalconVcpuCopy, 1);

    memcpy(&copy->env, &X86_CPU(cpu)->env, sizeof(copy->env));
    memcpy(&copy->apic, X86_CPU(cpu)->apic_state, sizeof(copy->apic));
    return copy;
}

static bool same_registers(CPUX86State *copy, const CPUX86State *now)
{
    copy->tsc = now->tsc;
    copy->msr_hv_runtime = now->msr_hv_runtime;
    if (!now->tsc_deadline) {
        copy->tsc_deadline = 0;
    }
    if (copy->mp_state == KVM_MP_STATE_HALTED &&
        now->mp_state == KVM_MP_STATE_RUNNABLE) {
        copy->mp_state = now->mp_state;
    }
    return !memcmp(copy, now, sizeof(*copy));
}

static void allow_interrupt(APICCommonState *copy, const APICCommonState *now,
                            uint8_t vector)
{
    copy->irr[vector / 32] |= now->irr[vector / 32] & BIT(vector % 32);
}

static bool same_apic(APICCommonState *copy, const APICCommonState *now)
{
    struct kvm_irqchip chip = { .chip_id = KVM_IRQCHIP_IOAPIC };

    copy->initial_count_load_time = now->initial_count_load_time;
    copy->next_time = now->next_time;
    copy->timer_expiry = now->timer_expiry;
    allow_interrupt(copy, now, copy->lvt[APIC_LVT_TIMER]);
    if (kvm_vm_ioctl(kvm_state, KVM_GET_IRQCHIP, &chip) == 0) {
        allow_interrupt(copy, now,
                        chip.chip.ioapic.redirtbl[PIT_IOAPIC_PIN].fields.vector);
    }
    memcpy(&copy->parent_obj, &now->parent_obj, sizeof(copy->parent_obj));
    return !memcmp(copy, now, sizeof(*copy));
}

void falcon_vcpu_audit(CPUState *cpu, FalconVcpuCopy *copy)
{
    falcon_audit_count_resting();
    if (!same_registers(&copy->env, &X86_CPU(cpu)->env)) {
        falcon_audit_report("vCPU %d: registers", cpu->cpu_index);
    }
    if (!same_apic(&copy->apic, APIC_COMMON(X86_CPU(cpu)->apic_state))) {
        falcon_audit_report("vCPU %d: APIC", cpu->cpu_index);
    }
}
