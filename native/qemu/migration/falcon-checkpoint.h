/*
 * The parts of a checkpoint
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * All of them run in the main thread, under the big QEMU lock.
 */

#ifndef MIGRATION_FALCON_CHECKPOINT_H
#define MIGRATION_FALCON_CHECKPOINT_H

#include "net/falcon-connect.h"
#include "qemu/hbitmap.h"

/* falcon-checkpoint.c */

/* @conn has a staging area, and stays valid until it is detached. */
void falcon_checkpoint_attach(const FalconConnection *conn);
void falcon_checkpoint_detach(void);

/* Before the poll.  Returns true if that will find a new request. */
bool falcon_checkpoint_accept_offer(bool has_output);

/* Between two iterations of the main loop; may shorten the next one's wait. */
void falcon_checkpoint_poll(uint32_t *timeout_ms);

/* A checkpoint waits for nothing but disk requests and the vCPUs. */
bool falcon_checkpoint_is_due(void);

/* falcon-dirty-collect has taken @runs out of the dirty log. */
void falcon_checkpoint_collected(const GArray *runs);
void falcon_checkpoint_log_stopped(void);

/* falcon-vcpus.c */

#define FALCON_VCPUS_MAX 1024

typedef enum FalconHold {
    FALCON_HOLD_CHECKPOINT = 1,
    FALCON_HOLD_PRESSURE = 2,
    FALCON_HOLD_THROTTLE = 4,
} FalconHold;

/* The vCPUs stay out of the guest while any reason holds.  Neither waits. */
void falcon_vcpus_hold(FalconHold reason);
void falcon_vcpus_release(FalconHold reason);

/* FALCON_HOLD_CHECKPOINT does not apply to an exempt vCPU.  Its end ends that. */
void falcon_vcpu_exempt(CPUState *cpu, bool exempt);

/* Wait, without the lock, until the held vCPUs sleep and have no work. */
void falcon_vcpus_wait(void);

/* All are held, or halted with no interrupt pending. */
bool falcon_vcpus_idle(void);

/* Wake the main loop when the last vCPU sleeps.  KVM's halts are not seen. */
void falcon_vcpus_watch(bool enable);

/* falcon-epoch.c: the pages of RAM and disks that the next checkpoint has */

void falcon_epoch_forget(void);
void falcon_epoch_add(const GArray *runs);

/*
 * Add what the dirty log has, without consuming it.  Returns how many pages of
 * the staging area that takes.  A hole of a disk takes one.  With
 * @keep_writable, KVM need not protect the pages that it has logged.
 */
uint64_t falcon_epoch_gather(bool keep_writable);

/* Copy the gathered pages.  Returns false if a disk cannot be read. */
bool falcon_epoch_stage(uint64_t *numbers, uint8_t *pages);

/*
 * The staged pages are clean.  With @keep_writable, those of the RAM stay dirty
 * instead.  It must be as for the last falcon_epoch_gather().
 */
void falcon_epoch_end(bool keep_writable);

/* falcon-parallel.c */

typedef bool FalconPiece(size_t piece, void *opaque);

/*
 * Call @work for each piece, on any thread, while the caller keeps the big QEMU
 * lock.  Returns false if one of the calls did.
 */
bool falcon_in_parallel(size_t pieces, FalconPiece *work, void *opaque);

/* falcon-disk.c; @base is the number of the first disk's first page */

typedef struct FalconRange {
    uint64_t first;
    uint64_t count;
} FalconRange;

void falcon_disks_gather(HBitmap *pages, uint64_t base);
/* Append the long runs of @pages that are holes to @holes, in their order. */
void falcon_disks_find_holes(const HBitmap *pages, uint64_t base, GArray *holes);
bool falcon_disks_read(const uint64_t *numbers, size_t count, uint64_t base,
                       uint8_t *pages);
void falcon_disks_clean(void);
/* Whether the guest has flushed or written through since the last call. */
bool falcon_disks_take_flushed(void);

/* As falcon_writeback_poll(), for all disks. */
bool falcon_disks_write_back(void);

/* falcon-writeback.c */

typedef struct FalconWriteback FalconWriteback;

