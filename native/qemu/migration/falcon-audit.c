/*
 * The audit: compares checkpoints with the whole machine
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * It keeps a checksum of each page of RAM as a backup would have it, updated
 * from the staging area alone.  The cached blocks and the resting vCPUs are
 * compared by the files that own them.
 */

#include "qemu/osdep.h"
#include "exec/memory.h"
#include "qapi/error.h"
#include "qapi/qapi-commands-falcon.h"
#include "qemu/error-report.h"
#include "qemu/units.h"
#include "falcon.h"
#include "falcon-checkpoint.h"
#include "falcon-state.h"

/* A longer pause would make QEMU look hung. */
#define RAM_MAX_MIB 1024
#define EXAMPLES_MAX 16

static struct {
    uint32_t remaining;
    uint32_t audited;
    uint64_t resting;
    uint64_t differences;
    char *examples[EXAMPLES_MAX];
    uint32_t *checksums;        /* NULL before the baseline */
    bool repairing;             /* this save repeats one that differed */
} audit;

bool falcon_audit_is_on(void)
{
    return audit.remaining > 0;
}

void falcon_audit_forget(void)
{
    g_clear_pointer(&audit.checksums, g_free);
    audit.repairing = false;
}

void falcon_audit_count_resting(void)
{
    audit.resting++;
}

void falcon_audit_report(const char *format, ...)
{
    va_list arguments;

    if (audit.differences < EXAMPLES_MAX) {
        va_start(arguments, format);
        audit.examples[audit.differences] = g_strdup_vprintf(format, arguments);
        va_end(arguments);
        error_report("falcon: audit: a checkpoint differs in %s",
                     audit.examples[audit.differences]);
    }
    audit.differences++;
}

static uint32_t checksum_of(const uint8_t *pages, uint64_t index)
{
    return falcon_state_checksum(pages + index * PAGE_BYTES, PAGE_BYTES);
}

static void take_baseline(const RAMBlock *ram)
{
    uint64_t page;

    audit.checksums = g_new(uint32_t, ram->used_length / PAGE_BYTES);
    for (page = 0; page < ram->used_length / PAGE_BYTES; page++) {
        audit.checksums[page] = checksum_of(ram->host, page);
    }
}

static void apply(const RAMBlock *ram, const FalconStaging *staging,
                  uint64_t count)
{
    uint64_t i;

    for (i = 0; i < count; i++) {
        uint64_t page = qatomic_read(&staging->numbers[i]);

        if (page < ram->used_length / PAGE_BYTES) {
            audit.checksums[page] = checksum_of(staging->pages, i);
        }
    }
}

static void compare_ram(const RAMBlock *ram)
{
    uint64_t page;

    for (page = 0; page < ram->used_length / PAGE_BYTES; page++) {
        if (audit.checksums[page] != checksum_of(ram->host, page)) {
            falcon_audit_report("RAM page 0x%" PRIx64, page);
            memory_region_set_dirty(ram->mr, page * PAGE_BYTES, PAGE_BYTES);
        }
    }
}

bool falcon_audit_memory(const FalconStaging *staging, uint64_t count)
{
    const RAMBlock *ram = falcon_main_ram(&error_abort);
    uint64_t before = audit.differences;

    if (!audit.checksums) {
        take_baseline(ram);
        return true;
    }
    apply(ram, staging, count);
    if (!audit.repairing) {
        compare_ram(ram);
        falcon_delta_audit();
    }
    audit.repairing = audit.differences != before;
    if (audit.repairing) {
        return false;
    }
    audit.audited++;
    if (!--audit.remaining) {
        falcon_audit_forget();
    }
    return true;
}

static bool restart(uint32_t checkpoints, Error **errp)
{
    const RAMBlock *ram = falcon_main_ram(errp);
    size_t i;

    if (!ram) {
        return false;
    }
    if (checkpoints && ram->used_length > RAM_MAX_MIB * MiB) {
        error_setg(errp, FALCON_WRONG_STATE "only a guest with at most %d MiB "
                   "can be audited", RAM_MAX_MIB);
        return false;
    }
    falcon_audit_forget();
    for (i = 0; i < EXAMPLES_MAX; i++) {
        g_free(audit.examples[i]);
    }
    memset(&audit, 0, sizeof(audit));
    audit.remaining = checkpoints;
    return true;
}

FalconAudit *qmp_falcon_audit(bool has_checkpoints, uint32_t checkpoints,
                              Error **errp)
{
    FalconAudit *result;
    size_t i;

    if (has_checkpoints && !restart(checkpoints, errp)) {
        return NULL;
    }
    result = g_new0(FalconAudit, 1);
    result->remaining = audit.remaining;
    result->audited = audit.audited;
    result->resting = audit.resting;
    result->differences = audit.differences;
    for (i = MIN(audit.differences, EXAMPLES_MAX); i > 0; i--) {
        QAPI_LIST_PREPEND(result->examples, g_strdup(audit.examples[i - 1]));
    }
    return result;
}
