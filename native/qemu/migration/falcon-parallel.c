/*
 * Threads that share the work of a pause, on the CPUs that the vCPUs have left
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#include "qemu/osdep.h"
#include "qemu/thread.h"
#include "falcon-checkpoint.h"

#define THREADS_MAX 4

static struct {
    bool started;
    QemuMutex lock;
    QemuCond offered;
    QemuCond finished;
    FalconPiece *work;
    void *opaque;
    size_t untaken;
    size_t unfinished;
    bool ok;
} pool;

static void take_pieces(void)
{
    while (pool.untaken) {
        size_t piece = --pool.untaken;
        bool ok;

        qemu_mutex_unlock(&pool.lock);
        ok = pool.work(piece, pool.opaque);
        qemu_mutex_lock(&pool.lock);
        pool.ok &= ok;
        if (!--pool.unfinished) {
            qemu_cond_signal(&pool.finished);
        }
    }
}

static void *worker(void *opaque)
{
    qemu_mutex_lock(&pool.lock);
    for (;;) {
        take_pieces();
        qemu_cond_wait(&pool.offered, &pool.lock);
    }
    return NULL;
}

static void start_workers(void)
{
    QemuThread thread;
    guint i;

    pool.started = true;
    qemu_mutex_init(&pool.lock);
    qemu_cond_init(&pool.offered);
    qemu_cond_init(&pool.finished);
    for (i = 1; i < MIN(g_get_num_processors(), THREADS_MAX); i++) {
        qemu_thread_create(&thread, "falcon-copy", worker, NULL,
                           QEMU_THREAD_DETACHED);
    }
}

bool falcon_in_parallel(size_t pieces, FalconPiece *work, void *opaque)
{
    if (pieces == 1) {
        return work(0, opaque);
    }
    if (!pool.started) {
        start_workers();
    }
    qemu_mutex_lock(&pool.lock);
    pool.work = work;
    pool.opaque = opaque;
    pool.untaken = pool.unfinished = pieces;
    pool.ok = true;
    qemu_cond_broadcast(&pool.offered);
    take_pieces();
    while (pool.unfinished) {
        qemu_cond_wait(&pool.finished, &pool.lock);
    }
    qemu_mutex_unlock(&pool.lock);
    return pool.ok;
}
