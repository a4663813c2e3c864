/*
 * The write-intent file of a disk. Plain C11, shared by falcond and QEMU.
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later OR Apache-2.0
 *
 * A disk is divided into at most FALCON_INTENT_SLOTS regions. The file has a little-endian uint64_t
 * for each: the time until which a write to that region may begin, in milliseconds of the host's
 * CLOCK_MONOTONIC. A writer makes that time durable before it writes, and never lowers it. So every
 * write that began at time t or later is in a region whose slot holds t or more, and nobody has to
 * clear a slot.
 *
 * A writer holds an exclusive flock() while it reads, raises and writes the slots. If that fails,
 * it truncates the file. A file of another size is void: it bounds nothing, and writers ignore it.
 *
 * src/adapters/disks/write-intents.ts creates and reads the file.
 */
#ifndef FALCON_INTENT_LAYOUT_H
#define FALCON_INTENT_LAYOUT_H

#include <stdint.h>

#define FALCON_INTENT_SLOTS 8192u
#define FALCON_INTENT_FILE_BYTES (FALCON_INTENT_SLOTS * sizeof(uint64_t))

/* A region has 2 to this power bytes, and at least 1 MiB. */
static inline unsigned falcon_intent_shift(uint64_t disk_bytes) {
  unsigned shift = 20;

  while (disk_bytes > (uint64_t)FALCON_INTENT_SLOTS << shift) shift++;
  return shift;
}

#endif /* FALCON_INTENT_LAYOUT_H */
