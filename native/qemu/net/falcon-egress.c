/*
 * What a guest sends, on its way into the egress ring
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#include "qemu/osdep.h"
#include "qemu/error-report.h"
#include "qemu/iov.h"
#include "falcon-port.h"
#include "trace.h"

/* A frame in more pieces is cut.  Linux makes 19 at most. */
#define LARGE_FRAME_PIECES 64

static bool falcon_egress_has_room(FalconPort *port, size_t count, size_t size)
{
    FalconRingResult result = falcon_ring_has_room_for(&port->egress, count,
                                                       size);

    if (result == FALCON_RING_CORRUPT) {
        falcon_corrupt(port, &port->egress);
    }
    return result == FALCON_RING_DONE;
}

/* If there is no room, falcond has been asked to ring when there is. */
static bool falcon_egress_ready(FalconPort *port, size_t count, size_t size)
{
    uint32_t *waiting = &port->egress.shared->producer_waiting;

    if (falcon_egress_has_room(port, count, size)) {
        return true;
    }
    falcon_arm(waiting);
    if (falcon_egress_has_room(port, count, size)) {
        qatomic_set(waiting, 0);
        return true;
    }
    trace_falcon_egress_full(port->nc->name, port->egress.frames);
    port->egress_blocked = true;
    return false;
}

static void falcon_egress_put(FalconPort *port, const struct iovec *iov,
                              int iovcnt, size_t size)
{
    /* The caller has looked for room, and room only grows. */
    if (falcon_ring_produce(&port->egress, iov, iovcnt, size) !=
        FALCON_RING_DONE) {
        falcon_corrupt(port, &port->egress);
    }
    falcon_wake_soon(port, &port->egress,
                     &port->egress.shared->consumer_waiting);
}

/*
 * Describe a large TCP frame that falcond takes whole.  Its headers are copied
 * to scratch[], where the guest cannot change them.  False: it has to be cut.
 */
static bool falcon_stays_whole(FalconPort *port, FalconTso *tso,
                               const struct virtio_net_hdr *hdr,
                               const struct iovec *iov, int iovcnt,
                               size_t bytes)
{
    FalconTcpLayout at;

    if (!qatomic_read(&port->conn.checkpoint->large_frames) ||
        (hdr->gso_type != VIRTIO_NET_HDR_GSO_TCPV4 &&
         hdr->gso_type != VIRTIO_NET_HDR_GSO_TCPV6) ||
        hdr->gso_size < FALCON_LARGE_FRAME_MSS_MIN ||
        iovcnt > LARGE_FRAME_PIECES || bytes > UINT16_MAX) {
        return false;
    }
    iov_to_buf(iov, iovcnt, sizeof(*hdr), port->scratch,
               FALCON_TSO_HEADERS_MAX);
    return falcon_find_tcp_data(&at, port->scratch, bytes) &&
           at.tcp == hdr->csum_start &&
           falcon_tso_begin(tso, hdr, port->scratch, bytes) && tso->count > 1;
}

/* False: there is no room. */
static bool falcon_egress_whole(FalconPort *port, const FalconTso *tso,
                                const struct iovec *iov, int iovcnt)
{
    FalconLargeFrame trailer = { FALCON_LARGE_FRAME_MAGIC, tso->mss };
    struct iovec parts[LARGE_FRAME_PIECES + 2];
    size_t headers = tso->at.payload;
    int count = 0;

    if (!falcon_egress_ready(port, 1, tso->size + sizeof(trailer))) {
        return false;
    }
    falcon_set_ip_length(tso->frame, &tso->at, tso->size);
    parts[count++] = (struct iovec) { tso->frame, headers };
    count += iov_copy(parts + count, LARGE_FRAME_PIECES, iov, iovcnt,
                      sizeof(struct virtio_net_hdr) + headers,
                      tso->size - headers);
    parts[count++] = (struct iovec) { &trailer, sizeof(trailer) };
    falcon_egress_put(port, parts, count, tso->size + sizeof(trailer));
    return true;
}

/*
 * All segments of a frame enter the ring or none, so that no checkpoint falls
 * between them.  A frame that makes no sense is dropped, as a NIC would.
 */
static ssize_t falcon_egress_offloaded(FalconPort *port,
                                       const struct iovec *iov, int iovcnt,
                                       size_t size)
{
    struct virtio_net_hdr hdr;
    FalconTso tso;
    size_t bytes, i;

    if (size <= sizeof(hdr)) {
        return size;
    }
    iov_to_buf(iov, iovcnt, 0, &hdr, sizeof(hdr));
    if (falcon_stays_whole(port, &tso, &hdr, iov, iovcnt, size - sizeof(hdr))) {
        return falcon_egress_whole(port, &tso, iov, iovcnt) ? size : 0;
    }
    bytes = iov_to_buf(iov, iovcnt, sizeof(hdr), port->scratch,
                       size - sizeof(hdr));
    if (!falcon_tso_begin(&tso, &hdr, port->scratch, bytes) ||
        !falcon_ring_can_hold(&port->egress, tso.count, tso.largest)) {
        return size;
    }
    if (!falcon_egress_ready(port, tso.count, tso.largest)) {
        return 0;
    }
    for (i = 0; i < tso.count; i++) {
        struct iovec parts[2];

        bytes = falcon_tso_frame(&tso, i, parts);
        falcon_egress_put(port, parts, ARRAY_SIZE(parts), bytes);
    }
    return size;
}

ssize_t falcon_egress(FalconPort *port, const struct iovec *iov, int iovcnt)
{
    size_t size = iov_size(iov, iovcnt);

    if (size == 0 || port->released) {
        return -1;
    }
    if (falcon_is_frozen()) {
        return size;
    }
    if (size > FALCON_FRAME_MAX_BYTES) {
        warn_report_once("falcon: netdev '%s': dropped a frame of %zu bytes, "
                         "more than %u", port->nc->name, size,
                         FALCON_FRAME_MAX_BYTES);
        return size;
    }
    if (falcon_batch_holds(port, iov, iovcnt)) {
        return 0;
    }
    if (port->offloads.enabled) {
        return falcon_egress_offloaded(port, iov, iovcnt, size);
    }
    if (!falcon_egress_ready(port, 1, size)) {
        return 0;
    }
    falcon_egress_put(port, iov, iovcnt, size);
    return size;
}

void falcon_egress_retry(FalconPort *port)
{
    if (port->egress_blocked) {
        port->egress_blocked = false;
        qemu_flush_queued_packets(port->nc);
    }
}
