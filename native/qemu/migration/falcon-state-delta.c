/*
 * The device state of a checkpoint, as the changed pages of its file
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * The file (falcon-state.c) is kept in memory.  Its head and the devices are
 * saved each time.  Of the blocks between them, megabytes of ROM, flash and
 * video RAM, only the pages that were written are read.  Their checksum is kept
 * and corrected page by page.
 */

#include "qemu/osdep.h"
#include "cpu.h"
#include "exec/ram_addr.h"
#include "qapi/error.h"
#include "qemu/cutils.h"
#include "qemu/rcu.h"
#include "system/reset.h"
#include "falcon.h"
#include "falcon-checkpoint.h"
#include "falcon-state.h"
#include "ram.h"
#include "savevm.h"

/* Polynomials in the bit order of CRC32C: the highest bit is x^0. */
#define CRC_MODULUS 0x82f63b78u
#define CRC_ONE 0x80000000u

/* The dirty log of a block is searched in groups of so many pages. */
#define GROUP_PAGES 64

static struct {
    GByteArray *head;
    GByteArray *blocks;
    GByteArray *devices;
    GArray *places;             /* of the pages in blocks */
    bool blocks_valid;
    uint32_t ram_list_version;
    uint32_t blocks_checksum;
    size_t blocks_at;           /* in the file; 0 if they are not in it yet */
    GArray *file;               /* of pages */
    GByteArray *changed;        /* for each page: since it was last staged */
    size_t bytes;
} delta;

static uint32_t crc_multiply(uint32_t a, uint32_t b)
{
    uint32_t product = 0;

    for (; a; a <<= 1) {
        product ^= b & -(a >> 31);
        b = (b >> 1) ^ (CRC_MODULUS & -(b & 1));
    }
    return product;
}

/* The checksum of two parts: the first's times x^(bits of the second). */
static uint32_t crc_join(uint32_t first, uint32_t second, size_t second_bytes)
{
    uint32_t power = CRC_ONE >> 8;

    for (; second_bytes; second_bytes >>= 1) {
        if (second_bytes & 1) {
            first = crc_multiply(first, power);
        }
        power = crc_multiply(power, power);
    }
    return first ^ second;
}

void falcon_delta_invalidate(void)
{
    delta.blocks_valid = false;
}

/* A reset writes ROMs past the dirty log, and so does a load after its own. */
static void on_reset(void *opaque)
{
    falcon_delta_invalidate();
}

static void prepare(void)
{
    if (!delta.file) {
        delta.head = g_byte_array_new();
        delta.blocks = g_byte_array_new();
        delta.places = g_array_new(false, false, sizeof(uint32_t));
        delta.devices = g_byte_array_new();
        delta.changed = g_byte_array_new();
        delta.file = g_array_new(false, true, PAGE_BYTES);
        qemu_register_reset(on_reset, NULL);
    }
    g_byte_array_set_size(delta.head, 0);
    g_byte_array_set_size(delta.devices, 0);
}

static void write_at(size_t at, const uint8_t *data, size_t size)
{
    while (size) {
        size_t part = MIN(size, PAGE_BYTES - at % PAGE_BYTES);

        if (memcmp(delta.file->data + at, data, part)) {
            memcpy(delta.file->data + at, data, part);
            delta.changed->data[at / PAGE_BYTES] = true;
        }
        at += part;
        data += part;
        size -= part;
    }
}

/* Returns false if the page would have to enter or leave the file. */
static bool update_page(RAMBlock *rb, size_t page, uint32_t place)
{
    const uint8_t *now = rb->host + page * PAGE_BYTES;
    uint8_t *before = delta.blocks->data + place;
    uint32_t difference;

    if (!place) {
        return buffer_is_zero(now, PAGE_BYTES);
    }
    if (!memcmp(before, now, PAGE_BYTES)) {
        return true;
    }
    if (buffer_is_zero(now, PAGE_BYTES) && !falcon_is_video_ram(rb)) {
        return false;
    }
    /* A CRC is linear in the difference of two inputs of the same length. */
    difference = falcon_state_checksum(before, PAGE_BYTES) ^
                 falcon_state_checksum(now, PAGE_BYTES);
    delta.blocks_checksum ^= crc_join(difference, 0,
                                      delta.blocks->len - place - PAGE_BYTES);
    memcpy(before, now, PAGE_BYTES);
    if (delta.blocks_at) {
        write_at(delta.blocks_at + place, now, PAGE_BYTES);
    }
    return true;
}

static bool is_dirty(const RAMBlock *rb, size_t page, size_t count)
{
    return cpu_physical_memory_get_dirty(rb->offset + page * PAGE_BYTES,
                                         count * PAGE_BYTES,
                                         DIRTY_MEMORY_MIGRATION);
}

static bool update_block(RAMBlock *rb, const uint32_t *places)
{
    size_t pages = rb->used_length / PAGE_BYTES;
    size_t group, page;

    for (group = 0; group < pages; group += GROUP_PAGES) {
        size_t count = MIN(GROUP_PAGES, pages - group);

        if (!is_dirty(rb, group, count)) {
            continue;
        }
        for (page = group; page < group + count; page++) {
            if (is_dirty(rb, page, 1) && !update_page(rb, page, places[page])) {
                return false;
            }
        }
    }
    return true;
}

/* A block can be resized without a new version of the list. */
static bool same_layout(const RAMBlock *main_ram)
{
    size_t pages = 0;
    RAMBlock *rb;

    RAMBLOCK_FOREACH_MIGRATABLE(rb) {
        pages += rb == main_ram ? 0 : rb->used_length / PAGE_BYTES;
    }
    return delta.ram_list_version == ram_list.version &&
           delta.places->len == pages;
}

