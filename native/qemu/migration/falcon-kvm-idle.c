/*
 * Whether a guest is idle under KVM
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * A vCPU halts inside the kernel, unseen by QEMU.  Its statistic "blocking"
 * shows that, but stays set after an interrupt until the thread is scheduled.
 * The thread's state changes at once, but shows any other sleep too.  So both
 * are read.  Where one is missing, the guest never counts as idle.
 */

#include "qemu/osdep.h"
#include <linux/kvm.h>
#include "cpu.h"
#include "hw/boards.h"
#include "system/kvm.h"
#include "falcon-checkpoint.h"

typedef struct Probe {
    bool opened;
    int thread_fd;
    int stats_fd;
    off_t blocking_at;          /* 0 if KVM has no such statistic */
    off_t exits_at;
    uint64_t exits;
} Probe;

static off_t find_statistic(int fd, const char *name)
{
    g_autofree struct kvm_stats_desc *desc = NULL;
    struct kvm_stats_header header;
    size_t size, i;

    if (pread(fd, &header, sizeof(header), 0) != sizeof(header)) {
        return 0;
    }
    size = sizeof(*desc) + header.name_size;
    desc = g_malloc0(size + 1);
    for (i = 0; i < header.num_desc; i++) {
        if (pread(fd, desc, size, header.desc_offset + i * size) == size &&
            !strcmp(desc->name, name)) {
            return header.data_offset + desc->offset;
        }
    }
    return 0;
}

static void open_probe(CPUState *cpu, run_on_cpu_data data)
{
    Probe *probe = data.host_ptr;

    probe->opened = true;
    probe->thread_fd = open("/proc/thread-self/stat", O_RDONLY | O_CLOEXEC);
    probe->stats_fd = kvm_vcpu_ioctl(cpu, KVM_GET_STATS_FD, NULL);
    probe->blocking_at = find_statistic(probe->stats_fd, "blocking");
    probe->exits_at = find_statistic(probe->stats_fd, "exits");
}

static Probe *probe_of(CPUState *cpu)
{
    static Probe *probes;
    Probe *probe;

    if (!probes) {
        probes = g_new0(Probe, current_machine->smp.max_cpus);
    }
    probe = &probes[cpu->cpu_index];
    if (!probe->opened) {
        run_on_cpu(cpu, open_probe, RUN_ON_CPU_HOST_PTR(probe));
    }
    return probe;
}

/* 0 if it cannot be read. */
static uint64_t statistic(const Probe *probe, off_t at)
{
    uint64_t value;

    return at && pread(probe->stats_fd, &value, sizeof(value), at) ==
           sizeof(value) ? value : 0;
}

/* The file begins with "ID (NAME) STATE". */
static bool thread_sleeps(const Probe *probe)
{
    char text[64] = "";
    const char *name_end;

    if (pread(probe->thread_fd, text, sizeof(text) - 1, 0) < 0) {
        return false;
    }
    name_end = strrchr(text, ')');
    return name_end && g_str_has_prefix(name_end, ") S");
}

bool falcon_kvm_halted(void)
{
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        const Probe *probe = probe_of(cpu);

        if (!statistic(probe, probe->blocking_at) || !thread_sleeps(probe)) {
            return false;
        }
    }
    return true;
}

bool falcon_kvm_has_run(void)
{
    bool has_run = false;
    CPUState *cpu;

    CPU_FOREACH(cpu) {
        Probe *probe = probe_of(cpu);
        bool blocking = statistic(probe, probe->blocking_at);
        uint64_t exits = statistic(probe, probe->exits_at);

        has_run |= !blocking || !probe->exits_at || exits != probe->exits;
        probe->exits = exits;
    }
    return has_run;
}
