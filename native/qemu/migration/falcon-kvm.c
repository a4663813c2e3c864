/*
 * State that KVM keeps outside QEMU: the guest's clocks and its page mappings
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Everything here runs under the big QEMU lock, while no vCPU runs.
 */

#include "qemu/osdep.h"
#include <linux/kvm.h>
#include "cpu.h"
#include "net/falcon-compat.h"
#include "qapi/error.h"
#include "qemu/error-report.h"
#include "qemu/host-utils.h"
#include "qemu/main-loop.h"
#include "qemu/timer.h"
#include "system/kvm.h"
#include "falcon.h"

/*
 * A thread that is preempted between reading the host's clock and setting the
 * guest's leaves the latter behind, so a slow attempt is repeated.
 */
#define SET_CLOCK_SLOW_NS SCALE_MS
#define SET_CLOCK_ATTEMPTS 3

/* The I/O APIC's page, where no machine has a memory slot. */
#define SCRATCH_SLOT_ADDRESS 0xfec00000

/* @request is KVM_GET_MSRS or KVM_SET_MSRS. */
static uint64_t access_msr(CPUState *cpu, unsigned int request,
                           uint32_t index, uint64_t value)
{
    struct {
        struct kvm_msrs header;
        struct kvm_msr_entry entry;
    } msrs = {
        .header.nmsrs = 1,
        .entry = { .index = index, .data = value },
    };

    if (kvm_vcpu_ioctl(cpu, request, &msrs) != 1) {
        error_report("falcon: KVM refuses access to MSR 0x%x", index);
        exit(EXIT_FAILURE);
    }
    return msrs.entry.data;
}

/* Set the TSC to @ns after the value with which @cpu was stopped or loaded. */
static void set_tsc(CPUState *cpu, int64_t ns)
{
    CPUX86State *env = &X86_CPU(cpu)->env;

    access_msr(cpu, KVM_SET_MSRS, MSR_IA32_TSC,
               env->tsc + muldiv64(ns, env->tsc_khz, SCALE_MS));
}

/*
 * KVM takes a TSC write within a second of the previous one as a request to
 * synchronize vCPUs, and keeps the old offset.  The first vCPU therefore makes
 * a detour; the others then get exactly its offset.
 */
static void advance_tsc(CPUState *cpu, run_on_cpu_data data)
{
    int64_t since = *(int64_t *)data.host_ptr;
    int attempts = SET_CLOCK_ATTEMPTS;
    uint64_t deadline;
    int64_t now;

    do {
        if (cpu == first_cpu) {
            set_tsc(cpu, get_clock() - since + 3600 * NANOSECONDS_PER_SECOND);
        }
        now = get_clock();
        set_tsc(cpu, now - since);
    } while (get_clock() - now > SET_CLOCK_SLOW_NS && --attempts);

    /* KVM has converted the APIC timer's deadline with the old TSC. */
    deadline = access_msr(cpu, KVM_GET_MSRS, MSR_IA32_TSCDEADLINE, 0);
    if (deadline) {
        access_msr(cpu, KVM_SET_MSRS, MSR_IA32_TSCDEADLINE, deadline);
    }
}

void falcon_kvm_advance_tsc(int64_t since)
{
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        run_on_cpu(cpu, advance_tsc, RUN_ON_CPU_HOST_PTR(&since));
    }
}

int falcon_kvm_advance_clock(uint64_t clock, int64_t since)
{
    struct kvm_clock_data data = {};
    int attempts = SET_CLOCK_ATTEMPTS;
    int64_t now;
    int ret;

    do {
        now = get_clock();
        data.clock = clock + (now - since);
        ret = kvm_vm_ioctl(kvm_state, KVM_SET_CLOCK, &data);
    } while (get_clock() - now > SET_CLOCK_SLOW_NS && --attempts);
    return ret;
}

static bool parameter_is_on(const char *path)
{
    g_autofree char *value = NULL;

    return g_file_get_contents(path, &value, NULL, NULL) &&
           (value[0] == 'Y' || value[0] == '1');
}

bool falcon_kvm_may_post_ipis(void)
{
    static int posts = -1;

    if (posts < 0) {
        posts = access("/sys/module/kvm/parameters", R_OK) < 0 ||
                parameter_is_on("/sys/module/kvm_intel/parameters/enable_ipiv") ||
                parameter_is_on("/sys/module/kvm_amd/parameters/avic");
    }
    return posts;
}

