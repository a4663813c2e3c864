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
/* QEMU 7.2 has no name for it. */
#define GSO_UDP_SEGMENTS 5
#define FRAGMENT_UNIT 8
#define IP4_MORE_FRAGMENTS 0x2000

/* The fragment header of IPv6 */
enum {
    FRAGMENT_OFFSET = 2,
    FRAGMENT_ID = 4,
    FRAGMENT_BYTES = 8,
};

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

static bool find_layout(FalconTso *tso, const struct virtio_net_hdr *hdr)
{
    FalconTcpLayout *at = &tso->at;
    const uint8_t *frame = tso->frame;
    size_t size = tso->size;
    bool tcp = tso->cut == FALCON_CUT_TCP;
    size_t ip_least = at->ipv6 ? FALCON_IP6_BYTES : FALCON_IP4_BYTES;
    size_t least = tcp ? FALCON_TCP_BYTES : FALCON_UDP_BYTES;

    at->ip = find_ip(frame, size, at->ipv6 ? ETH_P_IPV6 : ETH_P_IP);
    at->tcp = hdr->csum_start;
    if (!at->ip || at->tcp < at->ip + ip_least || at->tcp + least > size ||
        hdr->csum_offset != (tcp ? FALCON_TCP_CHECKSUM : FALCON_UDP_CHECKSUM)) {
        return false;
    }
    if (!at->ipv6 && at->ip + (frame[at->ip] & 0xf) * 4 != at->tcp) {
        return false;
    }
    at->payload = at->tcp +
        (tcp ? (frame[at->tcp + FALCON_TCP_OFFSET] >> 4) * 4 : least);
    return at->payload >= at->tcp + least &&
           at->payload <= MIN(size, FALCON_TSO_HEADERS_MAX) &&
           size - at->tcp <= UINT16_MAX;
}

static bool choose_cut(FalconTso *tso, int type)
{
    switch (type) {
    case VIRTIO_NET_HDR_GSO_TCPV4:
    case VIRTIO_NET_HDR_GSO_TCPV6:
        tso->cut = FALCON_CUT_TCP;
        tso->at.ipv6 = type == VIRTIO_NET_HDR_GSO_TCPV6;
        return true;
    case VIRTIO_NET_HDR_GSO_UDP:
    case GSO_UDP_SEGMENTS:
        tso->cut = type == GSO_UDP_SEGMENTS ? FALCON_CUT_DATAGRAMS
                                            : FALCON_CUT_FRAGMENTS;
        tso->at.ipv6 = find_ip(tso->frame, tso->size, ETH_P_IPV6);
        return true;
    default:
        return false;
    }
}

/* The UDP header is payload of the first fragment. */
static bool plan_fragments(FalconTso *tso, const struct virtio_net_hdr *hdr)
{
    FalconTcpLayout *at = &tso->at;

    at->payload = at->tcp;
    tso->mss = ROUND_DOWN(tso->mss, FRAGMENT_UNIT);
    return tso->mss && (!at->ipv6 || at->tcp == at->ip + FALCON_IP6_BYTES) &&
           falcon_complete_checksum(hdr, tso->frame, tso->size);
}

static size_t header_bytes(const FalconTso *tso)
{
    bool extended = tso->cut == FALCON_CUT_FRAGMENTS && tso->at.ipv6;

    return tso->at.payload + (extended ? FRAGMENT_BYTES : 0);
}

bool falcon_tso_begin(FalconTso *tso, const struct virtio_net_hdr *hdr,
                      uint8_t *frame, size_t size)
{
    int type = hdr->gso_type & ~VIRTIO_NET_HDR_GSO_ECN;
    bool partial = hdr->flags & VIRTIO_NET_HDR_F_NEEDS_CSUM;
    size_t payload_bytes;

    tso->frame = frame;
    tso->size = tso->largest = size;
    tso->mss = 0;
    tso->count = 1;
    if (type == VIRTIO_NET_HDR_GSO_NONE) {
        return !partial || falcon_complete_checksum(hdr, frame, size);
    }
    tso->mss = hdr->gso_size;
    if (!choose_cut(tso, type) || !partial || !tso->mss ||
        !find_layout(tso, hdr)) {
        return false;
    }
    if (tso->cut == FALCON_CUT_FRAGMENTS && !plan_fragments(tso, hdr)) {
        return false;
    }
    payload_bytes = size - tso->at.payload;
    tso->count = MAX(DIV_ROUND_UP(payload_bytes, tso->mss), 1);
    tso->largest = header_bytes(tso) + MIN(payload_bytes, tso->mss);
    return true;
}

