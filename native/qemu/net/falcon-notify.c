/*
 * What the ports report to falcond between two iterations of the main loop
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#include "qemu/osdep.h"
#include "migration/falcon-checkpoint.h"
#include "qemu/error-report.h"
#include "qemu/main-loop.h"
#include "system/cpus.h"
#include "system/runstate.h"
#include "falcon-port.h"

static void falcon_ring_doorbell(FalconPort *port)
{
    const uint64_t one = 1;
    ssize_t len = TEMP_FAILURE_RETRY(write(port->conn.to_falcond, &one,
                                           sizeof(one)));

    /* EAGAIN means that it has been ringing for very long already. */
    if (len < 0 && errno != EAGAIN) {
        error_report("falcon: netdev '%s': cannot ring falcond: %s",
                     port->nc->name, strerror(errno));
        falcon_disconnect_port(port);
    }
}

/* After a publication: wake falcond up if its @waiting word says so. */
static void falcon_wake(FalconPort *port, uint32_t *waiting)
{
    /* Pairs with the barrier of a falcond that arms its word and looks again */
    smp_mb();
    if (qatomic_read(waiting) && qatomic_xchg(waiting, 0)) {
        falcon_ring_doorbell(port);
    }
}

void falcon_wake_soon(FalconPort *port, FalconRingEnd *end, uint32_t *waiting)
{
    if (qemu_in_vcpu_thread() || !runstate_is_running()) {
        falcon_wake(port, waiting);
    } else {
        end->wake = waiting;
    }
}

void falcon_end_bursts(void)
{
    FalconPort *port;
    int i;

    QLIST_FOREACH(port, &falcon_ports, next) {
        FalconRingEnd *ends[] = { &port->egress, &port->ingress,
                                  &port->deliver };

        for (i = 0; i < ARRAY_SIZE(ends); i++) {
            if (ends[i]->wake) {
                falcon_wake(port, g_steal_pointer(&ends[i]->wake));
            }
        }
    }
}

static bool falcon_has_new_output(void)
{
    FalconPort *port;

    QLIST_FOREACH(port, &falcon_ports, next) {
        if (port->egress.wake) {
            return true;
        }
    }
    return false;
}

static void falcon_main_loop_poll(Notifier *notifier, void *data)
{
    MainLoopPoll *poll = data;

    if (poll->state == MAIN_LOOP_POLL_FILL) {
        /* An idle guest adds nothing to a batch. */
        if (falcon_has_batch() && falcon_vcpus_idle()) {
            falcon_end_batches();
        }
        /* Then falcond wakes once, for the output and its checkpoint. */
        if (!falcon_checkpoint_accept_offer(falcon_has_new_output())) {
            falcon_end_bursts();
        }
        falcon_checkpoint_poll(&poll->timeout);
        /* That may have had the NICs send. */
        falcon_end_bursts();
    }
}

void falcon_watch_main_loop(void)
{
    static Notifier notifier;

    if (!notifier.notify) {
        notifier.notify = falcon_main_loop_poll;
        main_loop_poll_add_notifier(&notifier);
    }
}

bool falcon_all_delivered(void)
{
    FalconPort *port;

    QLIST_FOREACH(port, &falcon_ports, next) {
        if (falcon_ring_used(&port->deliver)) {
            return false;
        }
    }
    return true;
}

void falcon_publish_ring_positions(void)
{
    FalconPort *port;

    QLIST_FOREACH(port, &falcon_ports, next) {
        port->conn.checkpoint->deliver_head = port->deliver.position;
        port->conn.checkpoint->egress_tail = port->egress.position;
    }
}

void falcon_ring_for_checkpoint(void)
{
    FalconPort *port;

    QLIST_FOREACH(port, &falcon_ports, next) {
        /* falcond looks at all rings when it wakes. */
        port->egress.wake = NULL;
        if (port->conn.staging.capacity) {
            falcon_ring_doorbell(port);
        }
    }
}
