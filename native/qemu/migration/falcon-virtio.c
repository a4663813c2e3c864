/*
 * Saving virtio devices that have not been stopped
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * vm_stop() settles four things that are no part of a device's state:
 *
 * - Disk requests in flight.  A checkpoint waits for them while the guest runs,
 *   and a gate keeps new ones in their virtqueues.
 * - Interrupts in a guest notifier.  They are injected directly instead.
 * - A frame that waits for room in the egress ring.  It is saved as not yet
 *   taken from its virtqueue.
 * - Kicks in an ioeventfd.  They need nothing: starting a machine kicks all of
 *   its virtqueues.
 */

#include "qemu/osdep.h"
#include "hw/virtio/virtio-net.h"
#include "net/falcon-compat.h"
#include "net/net.h"
#include "qemu/main-loop.h"
#include "standard-headers/linux/virtio_ids.h"
#include "system/runstate.h"
#include "falcon-checkpoint.h"
#include "falcon-hooks.h"

typedef struct Kick {
    VirtIODevice *vdev;
    int queue;
    QSLIST_ENTRY(Kick) next;
} Kick;

static bool gate_closed;
static QSLIST_HEAD(, Kick) deferred;

bool falcon_defer_kick(VirtIODevice *vdev, int queue)
{
    Kick *kick;

    if (!gate_closed || !bql_locked() || !runstate_is_running() ||
        (vdev->device_id != VIRTIO_ID_BLOCK &&
         vdev->device_id != VIRTIO_ID_SCSI)) {
        return false;
    }
    QSLIST_FOREACH(kick, &deferred, next) {
        if (kick->vdev == vdev && kick->queue == queue) {
            return true;
        }
    }
    kick = g_new(Kick, 1);
    kick->vdev = vdev;
    kick->queue = queue;
    object_ref(OBJECT(vdev));
    QSLIST_INSERT_HEAD(&deferred, kick, next);
    return true;
}

void falcon_disk_gate_close(void)
{
    gate_closed = true;
}

bool falcon_disk_gate_is_closed(void)
{
    return gate_closed;
}

void falcon_disk_gate_open(void)
{
    gate_closed = false;
    falcon_resume_commands();
    while (!QSLIST_EMPTY(&deferred)) {
        g_autofree Kick *kick = QSLIST_FIRST(&deferred);

        QSLIST_REMOVE_HEAD(&deferred, next);
        if (runstate_is_running() && DEVICE(kick->vdev)->realized) {
            virtio_queue_notify(kick->vdev, kick->queue);
        }
        object_unref(OBJECT(kick->vdev));
    }
}

bool falcon_notifies_directly(void)
{
    return falcon_takes_checkpoints() && bql_locked();
}

typedef struct Visitor {
    void (*visit)(VirtIONetQueue *q, void *opaque);
    void *opaque;
} Visitor;

static void visit_queues(NICState *nic, void *opaque)
{
    const Visitor *visitor = opaque;
    VirtIONet *net = nic->opaque;
    int i;

    if (g_str_has_prefix(qemu_get_queue(nic)->model, "virtio-net")) {
        for (i = 0; i < (net->multiqueue ? net->max_queue_pairs : 1); i++) {
            visitor->visit(&net->vqs[i], visitor->opaque);
        }
    }
}

static void foreach_queue(void (*visit)(VirtIONetQueue *q, void *opaque),
                          void *opaque)
{
    qemu_foreach_nic(visit_queues, &(Visitor) { visit, opaque });
}

static void find_sending(VirtIONetQueue *q, void *opaque)
{
    bool *sending = opaque;

    if (q->async_tx.elem || !virtio_queue_empty(q->tx_vq)) {
        *sending = true;
    }
}

bool falcon_nics_sending(void)
{
    bool sending = false;

    foreach_queue(find_sending, &sending);
    return sending;
}

typedef struct Shift {
    int by;
    bool refused;
} Shift;

static void shift_waiting_frame(VirtIONetQueue *q, void *opaque)
{
    Shift *shift = opaque;
    VirtIODevice *vdev;
    uint16_t position;
    int index;

    if (!q->async_tx.elem) {
        return;
    }
    vdev = VIRTIO_DEVICE(q->n);
    if (virtio_vdev_has_feature(vdev, VIRTIO_F_RING_PACKED)) {
        shift->refused = true;
        return;
    }
    index = virtio_get_queue_index(q->tx_vq);
    position = virtio_queue_get_last_avail_idx(vdev, index) + shift->by;
    virtio_queue_set_last_avail_idx(vdev, index, position);
}

bool falcon_nics_before_save(Error **errp)
{
    Shift back = { .by = -1 };

    foreach_queue(shift_waiting_frame, &back);
    if (back.refused) {
        error_setg(errp, "a frame waits in a packed virtqueue");
    }
    return !back.refused;
}

void falcon_nics_after_save(void)
{
    Shift forward = { .by = 1 };

    foreach_queue(shift_waiting_frame, &forward);
}