FalconWriteback *falcon_writeback_new(BlockDriverState *bs);
void falcon_writeback_free(FalconWriteback *wb);
/* Data has been written to the host's page cache. */
void falcon_writeback_note(FalconWriteback *wb, int64_t offset, int64_t bytes);
/* Begin a flush if one is due.  Returns true if new requests are to wait. */
bool falcon_writeback_poll(FalconWriteback *wb);

/* falcon-flush.c */

/* One is in flight that no checkpoint has, and is likely to outlast @ns. */
bool falcon_flush_has_begun(int64_t ns);
void falcon_flushes_reported(void);

/* Around a save.  Returns true if a flush is in flight. */
bool falcon_flushes_before_save(void);
void falcon_flushes_after_save(void);

/* falcon-intent.c */

/* After a crash the whole disk is to be compared. */
void falcon_void_intents(BlockDriverState *bs);

/* falcon-state-delta.c: the device state, as pages of its file */

/* Writes to ROMs and flash may have gone unlogged. */
void falcon_delta_invalidate(void);

/*
 * Save the devices; the dirty log must have been synchronized.  Returns the
 * number of pages to stage, or -1 with @errp set.
 */
int64_t falcon_delta_save(bool all, Error **errp);

/* Copy those pages and count them as reported.  Returns the file's size. */
uint64_t falcon_delta_stage(uint64_t *numbers, uint8_t *pages);

/* After a save: report what is stale in it, and have the next one read that. */
void falcon_delta_audit(void);

/* falcon-audit.c */

bool falcon_audit_is_on(void);

/* The next checkpoint does not build on the last. */
void falcon_audit_forget(void);

/* @count pages are staged.  Returns false if the save must be repeated. */
bool falcon_audit_memory(const FalconStaging *staging, uint64_t count);

void falcon_audit_report(const char *format, ...) G_GNUC_PRINTF(1, 2);
void falcon_audit_count_resting(void);

/* falcon-kvm-audit.c */

typedef struct FalconVcpuCopy FalconVcpuCopy;

/* Before and after the vCPU is read from KVM.  The caller frees the copy. */
FalconVcpuCopy *falcon_vcpu_copy(CPUState *cpu);
void falcon_vcpu_audit(CPUState *cpu, FalconVcpuCopy *copy);

/* falcon-virtio.c */

/* While the gate is closed, disks start no new request. */
void falcon_disk_gate_close(void);
void falcon_disk_gate_open(void);
bool falcon_disk_gate_is_closed(void);

/* The guest has queued a frame that its NIC has not sent. */
bool falcon_nics_sending(void);

/* Around a save; the second is needed even if the first fails. */
bool falcon_nics_before_save(Error **errp);
void falcon_nics_after_save(void);

/* falcon-devices.c */

/* If the guest runs, resume what falcon_defer_commands() has held back. */
void falcon_resume_commands(void);

/* falcon-clock.c: around a save of a running guest, which loses no time */

void falcon_clock_before_save(void);
void falcon_clock_after_save(void);

/* falcon-kvm-checkpoint.c */

/* Before the hold: exempt the resting vCPUs from it, or with !@wanted none. */
void falcon_kvm_exempt_resting(bool wanted);

/* Around a save, while the other vCPUs are held and asleep. */
void falcon_kvm_before_save(void);
void falcon_kvm_after_save(void);

/* An exempt vCPU has been woken, so the save is worthless. */
bool falcon_kvm_disturbed(void);

/* After a save, before the release: let idle vCPUs rest.  Waits @limit_ns. */
void falcon_kvm_let_rest(int64_t limit_ns);

/* falcon-kvm-rings.c */

/*
 * Copy the rings into the dirty log, and leave their pages writable.  Returns
 * false if they must be collected instead.
 */
bool falcon_rings_peek(void);

/* falcon-kvm-idle.c */

/* KVM's statistics of a vCPU.  All are 0 if one is missing. */
typedef struct FalconActivity {
    uint64_t blocking;
    uint64_t exits;
    uint64_t wakeups;
    uint64_t signal_exits;
} FalconActivity;

FalconActivity falcon_kvm_activity(CPUState *cpu);
bool falcon_kvm_thread_sleeps(CPUState *cpu);
bool falcon_kvm_halted(void);

/* False only if no vCPU has run since the last call. */
bool falcon_kvm_has_run(void);

#endif /* MIGRATION_FALCON_CHECKPOINT_H */
