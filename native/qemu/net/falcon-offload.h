/*
 * Checksum and segmentation offloads of a Falcon port
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * The guest pays for each frame, so it exchanges TCP data with its NIC in
 * frames of up to 64 KiB, behind a virtio-net header.  A large frame from the
 * tap stays whole, and the port merges consecutive segments on their way in.
 * On their way out it cuts large frames, except TCP output that no backup
 * compares, which falcond may ask to get whole.
 */

#ifndef NET_FALCON_OFFLOAD_H
#define NET_FALCON_OFFLOAD_H

#include "net/net.h"
#include "standard-headers/linux/virtio_net.h"

/* Offsets in the IPv4, IPv6, TCP and UDP headers */
enum {
    FALCON_IP4_LENGTH = 2,
    FALCON_IP4_ID = 4,
    FALCON_IP4_FRAGMENT = 6,
    FALCON_IP4_PROTOCOL = 9,
    FALCON_IP4_CHECKSUM = 10,
    FALCON_IP4_ADDRESSES = 12,
    FALCON_IP4_BYTES = 20,

    FALCON_IP6_LENGTH = 4,
    FALCON_IP6_PROTOCOL = 6,
    FALCON_IP6_ADDRESSES = 8,
    FALCON_IP6_BYTES = 40,

    FALCON_TCP_SEQ = 4,
    FALCON_TCP_ACK = 8,
    FALCON_TCP_OFFSET = 12,
    FALCON_TCP_FLAGS = 13,
    FALCON_TCP_WINDOW = 14,
    FALCON_TCP_CHECKSUM = 16,
    FALCON_TCP_URGENT = 18,
    FALCON_TCP_BYTES = 20,

    FALCON_UDP_LENGTH = 4,
    FALCON_UDP_CHECKSUM = 6,
    FALCON_UDP_BYTES = 8,
};

/* Where the parts of a frame begin.  With UDP, @tcp is that header. */
typedef struct FalconTcpLayout {
    bool ipv6;
    size_t ip;
    size_t tcp;
    size_t payload;
} FalconTcpLayout;

/* The NIC's peer: the tap, which now takes a virtio-net header. */
typedef struct FalconOffloads {
    NetClientInfo info;
    NetClientInfo *tap_info;    /* what it stands in for */
    bool enabled;
    bool guest_tso4;            /* the guest accepts large frames */
    bool guest_tso6;
} FalconOffloads;

/* Before a NIC is connected to @nc, whose info is then that of @offloads. */
void falcon_offloads_enable(FalconOffloads *offloads, NetClientState *nc,
                            bool udp);

/* What falcon_find_tcp_data() reads of a frame, at most. */
#define FALCON_TCP_DATA_HEADERS (14 + FALCON_IP6_BYTES + FALCON_TCP_BYTES)

/* True for an untagged, unfragmented segment with data and no special flag. */
bool falcon_find_tcp_data(FalconTcpLayout *at, const uint8_t *frame,
                          size_t size);

/* Where the two addresses begin.  In such a segment the ports follow them. */
size_t falcon_addresses_at(const FalconTcpLayout *at);

/* Whether the IP and TCP checksums are right. */
bool falcon_tcp_is_intact(const FalconTcpLayout *at, uint8_t *frame, size_t size);

/* As net_checksum_add(), which goes byte by byte. */
uint32_t falcon_checksum_add(size_t size, uint8_t *bytes);

/*
 * The sender has left the sum of the pseudo-header in the checksum field.
 * Returns false if @hdr does not fit the frame.
 */
bool falcon_complete_checksum(const struct virtio_net_hdr *hdr, uint8_t *frame,
                              size_t size);

/*
 * Give a frame from the tap its checksum and, if it is large, its
 * FalconLargeFrame.  Returns its size.
 */
size_t falcon_complete_input(const struct virtio_net_hdr *hdr, uint8_t *frame,
                             size_t size);

/* Store in the IP header of @frame that it has @size bytes. */
void falcon_set_ip_length(uint8_t *frame, const FalconTcpLayout *at,
                          size_t size);

/* Guest to wire */

#define FALCON_TSO_HEADERS_MAX 1024

typedef enum FalconCut {
    FALCON_CUT_TCP,
    FALCON_CUT_DATAGRAMS,       /* USO */
    FALCON_CUT_FRAGMENTS,       /* UFO */
} FalconCut;

typedef struct FalconTso {
    FalconCut cut;
    uint8_t *frame;
    size_t size;
    FalconTcpLayout at;
    size_t mss;                 /* 0: the frame leaves as it is */
    size_t count;               /* of frames on the wire */
    size_t largest;
    uint8_t headers[FALCON_TSO_HEADERS_MAX];
} FalconTso;

/*
 * Plan how @frame leaves, and complete its checksum if it needs no cutting.
 * Returns false if @hdr does not fit the frame, which is then to be dropped.
 */
bool falcon_tso_begin(FalconTso *tso, const struct virtio_net_hdr *hdr,
                      uint8_t *frame, size_t size);

/* Point @iov at frame number @index, until the next call.  Returns its size. */
size_t falcon_tso_frame(FalconTso *tso, size_t index, struct iovec iov[2]);

/* Wire to guest */

typedef struct FalconGro {
    uint8_t *frame;
    size_t size;
    FalconTcpLayout at;
    size_t mss;
    size_t count;               /* of segments in the frame */
    bool open;                  /* another one may follow */
} FalconGro;

/* @frame has room for FALCON_FRAME_MAX_BYTES bytes.  It may be large already. */
void falcon_gro_begin(FalconGro *gro, const FalconOffloads *offloads,
                      uint8_t *frame, size_t size);

/* Append the payload of @next if it continues the frame. */
bool falcon_gro_add(FalconGro *gro, uint8_t *next, size_t size);

/* Complete the frame's headers and @hdr.  Returns the frame's size. */
size_t falcon_gro_end(FalconGro *gro, struct virtio_net_hdr *hdr);

#endif /* NET_FALCON_OFFLOAD_H */
