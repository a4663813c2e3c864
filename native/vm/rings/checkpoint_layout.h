/*
 * How falcond asks its QEMU for the checkpoints of the stream. Plain C11, shared by both.
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later OR Apache-2.0
 *
 * A FalconCheckpoint lies at FALCON_CHECKPOINT_AT in the ring memory of every NIC (ring_layout.h).
 * The one with a `capacity` carries the requests, by that NIC's doorbells; of the others only
 * `large_frames`, `takes_large_frames`, `direct_mac` and the two ring positions are used.
 *
 * falcond fills in a request, increments `requested` and rings. QEMU pauses the vCPUs, copies the
 * dirty pages to the staging area, saves the devices and resumes. It stores `completed` before it
 * moves another frame through any deliver or egress ring, and rings. One request is outstanding at
 * a time, and every request is answered. falcond may shorten its `wait_us`, and then rings.
 * With an `offer`, QEMU makes the request itself.
 *
 * Pages are numbered as in the dirty log: the main RAM, then the disks in their order. A page that
 * a checkpoint reports is not reported to falcon-dirty-collect, except with `keep_writable`. While
 * `stream` is not 0, a page that falcon-dirty-collect reports is reported to the next checkpoint
 * as well.
 */
#ifndef FALCON_CHECKPOINT_LAYOUT_H
#define FALCON_CHECKPOINT_LAYOUT_H

#include <stdint.h>

#define FALCON_CHECKPOINT_AT 1024u
#define FALCON_CHECKPOINT_VERSION 1u
#define FALCON_CHECKPOINT_PAGE_BYTES 4096u
/* In a page number: it counts pages of the file that falcon-save-state would have written. */
#define FALCON_CHECKPOINT_DEVICE_PAGE (1ULL << 63)
/* In a page number: from this page on a disk is zero. The content starts with the count (u64). */
#define FALCON_CHECKPOINT_ZERO_RANGE (1ULL << 62)

/* Only FALCON_CHECKPOINT_TAKEN consumes the dirty log. */
enum {
  FALCON_CHECKPOINT_TAKEN = 0,
  FALCON_CHECKPOINT_NOT_RUNNING = 1, /* the guest is stopped, or about to be: ask again */
  FALCON_CHECKPOINT_TOO_LARGE = 2,   /* more than `capacity` pages */
  FALCON_CHECKPOINT_FAILED = 3, /* the dirty log is off, or a disk or a device cannot be read */
};

/* The occasions of an `offer`. */
enum {
  FALCON_OFFER_OUTPUT = 1, /* the guest has sent a frame */
  FALCON_OFFER_FLUSH = 2,  /* it has begun a flush, and the last one was slow */
};

/*
 * Follows the IP packet of a TCP frame that stands for several segments. In the egress ring the
 * frame's checksum is not filled in; in the other rings it is.
 */
#define FALCON_LARGE_FRAME_MAGIC 0x4f53474cu /* "LGSO" */
#define FALCON_LARGE_FRAME_MSS_MIN 500u
typedef struct FalconLargeFrame {
  uint32_t magic;
  uint32_t mss;
} FalconLargeFrame;

/*
 * The destination of a frame in the egress ring that only reports a segment of `direct_mac`, as a
 * number in which the first byte is the lowest. The segment is cut behind its first byte of data.
 */
#define FALCON_DIRECT_REPORT_MAC 0x4e4f434c4146ULL /* "FALCON", locally administered */

typedef struct FalconCheckpoint {
  /* fixed when the memory is made; offsets count from its start, and are page-aligned */
  uint64_t capacity;       /* pages */
  uint64_t numbers_offset; /* uint64_t[capacity], in any order, none twice */
  uint64_t pages_offset;   /* their contents, in the same order */
  uint64_t budget;         /* pages that a checkpoint should not exceed; 0: `capacity` */
  uint64_t pad0[4];

  /* written by falcond */
  /*
   * 0: no stream runs. A new stream gets a new number, while the guest is stopped and its dirty log
   * has just been collected. falcond rings after each change.
   */
  uint64_t stream;
  uint64_t requested;
  uint32_t wait_us;      /* the checkpoint is taken when the guest is idle, or after this time */
  uint32_t all_devices;  /* 0: only the device pages that differ from the last checkpoint taken */
  uint64_t zero_ranges;  /* always 1: the QEMU of release 0.4.0 reads it */
  uint64_t large_frames; /* 1: frames in this NIC's egress ring may end in a FalconLargeFrame */
  uint64_t page_limit;   /* unless 0, so many dirty pages are pressure and stall the vCPUs */
  uint64_t hold_disks;   /* 1: disks start no request while a stream runs. falcond rings. */
  /*
   * 1, with a request: QEMU may leave the checkpoint's pages of the RAM writable. They then stay in
   * the dirty log, whether or not the guest writes them again.
   */
  uint64_t keep_writable;

  /* written by QEMU */
  uint64_t completed;
  uint32_t version; /* FALCON_CHECKPOINT_VERSION once attached; 0: it takes no checkpoints */
  uint32_t status;
  uint64_t pages;
  uint64_t device_bytes; /* of the whole device state; its last page is padded with zeros */
  uint64_t pause_ns;
  uint64_t deliver_head; /* of this NIC's rings, during the pause */
  uint64_t egress_tail;
  /*
   * 1, with a ring: an eighth of `budget` is dirty. From a half on QEMU stalls the vCPUs. Both end
   * when a checkpoint is taken or the stream ends. The rest of `capacity` takes what the guest
   * dirties before QEMU notices, and the disk requests that it has queued by then.
   */
  uint64_t pressure;
  /* 1: since the last checkpoint taken, the guest has neither flushed nor written through. */
  uint64_t unflushed;
  /* 1: plain TCP data in this NIC's deliver ring may end in a FalconLargeFrame. */
  uint64_t takes_large_frames;
  /* 1: the checkpoint has a flush in flight, as a request to repeat. */
  uint64_t flushing;
  uint64_t pad1[5];

  /*
   * Unless 0, falcond has filled in a request without making it. On one of these occasions QEMU
   * may exchange the word for 0, and then increments `requested`. falcond withdraws the offer by
   * the same exchange. Neither rings.
   */
  uint64_t offer;
  /*
   * Unless 0, this NIC's address, as above. While the ingress and deliver rings are empty, QEMU may
   * give the NIC plain TCP data that another station has sent to that address, and reports each
   * segment. falcond clears the word before it takes a frame from the ingress ring.
   */
  uint64_t direct_mac;
} FalconCheckpoint;

#endif /* FALCON_CHECKPOINT_LAYOUT_H */
