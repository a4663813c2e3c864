/*
 * The permanent state of a TPM, on a disk that the guest does not see
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Keys must be as new as the data that they protect.  On a disk they are
 * replicated, backed up and recovered at the same instant as the other disks.
 *
 * Two slots are written in turn, so a torn write leaves the state before.
 * src/lib/tpm-state.ts has the same layout.
 */

#include "qemu/osdep.h"
#include <zlib.h>
#include "block/block.h"
#include "qapi/error.h"
#include "qemu/bswap.h"
#include "qemu/main-loop.h"
#include "qemu/units.h"
#include "qom/object.h"
#include "system/block-backend.h"
#include "falcon-tpm.h"

#define SLOT_BYTES (512 * KiB)
#define SLOT_MAGIC "FTPM"

/* Numbers are little-endian. */
typedef struct Slot {
    char magic[4];
    uint32_t checksum;          /* CRC-32 of what follows, to the state's end */
    uint32_t sequence;
    uint32_t bytes;
    uint8_t state[SLOT_BYTES - 16];
} Slot;

#define HEAD_BYTES offsetof(Slot, state)

static struct {
    BlockBackend *blk;
    Slot slots[2];
    int newest;
    QEMUIOVector vector;
    bool writing;
    void (*done)(void *opaque);
    void *opaque;
} disk;

/* A backup puts its filter in between by this property, as for any disk. */
static void set_drive(Object *tpm, const char *name, Error **errp)
{
    BlockDriverState *bs = bdrv_lookup_bs(NULL, name, errp);

    if (bs) {
        blk_replace_bs(disk.blk, bs, errp);
    }
}

bool falcon_tpm_open(const char *name, DeviceState *tpm)
{
    BlockDriverState *bs = bdrv_find_node(name);

    if (!bs || disk.blk) {
        return false;
    }
    disk.blk = blk_new(qemu_get_aio_context(), 0, BLK_PERM_ALL);
    blk_insert_bs(disk.blk, bs, &error_fatal);
    blk_attach_dev(disk.blk, tpm);
    object_property_add_str(OBJECT(tpm), "drive", NULL, set_drive);
    blk_set_perm(disk.blk, BLK_PERM_CONSISTENT_READ | BLK_PERM_WRITE,
                 BLK_PERM_ALL, &error_fatal);
    blk_set_on_error(disk.blk, BLOCKDEV_ON_ERROR_STOP, BLOCKDEV_ON_ERROR_STOP);
    blk_iostatus_enable(disk.blk);
    /* A drain waits for the command, so it must not hold back its write. */
    blk_set_disable_request_queuing(disk.blk, true);
    return true;
}

bool falcon_tpm_is_open(void)
{
    return disk.blk != NULL;
}

static uint32_t checksum_of(const Slot *slot)
{
    size_t from = offsetof(Slot, sequence);

    return crc32(0, (const uint8_t *)slot + from,
                 HEAD_BYTES - from + le32_to_cpu(slot->bytes));
}

/* Returns false if it is neither valid nor unused.  It then counts as empty. */
static bool read_slot(int index)
{
    static const uint8_t zeros[HEAD_BYTES];
    Slot *slot = &disk.slots[index];
    int64_t at = index * SLOT_BYTES;
    bool read = blk_pread(disk.blk, at, HEAD_BYTES, slot, 0) >= 0;
    uint32_t bytes = le32_to_cpu(slot->bytes);

    if (read && !memcmp(slot, zeros, HEAD_BYTES)) {
        return true;
    }
    if (read && !memcmp(slot->magic, SLOT_MAGIC, sizeof(slot->magic)) &&
        bytes <= sizeof(slot->state) &&
        blk_pread(disk.blk, at + HEAD_BYTES, bytes, slot->state, 0) >= 0 &&
        le32_to_cpu(slot->checksum) == checksum_of(slot)) {
        return true;
    }
    memset(slot, 0, HEAD_BYTES);
    return false;
}

bool falcon_tpm_read(uint8_t **state, uint32_t *bytes)
{
    bool first = read_slot(0), second = read_slot(1);

    disk.newest = le32_to_cpu(disk.slots[1].sequence) >
                  le32_to_cpu(disk.slots[0].sequence);
    *state = disk.slots[disk.newest].state;
    *bytes = le32_to_cpu(disk.slots[disk.newest].bytes);
    return first || second;
}

void falcon_tpm_begin(void)
{
    blk_inc_in_flight(disk.blk);
}

static void finish(void *opaque, int ret)
{
    if (ret < 0) {
        /* falcon_tpm_sync() repeats the write when the guest is resumed. */
        blk_error_action(disk.blk, BLOCK_ERROR_ACTION_STOP, false, -ret);
    } else if (disk.writing) {
        disk.newest = !disk.newest;
    }
    disk.writing = false;
    if (disk.done) {
        disk.done(disk.opaque);
    }
    blk_dec_in_flight(disk.blk);
}

void falcon_tpm_end(const uint8_t *state, uint32_t bytes,
                    void (*done)(void *opaque), void *opaque)
{
    const Slot *old = &disk.slots[disk.newest];
    Slot *slot = &disk.slots[!disk.newest];

    assert(!disk.writing);
    disk.done = done;
    disk.opaque = opaque;
    if (bytes > sizeof(slot->state)) {
        finish(NULL, -EFBIG);
        return;
    }
    if (!bytes || (bytes == le32_to_cpu(old->bytes) &&
                   !memcmp(state, old->state, bytes))) {
        finish(NULL, 0);
        return;
    }
    memcpy(slot->magic, SLOT_MAGIC, sizeof(slot->magic));
    slot->sequence = cpu_to_le32(le32_to_cpu(old->sequence) + 1);
    slot->bytes = cpu_to_le32(bytes);
    memcpy(slot->state, state, bytes);
    slot->checksum = cpu_to_le32(checksum_of(slot));
    disk.writing = true;
    qemu_iovec_init_buf(&disk.vector, slot, HEAD_BYTES + bytes);
    blk_aio_pwritev(disk.blk, !disk.newest * SLOT_BYTES, &disk.vector,
                    BDRV_REQ_FUA, finish, NULL);
}

void falcon_tpm_sync(const uint8_t *state, uint32_t bytes)
{
    uint8_t *stored;
    uint32_t stored_bytes;

    falcon_tpm_read(&stored, &stored_bytes);
    falcon_tpm_begin();
    falcon_tpm_end(state, bytes, NULL, NULL);
    while (disk.writing) {
        aio_poll(qemu_get_aio_context(), true);
    }
}
