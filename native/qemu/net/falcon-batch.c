/*
 * Batching the responses of a guest that has a backlog of requests
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * A response that leaves alone costs a kick, an interrupt, and wake-ups of the
 * main loop and of falcond on every host.  So while other connections wait for
 * theirs, the port refuses frames for a while, as if its ring were full.  The
 * NIC keeps them in order, and virtio-net turns its kicks off.
 *
 * The delay is a share of the guest's shortest recent response time, so it
 * follows the speed of the machine and of the service.  A request is TCP data
 * for the guest, and its response the next data that the connection sends.
 *
 * Linux queues little of one connection at its NIC, so batches would throttle a
 * stream of data.  There are none while a connection streams.
 */

#include "qemu/osdep.h"
#include "migration/falcon-checkpoint.h"
#include "qemu/iov.h"
#include "qemu/timer.h"
#include "falcon-port.h"
#include "trace.h"

#define BACKLOG_MIN 2
#define DELAY_DIVISOR 2
#define DELAY_MAX_NS (4 * SCALE_MS)
/* The shortest response time grows by this share with each response. */
#define AGING_DIVISOR 8
/* So many frames without a request are a stream, for so many responses. */
#define STREAM_FRAMES 8
#define STREAM_RESPONSES 64

/* The same for both directions; NULL if @frame has no TCP data. */
static FalconExchange *exchange_of(FalconBatch *batch, const uint8_t *frame,
                                   size_t size)
{
    FalconTcpLayout at;
    unsigned int sum = 0;
    size_t i;

    if (!falcon_find_tcp_data(&at, frame, size)) {
        return NULL;
    }
    for (i = falcon_addresses_at(&at); i < at.tcp + FALCON_TCP_SEQ; i++) {
        sum += frame[i];
    }
    return &batch->exchanges[sum % ARRAY_SIZE(batch->exchanges)];
}

void falcon_batch_note_input(FalconPort *port, const uint8_t *frame,
                             size_t size)
{
    FalconExchange *exchange = exchange_of(&port->batch, frame, size);

    if (exchange) {
        *exchange = (FalconExchange) { .asked_at = get_clock() };
    }
}

/* Older requests, such as long polls, are not what keeps the guest busy. */
static int unanswered_since(const FalconBatch *batch, int64_t since)
{
    int count = 0;
    size_t i;

    for (i = 0; i < ARRAY_SIZE(batch->exchanges); i++) {
        const FalconExchange *one = &batch->exchanges[i];

        count += one->asked_at && !one->frames_sent && one->asked_at >= since;
    }
    return count;
}

static FalconExchange *exchange_of_output(FalconPort *port,
                                          const struct iovec *iov, int iovcnt)
{
    size_t skip = port->offloads.enabled ? sizeof(struct virtio_net_hdr) : 0;
    size_t size = iov_size(iov, iovcnt);
    uint8_t headers[FALCON_TCP_DATA_HEADERS];

    if (size <= skip) {
        return NULL;
    }
    iov_to_buf(iov, iovcnt, skip, headers, sizeof(headers));
    return exchange_of(&port->batch, headers, size - skip);
}

/* Returns true if the frame is a response. */
static bool note_output(FalconBatch *batch, FalconExchange *exchange,
                        int64_t now)
{
    int64_t aged = batch->quickest + batch->quickest / AGING_DIVISOR;
    int64_t took = now - exchange->asked_at;

    if (++exchange->frames_sent >= STREAM_FRAMES) {
        batch->suspended_for = STREAM_RESPONSES;
    }
    if (exchange->frames_sent > 1 || !exchange->asked_at) {
        return false;
    }
    batch->quickest = aged ? MIN(aged, took) : took;
    return true;
}

bool falcon_batch_holds(FalconPort *port, const struct iovec *iov, int iovcnt)
{
    FalconBatch *batch = &port->batch;
    FalconExchange *exchange;
    int64_t now, took, delay;

    /* QEMU offers the refused frame again only when it flushes the queue. */
    if (batch->refused) {
        batch->refused = false;
        return false;
    }
    exchange = exchange_of_output(port, iov, iovcnt);
    if (!exchange) {
        return false;
    }
    now = get_clock();
    if (!note_output(batch, exchange, now)) {
        return false;
    }
    if (batch->suspended_for) {
        batch->suspended_for--;
        return false;
    }
    took = now - exchange->asked_at;
    if (batch->open || !runstate_is_running() || falcon_checkpoint_is_due() ||
        unanswered_since(batch, now - 2 * took) < BACKLOG_MIN) {
        return false;
    }
    delay = MIN(batch->quickest / DELAY_DIVISOR, DELAY_MAX_NS);
    trace_falcon_batch_begins(port->nc->name, delay);
    timer_mod(batch->timer, now + delay);
    batch->open = true;
    batch->refused = true;
    return true;
}

static void end_batch(void *opaque)
{
    FalconPort *port = opaque;

    timer_del(port->batch.timer);
    qemu_flush_queued_packets(port->nc);
    port->batch.open = false;
}

void falcon_end_batches(void)
{
    FalconPort *port;

    QLIST_FOREACH(port, &falcon_ports, next) {
        if (port->batch.open) {
            end_batch(port);
        }
    }
}

bool falcon_has_batch(void)
{
    FalconPort *port;

    QLIST_FOREACH(port, &falcon_ports, next) {
        if (port->batch.open) {
            return true;
        }
    }
    return false;
}

void falcon_batch_init(FalconPort *port)
{
    port->batch.timer = timer_new_ns(QEMU_CLOCK_REALTIME, end_batch, port);
}
