/*
 * State transfer between the replicas of a virtual machine
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#ifndef MIGRATION_FALCON_H
#define MIGRATION_FALCON_H

#include "exec/ramblock.h"
#include "qapi/qapi-builtin-types.h"

/*
 * The codes that error messages of Falcon's commands start with, as in
 * "falcon: GUEST_WRONG_STATE: why".  They are part of the interface.
 */
#define FALCON_WRONG_STATE "falcon: GUEST_WRONG_STATE: "
#define FALCON_STATE_INVALID "falcon: GUEST_STATE_INVALID: "

/*
 * The memory of the machine: the memory backend whose file falcond maps.
 * Returns NULL with @errp set if the machine has none.
 */
RAMBlock *falcon_main_ram(Error **errp);

bool falcon_dirty_log_active(void);

/*
 * The dirty log of disks, which are block nodes by their names, in this
 * order.  Their bitmaps follow each other, one bit for 4 KiB, in words of
 * 64 bits.  Stopping is no error when nothing has been started.
 */
bool falcon_disks_start(const strList *names, Error **errp);
void falcon_disks_stop(void);
size_t falcon_disks_words(void);
/* Adds the written pages to @runs, from page @base on, and begins anew. */
void falcon_disks_take(GArray *runs, uint64_t base);
/* Nobody has seen these pages, so they are not clean yet. */
void falcon_disks_give_back(uint64_t first, uint64_t count);
/* falcond has written the images, so the guest's next flush must reach them. */
void falcon_disks_loaded(void);

/* Whether the guest is paused; an error with a code if not. */
bool falcon_check_paused(Error **errp);

/* The machine gets the state of another guest, and then has it. */
void falcon_clock_loading(void);
void falcon_clock_loaded(void);

/*
 * Set KVM's clocks as if they had run from @since, in nanoseconds of the host's
 * monotonic clock, when kvmclock showed @clock.  Returns 0 or -errno.
 */
void falcon_kvm_advance_tsc(int64_t since);
int falcon_kvm_advance_clock(uint64_t clock, int64_t since);

/* The processor may deliver an IPI to a blocked vCPU before KVM notices. */
bool falcon_kvm_may_post_ipis(void);

/* Make KVM forget what it derived from the former contents of the main RAM. */
bool falcon_kvm_drop_shadow_pages(Error **errp);
bool falcon_kvm_clear_interrupt_shadows(Error **errp);

/* Create or truncate the file @path with the @size bytes at @buf. */
bool falcon_write_file(const char *path, const void *buf, size_t size,
                       Error **errp);

/*
 * The whole file @path.  Returns NULL with @errp set if it cannot be read or
 * is larger than @limit bytes; the caller frees what is returned.
 */
uint8_t *falcon_read_file(const char *path, size_t limit, size_t *size,
                          Error **errp);

/* The state of all devices, and all memory but the main RAM, as a file. */
GByteArray *falcon_state_pack(Error **errp);

/*
 * Examine all of @buf before the machine is touched, then load it.  Returns
 * false with @errp set if it was refused; *@touched says whether the machine
 * has been changed by then.  With @touched NULL it is only examined.
 */
bool falcon_state_unpack(const uint8_t *buf, size_t size, bool *touched,
                         Error **errp);

/* The same, but neither the main RAM nor a file is written. */
bool falcon_state_test(const uint8_t *buf, size_t size, Error **errp);

/* The machine waits for a migration, which has only QEMU's own device state. */
void falcon_omitted_expect_migration(void);

/* See falcon_set_renderer().  After a load it starts with the guest. */
void falcon_renderer_before_save(void);
void falcon_renderer_after_save(void);
void falcon_renderer_before_load(void);

#endif /* MIGRATION_FALCON_H */
