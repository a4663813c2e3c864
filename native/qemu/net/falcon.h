/*
 * Falcon ports: a tap whose frames go through falcond
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#ifndef NET_FALCON_H
#define NET_FALCON_H

#include "net/net.h"
#include "qapi/qapi-types-falcon.h"

typedef struct FalconPort FalconPort;

/* Tells the tap whether frames may be read from it now. */
typedef void FalconTapPoll(NetClientState *nc, bool enable);

/*
 * Attach @nc to the falcond that listens on the unix socket @path; blocks for
 * at most five seconds.  @tap_poll is called whenever reading from the tap is
 * to start or to stop; at first it is stopped, until the guest runs.  With
 * @offloads the NIC is offered checksum and TCP segmentation offloads.
 *
 * Returns NULL with @errp set if there is no usable falcond.  If falcond goes
 * away later, the guest is stopped.  QEMU then waits for the next falcond, or
 * without falcon-keep-descriptors exits with status 1.
 */
FalconPort *falcon_attach(NetClientState *nc, const char *path, bool offloads,
                          bool udp_offloads, FalconTapPoll *tap_poll,
                          Error **errp);

/*
 * Let falcond go for good.  The port of @nc, if it has one, stays and is silent:
 * since QEMU 10.0 a netdev that was deleted lives on until its NIC has gone.
 */
void falcon_release(NetClientState *nc);

/* Close all that the port has open, and free it.  @port may be NULL. */
void falcon_detach(FalconPort *port);

/* Is there room for one more frame of any size from the network? */
bool falcon_ingress_ready(FalconPort *port);

/*
 * Read one frame from the tap @fd into NET_BUFSIZE bytes, behind its virtio-net
 * header of @hdr_len, and give it the form that the ingress ring has.  The big
 * QEMU lock is released meanwhile, so a vCPU or the migration thread may run.
 * Neither frees a port that is reading, and neither takes room in its ring.
 * Frames that the NIC gets directly are skipped; after a burst of them it
 * returns 0.
 */
ssize_t falcon_read_tap(FalconPort *port, int fd, uint8_t *buf, int hdr_len);

/*
 * Pass a frame that the network sent to falcond.  Only allowed after
 * falcon_ingress_ready() has returned true.
 */
void falcon_ingress(FalconPort *port, const uint8_t *buf, size_t size);

/*
 * Pass a frame that the guest sent to falcond.  Returns its size, or 0 if it
 * must wait for room or for its batch.  The net client's queue is flushed then.
 */
ssize_t falcon_egress(FalconPort *port, const struct iovec *iov, int iovcnt);

/* Some port holds frames back, so that they leave together. */
bool falcon_has_batch(void);

/* Let those frames go now. */
void falcon_end_batches(void);

/* Is @nc attached to a falcond? */
bool falcon_is_attached(NetClientState *nc);

/*
 * Returns true with @errp set if some net client is attached to a falcond:
 * then @what would make this replica differ from the others.
 */
bool falcon_refuses(const char *what, Error **errp);

/*
 * Take deliver and egress rings up from their beginnings, where falcond has
 * made them empty.  Only while the guest does not run.
 */
void falcon_restart_rings(void);

/* No deliver ring holds a frame. */
bool falcon_all_delivered(void);

/* Store the ring positions of each port in its FalconCheckpoint. */
void falcon_publish_ring_positions(void);

/* Ring the doorbell of the port that has the staging area. */
void falcon_ring_for_checkpoint(void);

/* Some net client is attached to a falcond. */
bool falcon_is_used(void);

/*
 * From now on nothing leaves, and the guest never runs again: it is frozen
 * (migration/falcon-freeze.c).  May be called from a signal handler.
 */
void falcon_mute(void);
bool falcon_is_frozen(void);

/* Refuse @what with @errp set if the guest is frozen. */
bool falcon_stays_frozen(const char *what, Error **errp);

/* Of a guest that is frozen.  falcond is listened to as before. */
void falcon_let_taps_go(void);

/* Before the first port can be used. */
void falcon_freeze_init(void);

/*
 * A memory error of the host.  Returns false if it is nothing to Falcon, or
 * nothing can be done: then it must end QEMU.
 */
bool falcon_on_memory_error(int code, void *address);

/* The state of all ports; the caller frees it. */
FalconPortInfoList *falcon_port_infos(void);

/*
 * From now on the offsets of the clocks of a guest that runs are known, so that
 * it can get them back (migration/falcon-clock.c).  Idempotent.
 */
void falcon_clock_watch(void);

/*
 * The guest resumes; it was stopped or loaded with kvmclock at @clock.  Returns
 * false if the caller is to restore that value.  Otherwise kvmclock has counted
 * the pause, and *@ret is 0 or -errno.
 */
bool falcon_clock_start_kvmclock(uint64_t clock, int *ret);

#endif /* NET_FALCON_H */
