/*
 * A Falcon port, as the files in net/ share it
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#ifndef NET_FALCON_PORT_H
#define NET_FALCON_PORT_H

#include "system/runstate.h"
#include "falcon.h"
#include "falcon-connect.h"
#include "falcon-offload.h"
#include "falcon-ring.h"

/* The last request of a connection. */
typedef struct FalconExchange {
    int64_t asked_at;           /* 0: there was none */
    uint64_t frames_sent;       /* with data, since then */
} FalconExchange;

typedef struct FalconBatch {
    QEMUTimer *timer;
    bool open;                  /* until its frames have left */
    bool refused;               /* its first frame waits in QEMU's queue */
    int suspended_for;          /* so many responses */
    int64_t quickest;           /* of the recent response times */
    FalconExchange exchanges[256]; /* by a hash of the connection */
} FalconBatch;

typedef struct FalconOverload {
    bool read_nothing;      /* no frame has followed falcon_ingress_ready() */
    int surplus;            /* frames read and not taken, since that was so */
    unsigned int taken;     /* by the NIC */
    int64_t allowance_ns;   /* for pauses */
    int64_t paused_at;
    QEMUTimer *pause;       /* pending while the tap is paused */
} FalconOverload;

struct FalconPort {
    NetClientState *nc;
    FalconTapPoll *tap_poll;
    FalconOverload overload;
    FalconConnection conn;
    FalconRingEnd ingress;
    FalconRingEnd deliver;
    FalconRingEnd egress;
    QEMUBH *deliver_bh;
    VMChangeStateEntry *vm_state;
    bool running;
    bool released;              /* nothing comes or goes any more */
    bool ingress_blocked;
    bool egress_blocked;
    bool deliver_blocked;       /* the NIC's queue holds frame[] for now */
    FalconOffloads offloads;
    FalconBatch batch;
    size_t frame_bytes;
    struct virtio_net_hdr hdr;  /* with offloads, sent in front of frame[] */
    uint8_t frame[FALCON_FRAME_MAX_BYTES];
    uint8_t scratch[FALCON_FRAME_MAX_BYTES]; /* kept by nobody across a call */
    QLIST_ENTRY(FalconPort) next;
};

typedef QLIST_HEAD(, FalconPort) FalconPorts;
extern FalconPorts falcon_ports;

/* The connection is unusable.  Both sides then see its socket end. */
void falcon_disconnect_port(FalconPort *port);
void falcon_corrupt(FalconPort *port, const FalconRingEnd *end);

/* falcond has had QEMU keep its descriptors (falcon-adopt.c). */
bool falcon_outlives_falcond(void);

/* A port is added: hand its tap over too (falcon-adopt.c). */
bool falcon_keep_port(int tap, Error **errp);

/* The guest has paused without falcond, or runs again (falcon-adopt.c). */
void falcon_record_file_times(void);
void falcon_forget_file_times(void);

/* Pause the guest until falcon_reattach().  Idempotent. */
void falcon_lose_falcond(void);

/* Give the ports these connections, in the order of their creation. */
void falcon_reattach(const FalconConnection *conns, int count);

/* The tap and falcond pass large frames exactly if the guest takes them. */
void falcon_publish_offloads(FalconPort *port);

/* Before a second look at a ring and going to sleep. */
void falcon_arm(uint32_t *waiting);

/* Have the NIC send what has waited for room in the egress ring. */
void falcon_egress_retry(FalconPort *port);

void falcon_batch_init(FalconPort *port);

/* @frame is about to go to the NIC. */
void falcon_batch_note_input(FalconPort *port, const uint8_t *frame,
                             size_t size);

/* @buf has a virtio-net header and a frame.  False: falcond has to get it. */
bool falcon_deliver_directly(FalconPort *port, uint8_t *buf, size_t size);

/* True if the NIC is to keep this frame.  Its queue is then flushed later. */
bool falcon_batch_holds(FalconPort *port, const struct iovec *iov, int iovcnt);

/* Wake falcond once for all frames of this iteration of the main loop. */
void falcon_wake_soon(FalconPort *port, FalconRingEnd *end, uint32_t *waiting);

/* Do that now. */
void falcon_end_bursts(void);

/* From now on bursts end, and checkpoints are taken.  Idempotent. */
void falcon_watch_main_loop(void);

#endif /* NET_FALCON_PORT_H */
