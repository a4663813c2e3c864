/*
 * Input that goes straight from the tap to the NIC
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * See direct_mac in falcon-checkpoint-layout.h.  The segment keeps the tap's
 * virtio-net header, so nobody computes a checksum that the host has left out.
 */

#include "qemu/osdep.h"
#include "net/eth.h"
#include "qemu/bswap.h"
#include "falcon-port.h"

#define TCP_HEADER_MAX 60
/* The host has verified the segment, or has made it. */
#define CHECKED (VIRTIO_NET_HDR_F_NEEDS_CSUM | VIRTIO_NET_HDR_F_DATA_VALID)

static uint64_t mac_at(const uint8_t *bytes)
{
    return (uint32_t)ldl_le_p(bytes) | (uint64_t)lduw_le_p(bytes + 4) << 32;
}

/* The tap may have queued the frame before the guest turned an offload off. */
static bool guest_takes(const FalconOffloads *offloads,
                        const struct virtio_net_hdr *hdr,
                        const FalconTcpLayout *at)
{
    uint8_t type = at->ipv6 ? VIRTIO_NET_HDR_GSO_TCPV6 : VIRTIO_NET_HDR_GSO_TCPV4;

    if (hdr->gso_type == VIRTIO_NET_HDR_GSO_NONE &&
        !(hdr->flags & VIRTIO_NET_HDR_F_NEEDS_CSUM)) {
        return true;
    }
    return (at->ipv6 ? offloads->guest_tso6 : offloads->guest_tso4) &&
           (hdr->gso_type == VIRTIO_NET_HDR_GSO_NONE || hdr->gso_type == type);
}

/* In this order, no frame is overtaken that falcond has in its hands. */
static uint64_t permitted_mac(FalconPort *port)
{
    uint64_t mac;

    if (falcon_ring_used(&port->ingress)) {
        return 0;
    }
    smp_rmb();
    mac = qatomic_load_acquire(&port->conn.checkpoint->direct_mac);
    return falcon_ring_used(&port->deliver) ? 0 : mac;
}

/* falcond is not woken for it.  False: there is no room. */
static bool report(FalconPort *port, const uint8_t *frame,
                   const FalconTcpLayout *at)
{
    uint8_t bytes[ETH_HLEN + FALCON_IP6_BYTES + TCP_HEADER_MAX + 1];
    struct iovec iov = { .iov_base = bytes, .iov_len = at->payload + 1 };
    uint64_t mark = cpu_to_le64(FALCON_DIRECT_REPORT_MAC);

    memcpy(bytes, frame, iov.iov_len);
    memcpy(bytes, &mark, ETH_ALEN);
    falcon_set_ip_length(bytes, at, iov.iov_len);
    return falcon_ring_produce(&port->egress, &iov, 1, iov.iov_len) ==
           FALCON_RING_DONE;
}

bool falcon_deliver_directly(FalconPort *port, uint8_t *buf, size_t size)
{
    uint8_t *frame = buf + sizeof(struct virtio_net_hdr);
    size_t bytes = size - sizeof(struct virtio_net_hdr);
    uint64_t mac = permitted_mac(port);
    struct virtio_net_hdr hdr;
    FalconTcpLayout at;

    memcpy(&hdr, buf, sizeof(hdr));
    if (!mac || !port->running || port->egress_blocked ||
        !falcon_find_tcp_data(&at, frame, bytes) || mac_at(frame) != mac ||
        mac_at(frame + ETH_ALEN) == mac ||
        !guest_takes(&port->offloads, &hdr, &at) ||
        !(hdr.flags & CHECKED || falcon_tcp_is_intact(&at, frame, bytes)) ||
        !qemu_can_send_packet(port->nc) || !report(port, frame, &at)) {
        return false;
    }
    /* A guest without receive offloads must not get DATA_VALID. */
    buf[offsetof(struct virtio_net_hdr, flags)] &= VIRTIO_NET_HDR_F_NEEDS_CSUM;
    falcon_batch_note_input(port, frame, bytes);
    /* A full NIC has QEMU queue it, and later frames then go to falcond. */
    qemu_send_packet(port->nc, buf, size);
    return true;
}
