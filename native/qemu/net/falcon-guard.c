/*
 * What must not happen to a machine while falcond has it
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#include "qemu/osdep.h"
#include "migration/falcon-hooks.h"
#include "qapi/error.h"
#include "qapi/qapi-commands-falcon.h"
#include "qemu/atomic.h"
#include "falcon.h"
#include "falcon-compat.h"
#include "falcon-guard.h"

/* The code that the messages start with is part of the interface. */
#define FALCON_PROTECTED "falcon: GUEST_PROTECTED: "

static unsigned int guarded_ports;
static Error *blocker;

static bool block_migration(Error **errp)
{
    if (blocker) {
        return true;
    }
    error_setg(&blocker, FALCON_PROTECTED "the guest is attached to "
               "falcond, which moves its state by itself");
    return falcon_add_migration_blocker(&blocker, errp) == 0;
}

static void unblock_migration(void)
{
    if (blocker) {
        falcon_del_migration_blocker(&blocker);
    }
}

bool falcon_guard_add(Error **errp)
{
    if (!block_migration(errp)) {
        return false;
    }
    /* A balloon would punch holes into the RAM file, past the dirty log. */
    if (guarded_ports++ == 0) {
        ram_block_discard_disable(true);
    }
    return true;
}

void falcon_guard_remove(void)
{
    assert(guarded_ports > 0);
    if (--guarded_ports == 0) {
        ram_block_discard_disable(false);
        unblock_migration();
    }
}

void qmp_falcon_allow_migration(bool enable, Error **errp)
{
    if (enable) {
        unblock_migration();
    } else if (guarded_ports > 0) {
        block_migration(errp);
    }
}

bool falcon_refuses(const char *what, Error **errp)
{
    if (guarded_ports == 0) {
        return false;
    }
    error_setg(errp, FALCON_PROTECTED "no %s while the guest is attached to "
               "falcond", what);
    return true;
}

/* The backups have the device, and could load no checkpoint without it. */
bool falcon_refuses_unplug(void)
{
    return guarded_ports > 0;
}

static int frozen;

void falcon_mute(void)
{
    qatomic_set(&frozen, 1);
}

bool falcon_is_frozen(void)
{
    return qatomic_read(&frozen);
}

bool falcon_stays_frozen(const char *what, Error **errp)
{
    if (!falcon_is_frozen()) {
        return false;
    }
    error_setg(errp, FALCON_PROTECTED "no %s: the guest is frozen, another "
               "replica has taken its place", what);
    return true;
}