static void refresh_blocks(const RAMBlock *main_ram)
{
    size_t first = 0;
    RAMBlock *rb;

    RCU_READ_LOCK_GUARD();
    delta.blocks_valid = delta.blocks_valid && same_layout(main_ram);
    RAMBLOCK_FOREACH_MIGRATABLE(rb) {
        size_t pages = rb == main_ram ? 0 : rb->used_length / PAGE_BYTES;

        if (pages && is_dirty(rb, 0, pages)) {
            delta.blocks_valid = delta.blocks_valid &&
                update_block(rb, (uint32_t *)delta.places->data + first);
            cpu_physical_memory_test_and_clear_dirty(
                rb->offset, rb->used_length, DIRTY_MEMORY_MIGRATION);
        }
        first += pages;
    }
    if (delta.blocks_valid) {
        return;
    }
    g_byte_array_set_size(delta.blocks, 0);
    g_array_set_size(delta.places, 0);
    falcon_state_put_blocks(delta.blocks, main_ram, delta.places);
    delta.blocks_checksum = falcon_state_checksum(delta.blocks->data,
                                                  delta.blocks->len);
    delta.blocks_at = 0;
    delta.blocks_valid = true;
    delta.ram_list_version = ram_list.version;
}

static void seal_head(void)
{
    const GByteArray *devices = delta.devices;
    uint8_t *head = delta.head->data;
    uint32_t crc;

    delta.bytes = delta.head->len + delta.blocks->len + devices->len;
    stq_le_p(head + STATE_CHECKED_FROM, delta.bytes);
    crc = falcon_state_checksum(head + STATE_CHECKED_FROM,
                                delta.head->len - STATE_CHECKED_FROM);
    crc = crc_join(crc, delta.blocks_checksum, delta.blocks->len);
    crc = crc_join(crc, falcon_state_checksum(devices->data, devices->len),
                   devices->len);
    stl_le_p(head + STATE_CHECKSUM_AT, crc);
}

static void update_file(bool all)
{
    static const uint8_t zeros[PAGE_BYTES];
    size_t pages = DIV_ROUND_UP(delta.bytes, PAGE_BYTES);
    size_t known = all ? 0 : MIN(delta.file->len, pages);

    g_array_set_size(delta.file, pages);
    g_byte_array_set_size(delta.changed, pages);
    memset(delta.changed->data + known, true, pages - known);

    write_at(0, delta.head->data, delta.head->len);
    if (delta.blocks_at != delta.head->len) {
        delta.blocks_at = delta.head->len;
        write_at(delta.blocks_at, delta.blocks->data, delta.blocks->len);
    }
    write_at(delta.blocks_at + delta.blocks->len, delta.devices->data,
             delta.devices->len);
    write_at(delta.bytes, zeros, pages * PAGE_BYTES - delta.bytes);
}

int64_t falcon_delta_save(bool all, Error **errp)
{
    RAMBlock *main_ram = falcon_main_ram(&error_abort);
    int64_t count = 0;
    size_t page;

    prepare();
    falcon_state_put_head(delta.head, main_ram);
    if (qemu_savevm_state_blocked(errp) ||
        !falcon_state_put_devices(delta.devices, errp)) {
        return -1;
    }
    refresh_blocks(main_ram);
    seal_head();
    update_file(all);
    for (page = 0; page < delta.changed->len; page++) {
        count += delta.changed->data[page];
    }
    return count;
}

static void audit_block(const RAMBlock *rb, const uint32_t *places)
{
    const char *saved = delta.file->data + delta.blocks_at;
    size_t page;

    for (page = 0; page < rb->used_length / PAGE_BYTES; page++) {
        const uint8_t *now = rb->host + page * PAGE_BYTES;

        if (places[page] ? memcmp(saved + places[page], now, PAGE_BYTES)
                         : !buffer_is_zero(now, PAGE_BYTES)) {
            falcon_audit_report("%s page 0x%zx", rb->idstr, page);
            falcon_delta_invalidate();
        }
    }
}

void falcon_delta_audit(void)
{
    const RAMBlock *main_ram = falcon_main_ram(&error_abort);
    const uint32_t *places = (const uint32_t *)delta.places->data;
    const uint8_t *file = (const uint8_t *)delta.file->data;
    RAMBlock *rb;

    RCU_READ_LOCK_GUARD();
    RAMBLOCK_FOREACH_MIGRATABLE(rb) {
        if (rb != main_ram) {
            audit_block(rb, places);
            places += rb->used_length / PAGE_BYTES;
        }
    }
    if ((uint32_t)ldl_le_p(file + STATE_CHECKSUM_AT) !=
        falcon_state_checksum(file + STATE_CHECKED_FROM,
                              delta.bytes - STATE_CHECKED_FROM)) {
        falcon_audit_report("the device state's checksum");
        falcon_delta_invalidate();
    }
}

uint64_t falcon_delta_stage(uint64_t *numbers, uint8_t *pages)
{
    size_t page;

    for (page = 0; page < delta.changed->len; page++) {
        if (delta.changed->data[page]) {
            delta.changed->data[page] = false;
            *numbers++ = FALCON_CHECKPOINT_DEVICE_PAGE | page;
            memcpy(pages, delta.file->data + page * PAGE_BYTES, PAGE_BYTES);
            pages += PAGE_BYTES;
        }
    }
    return delta.bytes;
}
