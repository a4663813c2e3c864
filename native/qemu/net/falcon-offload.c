/*
 * What a port with offloads looks like to its NIC
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * The rings carry no virtio-net header, whether or not the tap has one.  So the
 * net client answers the NIC in the tap's place.
 */

#include "qemu/osdep.h"
#include "net/checksum.h"
#include "net/eth.h"
#include "qemu/bswap.h"
#include "falcon-compat.h"
#include "falcon-offload.h"
#include "falcon-port.h"

#define IP4_PLAIN 0x45          /* version 4, no options */

static bool yes(NetClientState *nc)
{
    return true;
}

/* virtio-net converts between this header and the longer ones of a guest. */
static bool has_vnet_hdr_len(NetClientState *nc, int len)
{
    return len == sizeof(struct virtio_net_hdr);
}

static void set_offload(NetClientState *nc, int csum, int tso4, int tso6,
                        FALCON_OTHER_OFFLOADS)
{
    FalconOffloads *offloads = container_of(nc->info, FalconOffloads, info);

    offloads->guest_tso4 = csum && tso4;
    offloads->guest_tso6 = csum && tso6;
    falcon_publish_offloads(container_of(offloads, FalconPort, offloads));
}

#if QEMU_VERSION_MAJOR < 10
/* Later versions add the header to QEMU's own announcements themselves. */
static ssize_t receive_raw(NetClientState *nc, const uint8_t *buf, size_t size)
{
    struct virtio_net_hdr hdr = { };
    const struct iovec iov[] = {
        { .iov_base = &hdr, .iov_len = sizeof(hdr) },
        { .iov_base = (void *)buf, .iov_len = size },
    };

    return nc->info->receive_iov(nc, iov, ARRAY_SIZE(iov));
}
#endif

void falcon_offloads_enable(FalconOffloads *offloads, NetClientState *nc,
                            bool udp)
{
    offloads->info = (NetClientInfo) {
        .type = nc->info->type,
        .size = nc->info->size,
        .receive = nc->info->receive,
        .receive_iov = nc->info->receive_iov,
#if QEMU_VERSION_MAJOR < 10
        .receive_raw = receive_raw,
#else
        .has_uso = udp ? yes : NULL,
#endif
        .has_ufo = udp ? yes : NULL,
        .poll = nc->info->poll,
        .cleanup = nc->info->cleanup,
        .has_vnet_hdr = yes,
        .has_vnet_hdr_len = has_vnet_hdr_len,
        .set_offload = set_offload,
    };
    offloads->tap_info = nc->info;
    offloads->enabled = true;
    nc->info = &offloads->info;
    nc->vnet_hdr_len = sizeof(struct virtio_net_hdr);
}

bool falcon_find_tcp_data(FalconTcpLayout *at, const uint8_t *frame,
                          size_t size)
{
    const uint8_t *ip = frame + ETH_HLEN;
    uint16_t type;
    bool whole;

    if (size <= ETH_HLEN + FALCON_IP4_BYTES + FALCON_TCP_BYTES) {
        return false;
    }
    type = lduw_be_p(frame + 2 * ETH_ALEN);
    at->ipv6 = type == ETH_P_IPV6;
    at->ip = ETH_HLEN;
    at->tcp = at->ip + (at->ipv6 ? FALCON_IP6_BYTES : FALCON_IP4_BYTES);
    if (at->ipv6) {
        whole = ip[FALCON_IP6_PROTOCOL] == IP_PROTO_TCP &&
                lduw_be_p(ip + FALCON_IP6_LENGTH) == size - at->tcp;
    } else {
        whole = type == ETH_P_IP && ip[0] == IP4_PLAIN &&
                ip[FALCON_IP4_PROTOCOL] == IP_PROTO_TCP &&
                !(lduw_be_p(ip + FALCON_IP4_FRAGMENT) & ~IP_DF) &&
                lduw_be_p(ip + FALCON_IP4_LENGTH) == size - at->ip;
    }
    if (!whole || size <= at->tcp + FALCON_TCP_BYTES) {
        return false;
    }
    at->payload = at->tcp + (frame[at->tcp + FALCON_TCP_OFFSET] >> 4) * 4;
    return at->payload >= at->tcp + FALCON_TCP_BYTES && at->payload < size &&
           (frame[at->tcp + FALCON_TCP_FLAGS] & ~TH_PUSH) == TH_ACK;
}

size_t falcon_addresses_at(const FalconTcpLayout *at)
{
    return at->ip + (at->ipv6 ? FALCON_IP6_ADDRESSES : FALCON_IP4_ADDRESSES);
}

uint32_t falcon_checksum_add(size_t size, uint8_t *bytes)
{
    uint64_t sum = 0;
    uint64_t word;

    for (; size >= sizeof(word); size -= sizeof(word), bytes += sizeof(word)) {
        word = ldq_he_p(bytes);
        sum += (word & UINT32_MAX) + (word >> 32);
    }
    while (sum > UINT16_MAX) {
        sum = (sum & UINT16_MAX) + (sum >> 16);
    }
    return be16_to_cpu(sum) + net_checksum_add(size, bytes);
}

bool falcon_complete_checksum(const struct virtio_net_hdr *hdr, uint8_t *frame,
                              size_t size)
{
    size_t start = hdr->csum_start;
    size_t field = start + hdr->csum_offset;
    uint32_t sum;

    if (field + sizeof(uint16_t) > size) {
        return false;
    }
    sum = falcon_checksum_add(size - start, frame + start);
    stw_be_p(frame + field, net_checksum_finish_nozero(sum));
    return true;
}

size_t falcon_complete_input(const struct virtio_net_hdr *hdr, uint8_t *frame,
                             size_t size)
{
    FalconLargeFrame trailer = { FALCON_LARGE_FRAME_MAGIC, hdr->gso_size };

    if (hdr->flags & VIRTIO_NET_HDR_F_NEEDS_CSUM) {
        falcon_complete_checksum(hdr, frame, size);
    }
    /* Without a trailer falcond cuts it as it does a reassembled segment. */
    if ((hdr->gso_type != VIRTIO_NET_HDR_GSO_TCPV4 &&
         hdr->gso_type != VIRTIO_NET_HDR_GSO_TCPV6) ||
        trailer.mss < FALCON_LARGE_FRAME_MSS_MIN || size > UINT16_MAX) {
        return size;
    }
    memcpy(frame + size, &trailer, sizeof(trailer));
    return size + sizeof(trailer);
}

void falcon_set_ip_length(uint8_t *frame, const FalconTcpLayout *at,
                          size_t size)
{
    uint8_t *ip = frame + at->ip;

    if (at->ipv6) {
        stw_be_p(ip + FALCON_IP6_LENGTH, size - at->ip - FALCON_IP6_BYTES);
        return;
    }
    stw_be_p(ip + FALCON_IP4_LENGTH, size - at->ip);
    stw_be_p(ip + FALCON_IP4_CHECKSUM, 0);
    stw_be_p(ip + FALCON_IP4_CHECKSUM, net_raw_checksum(ip, at->tcp - at->ip));
}
