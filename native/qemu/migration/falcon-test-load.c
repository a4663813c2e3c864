/*
 * A test load: a passive backup shows that it can load its checkpoint
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * It is the load of an activation, except that it leaves no trace outside of
 * the devices.  KVM and some devices write to the RAM when they are loaded.
 * Later epochs bring only what the primary has changed, and would not undo
 * that.  So the RAM is mapped copy-on-write meanwhile.
 */

#include "qemu/osdep.h"
#include <sys/mman.h>
#include "qapi/error.h"
#include "qemu/error-report.h"
#include "qemu/units.h"
#include "system/runstate.h"
#include "falcon.h"
#include "falcon-hooks.h"

/* Between addresses that are equal modulo this, whole page tables move. */
#define TABLE_BYTES GiB

static bool testing;

bool falcon_is_test_load(void)
{
    return testing;
}

/* The shared mapping is moved aside, since unmapping takes seconds. */
typedef struct Parking {
    uint8_t *area;
    uint8_t *ram;
} Parking;

static void unpark(const RAMBlock *rb, const Parking *parking)
{
    size_t bytes = rb->max_length;

    if (mremap(parking->ram, bytes, bytes, MREMAP_MAYMOVE | MREMAP_FIXED,
               rb->host) == MAP_FAILED) {
        error_report("falcon: cannot map the RAM again: %s", strerror(errno));
        exit(EXIT_FAILURE);
    }
    /* Another thread may have taken the hole in between. */
    munmap(parking->area, parking->ram - parking->area);
    munmap(parking->ram + bytes, parking->area + TABLE_BYTES - parking->ram);
}

/* Returns 0 or an errno. */
static int park(const RAMBlock *rb, Parking *parking)
{
    size_t bytes = rb->max_length;
    int error;

    parking->area = mmap(NULL, bytes + TABLE_BYTES, PROT_NONE,
                         MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (parking->area == MAP_FAILED) {
        return errno;
    }
    parking->ram = parking->area +
        ((uintptr_t)rb->host - (uintptr_t)parking->area) % TABLE_BYTES;
    if (mremap(rb->host, bytes, bytes,
               MREMAP_MAYMOVE | MREMAP_FIXED | MREMAP_DONTUNMAP,
               parking->ram) == MAP_FAILED) {
        error = errno;
        munmap(parking->area, bytes + TABLE_BYTES);
        return error;
    }
    if (mmap(rb->host, bytes, PROT_READ | PROT_WRITE,
             MAP_PRIVATE | MAP_FIXED | MAP_NORESERVE, rb->fd, 0) == MAP_FAILED) {
        error = errno;
        unpark(rb, parking);
        return error;
    }
    return 0;
}

bool falcon_state_test(const uint8_t *buf, size_t size, Error **errp)
{
    RAMBlock *ram = falcon_main_ram(errp);
    Parking parking = {};
    bool touched, loaded;
    int error;

    if (!ram) {
        return false;
    }
    error = park(ram, &parking);
    if (error) {
        /* Strict overcommit, or Linux before 5.13. */
        warn_report_once("falcon: cannot map the RAM copy-on-write (%s), so "
                         "checkpoints are checked but not loaded",
                         strerror(error));
        return falcon_state_unpack(buf, size, NULL, errp);
    }
    testing = true;
    loaded = falcon_state_unpack(buf, size, &touched, errp);
    if (!loaded && touched) {
        /* The next load begins by saving what is there. */
        qemu_system_reset(SHUTDOWN_CAUSE_SNAPSHOT_LOAD);
    }
    testing = false;
    unpark(ram, &parking);
    return loaded;
}
