/*
 * The file of the UEFI variables, as durable as a disk
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Firmware ends each write to its flash by returning the chip to read mode, and
 * relies on the order of these writes.  That is treated as a flush.  falcond
 * writes a passive backup's file together with its disks.
 */

#include "qemu/osdep.h"
#include "system/block-backend.h"
#include "system/runstate.h"
#include "falcon-hooks.h"

/* The machine has one flash that can be written. */
static struct {
    BlockBackend *blk;
    const void *content;
    size_t bytes;
    bool failed;
} flash;

/* QEMU has usually written all of it already, and ignored any error. */
static int write_and_flush(void)
{
    g_autofree void *stored = g_malloc(flash.bytes);
    int ret = blk_pread(flash.blk, 0, flash.bytes, stored, 0);

    if (ret < 0 || flash.failed || memcmp(stored, flash.content, flash.bytes)) {
        ret = blk_pwrite(flash.blk, 0, flash.bytes, flash.content, 0);
    }
    return ret < 0 ? ret : blk_flush(flash.blk);
}

static void store(void)
{
    int ret = write_and_flush();

    flash.failed = ret < 0;
    if (flash.failed && runstate_is_running()) {
        blk_error_action(flash.blk, BLOCK_ERROR_ACTION_STOP, false, -ret);
    }
}

static void retry(void *opaque, bool running, RunState state)
{
    if (running && flash.failed) {
        store();
    }
}

void falcon_flash_store(BlockBackend *blk, const void *content, size_t bytes)
{
    if (!blk) {
        return;
    }
    if (!flash.blk) {
        qemu_add_vm_change_state_handler(retry, NULL);
    }
    flash.blk = blk;
    flash.content = content;
    flash.bytes = bytes;
    blk_set_on_error(blk, BLOCKDEV_ON_ERROR_STOP, BLOCKDEV_ON_ERROR_STOP);
    blk_iostatus_enable(blk);
    store();
}
