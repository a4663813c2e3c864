/*
 * A guest that has given up: it stands for good, and is kept to be examined
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Another replica goes on in its place, so this one must never run again,
 * whoever asks for it: not by cont, a reset, a debugger or another guest's
 * state.  What others may need is let go: the taps and the disks.  Memory and
 * devices stay as they were.
 *
 * A memory error of the host, in a page that QEMU has mapped, is one way to
 * come here.  With KVM alone the guest would hear of it; the other replicas'
 * guests would not.  From the signal on nothing that the guest says is passed
 * on.  If the page was being used, the guest goes on for a moment with an
 * empty one in its place.
 */

#include "qemu/osdep.h"
#include <sys/mman.h>
#include "block/aio.h"
#include "block/block.h"
#include "net/falcon.h"
#include "qapi/error.h"
#include "qapi/qapi-commands-falcon.h"
#include "qapi/qapi-events-falcon.h"
#include "qemu/error-report.h"
#include "qemu/main-loop.h"
#include "qemu/atomic.h"
#include "system/kvm.h"
#include "system/runstate.h"
#include "falcon.h"

static QEMUBH *freeze_bh;
static int may_freeze;          /* another replica could go on */
static uintptr_t bad_page;

static void let_disks_go(void)
{
    if (falcon_dirty_log_active()) {
        qmp_falcon_dirty_stop(&error_abort);
    }
    bdrv_close_all();
}

static void freeze(void)
{
    falcon_mute();
    /* One that is paused stays so; a state that only a reset leaves else. */
    vm_stop(RUN_STATE_INTERNAL_ERROR);
    falcon_let_taps_go();
    let_disks_go();
}

void qmp_falcon_freeze(Error **errp)
{
    if (falcon_is_frozen()) {
        return;
    }
    if (!falcon_is_used()) {
        error_setg(errp, FALCON_WRONG_STATE "the guest is not attached to "
                   "falcond");
        return;
    }
    freeze();
}

void qmp_falcon_may_freeze(bool enable, Error **errp)
{
    qatomic_set(&may_freeze, enable);
}

static void freeze_for_memory(void *opaque)
{
    error_report("falcon: a memory error of the host hits the page at %p",
                 (void *)bad_page);
    freeze();
    qapi_event_send_falcon_memory_error(bad_page);
}

void falcon_freeze_init(void)
{
    if (!freeze_bh) {
        /* Block code polls the main context, and must not be re-entered. */
        freeze_bh = aio_bh_new(iohandler_get_aio_context(), freeze_for_memory,
                               NULL);
    }
}

/* Called from a signal handler, by any thread. */
bool falcon_on_memory_error(int code, void *address)
{
    uintptr_t size = qemu_real_host_page_size();
    uintptr_t page = (uintptr_t)address & ~(size - 1);

    if (!freeze_bh || !falcon_is_used()) {
        return false;
    }
    if (!qatomic_read(&may_freeze)) {
        /*
         * The last guest.  KVM tells it, and it may survive; else the page may
         * never be used.
         */
        return !kvm_enabled() && code == BUS_MCEERR_AO;
    }
    falcon_mute();
    if (code == BUS_MCEERR_AR &&
        mmap((void *)page, size, PROT_READ | PROT_WRITE,
             MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0) == MAP_FAILED) {
        return false;
    }
    bad_page = page;
    qemu_bh_schedule(freeze_bh);
    return true;
}
