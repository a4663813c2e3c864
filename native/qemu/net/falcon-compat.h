/*
 * What QEMU 7.2 and QEMU 10.0 call by different names
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Falcon's files are the same for both and use what is defined here.  Headers
 * go by the names of 10.0, whose system/ was sysemu/ before.
 */

#ifndef NET_FALCON_COMPAT_H
#define NET_FALCON_COMPAT_H

#include "exec/memory.h"
#include "migration/blocker.h"
#include "migration/misc.h"
#include "qapi/error.h"
#include "qemu/seqlock.h"
#include "qemu/timer.h"

#if QEMU_VERSION_MAJOR >= 10

#include "exec/tb-flush.h"
#include "system/cpu-timers-internal.h"
#include "system/system.h"

#define FALCON_OTHER_OFFLOADS int ecn, int ufo, int uso4, int uso6
#define falcon_add_migration_blocker migrate_add_blocker
#define falcon_del_migration_blocker migrate_del_blocker
#define falcon_dirty_log_start memory_global_dirty_log_start
#define falcon_submit_work thread_pool_submit_aio
#define falcon_kvm_put_registers(cpu, level) \
    kvm_arch_put_registers(cpu, level, NULL)

static inline void falcon_dirty_log_sync(void)
{
    memory_global_dirty_log_sync(false);
}

static inline bool falcon_migration_is_idle(void)
{
    return !migration_is_running();
}

#else /* 7.2 */

#include "../softmmu/timers-state.h"
#include "sysemu/sysemu.h"

#define FALCON_OTHER_OFFLOADS int ecn, int ufo
#define falcon_dirty_log_sync memory_global_dirty_log_sync
#define falcon_migration_is_idle migration_is_idle
#define falcon_kvm_put_registers kvm_arch_put_registers
#define falcon_submit_work(...) thread_pool_submit_aio( \
    aio_get_thread_pool(qemu_get_aio_context()), __VA_ARGS__)
#define bql_lock qemu_mutex_lock_iothread
#define bql_unlock qemu_mutex_unlock_iothread
#define bql_locked qemu_mutex_iothread_locked
#define qemu_cond_wait_bql qemu_cond_wait_iothread

/* Takes *@reason; it is NULL after an error. */
static inline int falcon_add_migration_blocker(Error **reason, Error **errp)
{
    int ret = migrate_add_blocker(*reason, errp);

    if (ret < 0) {
        error_free(*reason);
        *reason = NULL;
    }
    return ret;
}

static inline void falcon_del_migration_blocker(Error **reason)
{
    migrate_del_blocker(*reason);
    error_free(*reason);
    *reason = NULL;
}

static inline bool falcon_dirty_log_start(unsigned int flags, Error **errp)
{
    memory_global_dirty_log_start(flags);
    return true;
}

#endif

#endif /* NET_FALCON_COMPAT_H */
