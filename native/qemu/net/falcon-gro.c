/*
 * Merging consecutive TCP segments on their way to the guest
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Only segments that already wait in the deliver ring are merged, so none is
 * delayed.  They must be intact, and differ in nothing but their place in the
 * stream: a guest that forwards the frame cuts it into the same segments again.
 */

#include "qemu/osdep.h"
#include "net/checksum.h"
#include "net/eth.h"
#include "qemu/bswap.h"
#include "net/falcon-checkpoint-layout.h"
#include "falcon-offload.h"
#include "falcon-ring.h"

QEMU_BUILD_BUG_ON(ETH_HLEN + UINT16_MAX > FALCON_FRAME_MAX_BYTES);

static bool is_pushed(const FalconTcpLayout *at, const uint8_t *frame)
{
    return frame[at->tcp + FALCON_TCP_FLAGS] & TH_PUSH;
}

static uint32_t pseudo_header_sum(const FalconTcpLayout *at, uint8_t *frame,
                                  size_t size)
{
    size_t from = falcon_addresses_at(at);

    return net_checksum_add(at->tcp - from, frame + from) + IP_PROTO_TCP +
           (size - at->tcp);
}

bool falcon_tcp_is_intact(const FalconTcpLayout *at, uint8_t *frame, size_t size)
{
    uint32_t sum = pseudo_header_sum(at, frame, size) +
                   falcon_checksum_add(size - at->tcp, frame + at->tcp);

    return !net_checksum_finish(sum) &&
           (at->ipv6 || !net_raw_checksum(frame + at->ip, FALCON_IP4_BYTES));
}

static bool same(const FalconGro *gro, const uint8_t *next, size_t from,
                 size_t to)
{
    return !memcmp(gro->frame + from, next + from, to - from);
}

static bool ip_continues(const FalconGro *gro, const uint8_t *next)
{
    size_t ip = gro->at.ip;
    uint16_t id;

    if (gro->at.ipv6) {
        return same(gro, next, 0, ip + FALCON_IP6_LENGTH) &&
               same(gro, next, ip + FALCON_IP6_PROTOCOL, gro->at.tcp);
    }
    id = lduw_be_p(gro->frame + ip + FALCON_IP4_ID) + gro->count;
    return same(gro, next, 0, ip + FALCON_IP4_LENGTH) &&
           same(gro, next, ip + FALCON_IP4_FRAGMENT,
                ip + FALCON_IP4_CHECKSUM) &&
           same(gro, next, ip + FALCON_IP4_ADDRESSES, gro->at.tcp) &&
           /* The id matters only to a packet that may be fragmented. */
           (lduw_be_p(next + ip + FALCON_IP4_ID) == id ||
            lduw_be_p(next + ip + FALCON_IP4_FRAGMENT) == IP_DF);
}

static bool tcp_continues(const FalconGro *gro, const uint8_t *next)
{
    size_t tcp = gro->at.tcp;
    uint32_t seq = ldl_be_p(gro->frame + tcp + FALCON_TCP_SEQ) +
                   (gro->size - gro->at.payload);

    return same(gro, next, tcp, tcp + FALCON_TCP_SEQ) &&
           (uint32_t)ldl_be_p(next + tcp + FALCON_TCP_SEQ) == seq &&
           same(gro, next, tcp + FALCON_TCP_ACK, tcp + FALCON_TCP_FLAGS) &&
           same(gro, next, tcp + FALCON_TCP_WINDOW,
                tcp + FALCON_TCP_CHECKSUM) &&
           same(gro, next, tcp + FALCON_TCP_URGENT, gro->at.payload);
}

static bool takes_large(const FalconGro *gro, const FalconOffloads *offloads)
{
    return gro->at.ipv6 ? offloads->guest_tso6 : offloads->guest_tso4;
}

/* falcond has verified its checksums. */
static bool begin_large(FalconGro *gro, const FalconOffloads *offloads)
{
    FalconLargeFrame trailer;
    size_t size = gro->size - sizeof(trailer);

    if (gro->size < FALCON_LARGE_FRAME_MSS_MIN) {
        return false;
    }
    memcpy(&trailer, gro->frame + size, sizeof(trailer));
    if (trailer.magic != FALCON_LARGE_FRAME_MAGIC ||
        trailer.mss < FALCON_LARGE_FRAME_MSS_MIN ||
        !falcon_find_tcp_data(&gro->at, gro->frame, size)) {
        return false;
    }
    gro->size = size;
    gro->mss = trailer.mss;
    /* It may have waited in the ring while the guest turned the offload off. */
    if (takes_large(gro, offloads)) {
        gro->count = DIV_ROUND_UP(size - gro->at.payload, gro->mss);
    }
    return true;
}

void falcon_gro_begin(FalconGro *gro, const FalconOffloads *offloads,
                      uint8_t *frame, size_t size)
{
    *gro = (FalconGro) { .frame = frame, .size = size, .count = 1 };
    if (!begin_large(gro, offloads) &&
        falcon_find_tcp_data(&gro->at, frame, size) &&
        !is_pushed(&gro->at, frame)) {
        gro->mss = size - gro->at.payload;
        gro->open = takes_large(gro, offloads);
    }
}

bool falcon_gro_add(FalconGro *gro, uint8_t *next, size_t size)
{
    FalconTcpLayout at;
    size_t bytes;

    assert(gro->open);
    if (!falcon_find_tcp_data(&at, next, size) ||
        at.payload != gro->at.payload) {
        return false;
    }
    bytes = size - at.payload;
    /* The guest does not check a merged frame. */
    if (bytes > gro->mss || gro->size + bytes - at.ip > UINT16_MAX ||
        !ip_continues(gro, next) || !tcp_continues(gro, next) ||
        !falcon_tcp_is_intact(&at, next, size) ||
        (gro->count == 1 && !falcon_tcp_is_intact(&at, gro->frame, gro->size))) {
        return false;
    }
    memcpy(gro->frame + gro->size, next + at.payload, bytes);
    gro->frame[at.tcp + FALCON_TCP_FLAGS] = next[at.tcp + FALCON_TCP_FLAGS];
    gro->size += bytes;
    gro->count++;
    gro->open = bytes == gro->mss && !is_pushed(&at, next);
    return true;
}

size_t falcon_gro_end(FalconGro *gro, struct virtio_net_hdr *hdr)
{
    const FalconTcpLayout *at = &gro->at;
    uint32_t sum;

    if (gro->count == 1) {
        *hdr = (struct virtio_net_hdr) { };
        return gro->size;
    }
    falcon_set_ip_length(gro->frame, at, gro->size);
    sum = pseudo_header_sum(at, gro->frame, gro->size);
    stw_be_p(gro->frame + at->tcp + FALCON_TCP_CHECKSUM,
             ~net_checksum_finish(sum));
    *hdr = (struct virtio_net_hdr) {
        .flags = VIRTIO_NET_HDR_F_NEEDS_CSUM,
        .gso_type = at->ipv6 ? VIRTIO_NET_HDR_GSO_TCPV6
                             : VIRTIO_NET_HDR_GSO_TCPV4,
        .hdr_len = at->payload,
        .gso_size = gro->mss,
        .csum_start = at->tcp,
        .csum_offset = FALCON_TCP_CHECKSUM,
    };
    return gro->size;
}
