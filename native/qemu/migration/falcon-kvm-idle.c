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

/* In the order of FalconActivity. */
static const char *const statistics[] = {
    "blocking", "exits", "halt_wakeup", "signal_exits",
};

#define STATISTICS ARRAY_SIZE(statistics)
#define WORDS_MAX 512

typedef struct Probe {
    bool opened;
    int thread_fd;
    int stats_fd;
    /* One read has all statistics.  @end is 0 if one is missing. */
    off_t at[STATISTICS];
    off_t begin;
    off_t end;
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
    size_t i;

    probe->opened = true;
    probe->thread_fd = open("/proc/thread-self/stat", O_RDONLY | O_CLOEXEC);
    probe->stats_fd = kvm_vcpu_ioctl(cpu, KVM_GET_STATS_FD, NULL);
    probe->begin = INT_MAX;
    for (i = 0; i < STATISTICS; i++) {
        probe->at[i] = find_statistic(probe->stats_fd, statistics[i]);
        probe->begin = MIN(probe->begin, probe->at[i]);
        probe->end = MAX(probe->end, probe->at[i] + sizeof(uint64_t));
    }
    if (!probe->begin ||
        probe->end - probe->begin > WORDS_MAX * sizeof(uint64_t)) {
        probe->end = 0;
    }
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

FalconActivity falcon_kvm_activity(CPUState *cpu)
{
    const Probe *probe = probe_of(cpu);
    ssize_t bytes = probe->end - probe->begin;
    uint64_t words[WORDS_MAX], values[STATISTICS] = {};
    size_t i;

    if (probe->end &&
        pread(probe->stats_fd, words, bytes, probe->begin) == bytes) {
        for (i = 0; i < STATISTICS; i++) {
            values[i] = words[(probe->at[i] - probe->begin) / sizeof(*words)];
        }
    }
    return (FalconActivity) { values[0], values[1], values[2], values[3] };
}

/* The file begins with "ID (NAME) STATE". */
bool falcon_kvm_thread_sleeps(CPUState *cpu)
{
    const Probe *probe = probe_of(cpu);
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
        if (!falcon_kvm_activity(cpu).blocking ||
            !falcon_kvm_thread_sleeps(cpu)) {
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
        FalconActivity now = falcon_kvm_activity(cpu);

        has_run |= !now.blocking || now.exits != probe->exits;
        probe->exits = now.exits;
    }
    return has_run;
}