/* The guest's sum of the pseudo-header has the length of the whole frame. */
static void set_checksum(FalconTso *tso, size_t field, uint8_t *payload,
                         size_t bytes)
{
    uint8_t *header = tso->headers + tso->at.tcp;
    size_t own_bytes = tso->at.payload - tso->at.tcp;
    uint16_t minus_whole = ~(tso->size - tso->at.tcp);
    uint32_t sum = minus_whole + own_bytes + bytes;

    sum += net_checksum_add(own_bytes, header);
    sum += falcon_checksum_add(bytes, payload);
    stw_be_p(header + field, net_checksum_finish_nozero(sum));
}

static void make_segment(FalconTso *tso, size_t index, uint8_t *payload,
                         size_t bytes)
{
    uint8_t *tcp = tso->headers + tso->at.tcp;

    stl_be_p(tcp + FALCON_TCP_SEQ,
             ldl_be_p(tcp + FALCON_TCP_SEQ) + index * tso->mss);
    if (index > 0) {
        tcp[FALCON_TCP_FLAGS] &= ~TCP_CWR;
    }
    if (index + 1 < tso->count) {
        tcp[FALCON_TCP_FLAGS] &= ~(TH_FIN | TH_PUSH);
    }
    set_checksum(tso, FALCON_TCP_CHECKSUM, payload, bytes);
}

static void make_datagram(FalconTso *tso, uint8_t *payload, size_t bytes)
{
    stw_be_p(tso->headers + tso->at.tcp + FALCON_UDP_LENGTH,
             FALCON_UDP_BYTES + bytes);
    set_checksum(tso, FALCON_UDP_CHECKSUM, payload, bytes);
}

static void make_fragment(FalconTso *tso, size_t index)
{
    uint8_t *ip = tso->headers + tso->at.ip;
    uint8_t *fragment = tso->headers + tso->at.payload;
    size_t offset = index * tso->mss;
    bool more = index + 1 < tso->count;

    if (!tso->at.ipv6) {
        stw_be_p(ip + FALCON_IP4_FRAGMENT,
                 offset / FRAGMENT_UNIT | (more ? IP4_MORE_FRAGMENTS : 0));
        return;
    }
    stw_be_p(fragment, ip[FALCON_IP6_PROTOCOL] << 8);
    stw_be_p(fragment + FRAGMENT_OFFSET, offset | more);
    /* Length and checksum: a counter would be state that no checkpoint has. */
    stl_be_p(fragment + FRAGMENT_ID,
             ldl_be_p(tso->frame + tso->at.tcp + FALCON_UDP_LENGTH));
    ip[FALCON_IP6_PROTOCOL] = IP6_FRAGMENT;
}

size_t falcon_tso_frame(FalconTso *tso, size_t index, struct iovec iov[2])
{
    const FalconTcpLayout *at = &tso->at;
    size_t offset = index * tso->mss;
    uint8_t *ip, *payload;
    size_t bytes;

    assert(index < tso->count);
    if (!tso->mss) {
        iov[0] = (struct iovec) { tso->frame, tso->size };
        iov[1] = (struct iovec) { };
        return tso->size;
    }
    ip = tso->headers + at->ip;
    payload = tso->frame + at->payload + offset;
    bytes = MIN(tso->mss, tso->size - at->payload - offset);

    memcpy(tso->headers, tso->frame, at->payload);
    if (!at->ipv6 && tso->cut != FALCON_CUT_FRAGMENTS) {
        stw_be_p(ip + FALCON_IP4_ID, lduw_be_p(ip + FALCON_IP4_ID) + index);
    }
    switch (tso->cut) {
    case FALCON_CUT_TCP:
        make_segment(tso, index, payload, bytes);
        break;
    case FALCON_CUT_DATAGRAMS:
        make_datagram(tso, payload, bytes);
        break;
    case FALCON_CUT_FRAGMENTS:
        make_fragment(tso, index);
        break;
    }
    falcon_set_ip_length(tso->headers, at, header_bytes(tso) + bytes);

    iov[0] = (struct iovec) { tso->headers, header_bytes(tso) };
    iov[1] = (struct iovec) { payload, bytes };
    return header_bytes(tso) + bytes;
}
