/*
 * Checksums and segmentation of what a guest sends
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * The header and the frame are the guest's, so every offset is checked.
 */

#include "qemu/osdep.h"
#include "net/checksum.h"
#include "net/eth.h"
#include "qemu/bswap.h"
#include "falcon-offload.h"

#define TCP_CWR 0x80

/* The guest has left the sum of the pseudo-header in the checksum field. */
static bool complete_checksum(const struct virtio_net_hdr *hdr, uint8_t *frame,
                              size_t size)
{
    size_t start = hdr->csum_start;
    size_t field = start + hdr->csum_offset;
    uint32_t sum;

    if (field + sizeof(uint16_t) > size) {
        return false;
    }
    sum = net_checksum_add(size - start, frame + start);
    stw_be_p(frame + field, net_checksum_finish_nozero(sum));
    return true;
}

/* Where the header behind the VLAN tags begins; 0 if it is not of @type. */
static size_t find_ip(const uint8_t *frame, size_t size, uint16_t type)
{
    size_t at;

    for (at = 2 * ETH_ALEN; at + 2 <= size; at += sizeof(struct vlan_header)) {
        uint16_t found = lduw_be_p(frame + at);

        if (found != ETH_P_VLAN && found != ETH_P_DVLAN) {
            return found == type ? at + 2 : 0;
        }
    }
    return 0;
}

static bool find_layout(FalconTcpLayout *at, const struct virtio_net_hdr *hdr,
                        const uint8_t *frame, size_t size)
{
    size_t ip_least = at->ipv6 ? FALCON_IP6_BYTES : FALCON_IP4_BYTES;

    at->ip = find_ip(frame, size, at->ipv6 ? ETH_P_IPV6 : ETH_P_IP);
    at->tcp = hdr->csum_start;
    if (!at->ip || at->tcp < at->ip + ip_least ||
        at->tcp + FALCON_TCP_BYTES > size ||
        hdr->csum_offset != FALCON_TCP_CHECKSUM) {
        return false;
    }
    if (!at->ipv6 && at->ip + (frame[at->ip] & 0xf) * 4 != at->tcp) {
        return false;
    }
    at->payload = at->tcp + (frame[at->tcp + FALCON_TCP_OFFSET] >> 4) * 4;
    return at->payload >= at->tcp + FALCON_TCP_BYTES &&
           at->payload <= MIN(size, FALCON_TSO_HEADERS_MAX) &&
           size - at->tcp <= UINT16_MAX;
}

bool falcon_tso_begin(FalconTso *tso, const struct virtio_net_hdr *hdr,
                      uint8_t *frame, size_t size)
{
    int type = hdr->gso_type & ~VIRTIO_NET_HDR_GSO_ECN;
    bool partial = hdr->flags & VIRTIO_NET_HDR_F_NEEDS_CSUM;

    tso->frame = frame;
    tso->size = tso->largest = size;
    tso->mss = 0;
    tso->count = 1;
    if (type == VIRTIO_NET_HDR_GSO_NONE) {
        return !partial || complete_checksum(hdr, frame, size);
    }
    tso->at.ipv6 = type == VIRTIO_NET_HDR_GSO_TCPV6;
    if ((!tso->at.ipv6 && type != VIRTIO_NET_HDR_GSO_TCPV4) || !partial ||
        !hdr->gso_size || !find_layout(&tso->at, hdr, frame, size)) {
        return false;
    }
    tso->mss = hdr->gso_size;
    tso->count = MAX(DIV_ROUND_UP(size - tso->at.payload, tso->mss), 1);
    tso->largest = MIN(size, tso->at.payload + tso->mss);
    return true;
}

/* The guest's sum of the pseudo-header has the length of the whole frame. */
static void set_tcp_checksum(FalconTso *tso, uint8_t *payload, size_t bytes)
{
    uint8_t *tcp = tso->headers + tso->at.tcp;
    size_t header_bytes = tso->at.payload - tso->at.tcp;
    uint16_t minus_whole = ~(tso->size - tso->at.tcp);
    uint32_t sum = minus_whole + header_bytes + bytes;

    sum += net_checksum_add(header_bytes, tcp);
    sum += net_checksum_add(bytes, payload);
    stw_be_p(tcp + FALCON_TCP_CHECKSUM, net_checksum_finish_nozero(sum));
}

size_t falcon_tso_frame(FalconTso *tso, size_t index, struct iovec iov[2])
{
    const FalconTcpLayout *at = &tso->at;
    size_t offset = index * tso->mss;
    uint8_t *ip, *tcp, *payload;
    size_t bytes;

    assert(index < tso->count);
    if (!tso->mss) {
        iov[0] = (struct iovec) { tso->frame, tso->size };
        iov[1] = (struct iovec) { };
        return tso->size;
    }
    ip = tso->headers + at->ip;
    tcp = tso->headers + at->tcp;
    payload = tso->frame + at->payload + offset;
    bytes = MIN(tso->mss, tso->size - at->payload - offset);

    memcpy(tso->headers, tso->frame, at->payload);
    if (!at->ipv6) {
        stw_be_p(ip + FALCON_IP4_ID, lduw_be_p(ip + FALCON_IP4_ID) + index);
    }
    falcon_set_ip_length(tso->headers, at, at->payload + bytes);
    stl_be_p(tcp + FALCON_TCP_SEQ, ldl_be_p(tcp + FALCON_TCP_SEQ) + offset);
    if (index > 0) {
        tcp[FALCON_TCP_FLAGS] &= ~TCP_CWR;
    }
    if (index + 1 < tso->count) {
        tcp[FALCON_TCP_FLAGS] &= ~(TH_FIN | TH_PUSH);
    }
    set_tcp_checksum(tso, payload, bytes);

    iov[0] = (struct iovec) { tso->headers, at->payload };
    iov[1] = (struct iovec) { payload, bytes };
    return at->payload + bytes;
}