/*
 * KVM shadows the guest's page tables on a host without nested paging, and the
 * nested page tables of a guest that is a hypervisor.  No ioctl reports the
 * former, so a host counts as shadowing unless its module says otherwise.
 */
static bool may_have_shadow_pages(void)
{
    static bool nested_paging;
    CPUX86State *env = &X86_CPU(first_cpu)->env;

    nested_paging = nested_paging ||
                    parameter_is_on("/sys/module/kvm_intel/parameters/ept") ||
                    parameter_is_on("/sys/module/kvm_amd/parameters/npt");
    return !nested_paging || cpu_has_vmx(env) || cpu_has_svm(env);
}

/*
 * KVM does not see falcond replace a guest page table, so its shadow goes
 * stale.  Deleting any memory slot drops all shadows.  A scratch slot serves
 * for that: removing a slot of the main RAM can lose its dirty log.
 *
 * Nested page tables do not depend on the contents of memory.  The TLBs do, and
 * KVM flushes them because the reset before a load changes CR0.
 */
bool falcon_kvm_drop_shadow_pages(Error **errp)
{
    struct kvm_userspace_memory_region scratch = {
        .guest_phys_addr = SCRATCH_SLOT_ADDRESS,
        .memory_size = qemu_real_host_page_size(),
        .userspace_addr = (uintptr_t)falcon_main_ram(&error_abort)->host,
    };
    int ret;

    if (!may_have_shadow_pages()) {
        return true;
    }
    /* QEMU allocates slots from 0 upwards. */
    scratch.slot = kvm_check_extension(kvm_state, KVM_CAP_NR_MEMSLOTS) - 1;
    ret = kvm_vm_ioctl(kvm_state, KVM_SET_USER_MEMORY_REGION, &scratch);
    if (ret == 0) {
        scratch.memory_size = 0;
        ret = kvm_vm_ioctl(kvm_state, KVM_SET_USER_MEMORY_REGION, &scratch);
    }
    if (ret < 0) {
        error_setg_errno(errp, -ret, "cannot drop KVM's shadow page tables");
        return false;
    }
    return true;
}

/*
 * KVM maps a page writable at its first read if QEMU's own mapping is, and logs
 * it as dirty then.  A backup that takes over would so report all that it
 * reads.  With soft-dirty tracking on, Linux maps a shared page read-only until
 * it is written.
 */
static void map_pages_read_only_first(void *opaque)
{
    int fd = GPOINTER_TO_INT(opaque);

    if (fd < 0 || write(fd, "4", 1) != 1) {
        warn_report("falcon: no soft-dirty tracking, so checkpoints after a "
                    "failover are larger");
    }
    if (fd >= 0) {
        close(fd);
    }
}

/* QEMU still has its privileges.  Its first reset may yet write to the RAM. */
static void machine_created(Notifier *notifier, void *data)
{
    if (kvm_enabled()) {
        int fd = open("/proc/self/clear_refs", O_WRONLY | O_CLOEXEC);

        aio_bh_schedule_oneshot(qemu_get_aio_context(),
                                map_pages_read_only_first, GINT_TO_POINTER(fd));
    }
}

static void watch_machine_creation(void)
{
    static Notifier created = { .notify = machine_created };

    qemu_add_machine_init_done_notifier(&created);
}

type_init(watch_machine_creation)

/*
 * QEMU neither saves nor resets the interrupt shadow of STI and MOV SS, so a
 * vCPU that was stopped in one keeps it across a load.  Only an instruction
 * ends it: if the loaded vCPU is halted, no interrupt would ever wake it.
 */
bool falcon_kvm_clear_interrupt_shadows(Error **errp)
{
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        struct kvm_vcpu_events events = {};
        int ret = kvm_vcpu_ioctl(cpu, KVM_GET_VCPU_EVENTS, &events);

        if (ret == 0 && events.interrupt.shadow) {
            events.interrupt.shadow = 0;
            events.flags |= KVM_VCPUEVENT_VALID_SHADOW;
            ret = kvm_vcpu_ioctl(cpu, KVM_SET_VCPU_EVENTS, &events);
        }
        if (ret < 0) {
            error_setg_errno(errp, -ret, "cannot clear an interrupt shadow");
            return false;
        }
    }
    return true;
}
