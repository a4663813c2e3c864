/*
 * What AHCI, QXL and the serial port need in a replicated guest
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * An AHCI port starts commands by itself: from a bottom half after the command
 * before, and when its state is loaded.  Neither may happen while a checkpoint
 * waits for the disks, or while falcond reads or writes the memory of a stopped
 * guest.  Such commands stay in the port's registers, which are saved.
 */

#include "qemu/osdep.h"
#include "chardev/char.h"
#include "exec/memory.h"
#include "hw/qdev-core.h"
#include "qapi/error.h"
#include "qapi/qapi-commands-falcon.h"
#include "system/runstate.h"
#include "falcon.h"
#include "falcon-checkpoint.h"
#include "falcon-hooks.h"

typedef struct Deferred {
    DeviceState *owner;
    void (*resume)(void *opaque);
    void *opaque;
    QSLIST_ENTRY(Deferred) next;
} Deferred;

static QSLIST_HEAD(, Deferred) deferred;

void falcon_resume_commands(void)
{
    while (runstate_is_running() && !QSLIST_EMPTY(&deferred)) {
        g_autofree Deferred *work = QSLIST_FIRST(&deferred);

        QSLIST_REMOVE_HEAD(&deferred, next);
        if (work->owner->realized) {
            work->resume(work->opaque);
        }
        object_unref(OBJECT(work->owner));
    }
}

static void on_run_state(void *opaque, bool running, RunState state)
{
    falcon_resume_commands();
}

bool falcon_defer_commands(DeviceState *owner, void (*resume)(void *opaque),
                           void *opaque)
{
    static VMChangeStateEntry *handler;
    Deferred *work;

    if (runstate_is_running() && !falcon_disk_gate_is_closed()) {
        return false;
    }
    if (!handler) {
        handler = qemu_add_vm_change_state_handler(on_run_state, NULL);
    }
    QSLIST_FOREACH(work, &deferred, next) {
        if (work->opaque == opaque) {
            return true;
        }
    }
    work = g_new(Deferred, 1);
    *work = (Deferred) { .owner = owner, .resume = resume, .opaque = opaque };
    object_ref(OBJECT(owner));
    QSLIST_INSERT_HEAD(&deferred, work, next);
    return true;
}

void falcon_mapping_written(void *host, size_t bytes)
{
    ram_addr_t offset;
    MemoryRegion *mr = memory_region_from_host(host, &offset);

    /* A bounce buffer is written back when it is unmapped. */
    if (mr) {
        memory_region_set_dirty(mr, offset, bytes);
    }
}

static struct {
    bool (*stop)(void *opaque, bool always);
    void (*start)(void);
    void *opaque;
    bool stopped;
} renderer;

void falcon_set_renderer(bool (*stop)(void *opaque, bool always),
                         void (*start)(void), void *opaque)
{
    renderer.stop = stop;
    renderer.start = start;
    renderer.opaque = opaque;
}

void falcon_renderer_before_save(void)
{
    renderer.stopped = renderer.stop && renderer.stop(renderer.opaque, false);
}

void falcon_renderer_after_save(void)
{
    if (renderer.stopped) {
        renderer.stopped = false;
        renderer.start();
    }
}

void falcon_renderer_before_load(void)
{
    /* It would take commands from rings that are loaded before its state. */
    if (renderer.stop) {
        renderer.stop(renderer.opaque, true);
    }
}

FalconConsoleInput *qmp_falcon_console_input(const char *chardev,
                                             const char *data, Error **errp)
{
    Chardev *chr = qemu_chr_find(chardev);
    g_autofree uint8_t *bytes = NULL;
    FalconConsoleInput *result;
    gsize size;

    if (!chr) {
        error_setg(errp, FALCON_WRONG_STATE "there is no chardev '%s'",
                   chardev);
        return NULL;
    }
    bytes = g_base64_decode(data, &size);
    result = g_new0(FalconConsoleInput, 1);
    if (runstate_is_running()) {
        result->bytes = MIN(size, MAX(qemu_chr_be_can_write(chr), 0));
    }
    if (result->bytes) {
        qemu_chr_be_write(chr, bytes, result->bytes);
    }
    return result;
}
