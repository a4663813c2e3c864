/*
 * What the checkpoint stream adds to QEMU's own files
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#ifndef MIGRATION_FALCON_HOOKS_H
#define MIGRATION_FALCON_HOOKS_H

struct BlockDriverState;
struct VirtIOBlockReq;
struct VirtIODevice;
struct VMStateField;

/* A port with a staging area is attached. */
bool falcon_takes_checkpoints(void);

/* The vCPUs are held; and this one may not enter the guest, in any run state. */
bool falcon_vcpus_held(void);
bool falcon_vcpu_held(CPUState *cpu);

/* The checkpoint that is being taken neither holds it nor reads its registers. */
bool falcon_vcpu_is_exempt(CPUState *cpu);

/* Once for each vCPU, around its thread's wait for the halt condition. */
void falcon_vcpu_sleeps(CPUState *cpu);
void falcon_vcpu_wakes(CPUState *cpu);

/* Returns true if the kick is to be ignored; it is repeated later. */
bool falcon_defer_kick(struct VirtIODevice *vdev, int queue);

/*
 * Returns true if a disk controller must start no command now.  @resume is
 * called once when it may, and must not start one itself.
 */
bool falcon_defer_commands(DeviceState *owner, void (*resume)(void *opaque),
                           void *opaque);

/* The pages from @first to before @end, by ram_addr_t, are in the dirty log. */
void falcon_ram_logged(uint64_t first, uint64_t end);

/* A device has written guest memory that it keeps mapped. */
void falcon_mapping_written(void *host, size_t bytes);

/* Whether a virtio interrupt must bypass its guest notifier. */
bool falcon_notifies_directly(void);

/* A state was loaded, and the guest has not run since. */
bool falcon_is_dormant(void);

/* The state that is being loaded is only tested: no file may change. */
bool falcon_is_test_load(void);

/* The guest must keep all of its devices, vCPUs and memory. */
bool falcon_refuses_unplug(void);

void falcon_before_guest_flush(void);

/*
 * Make the file of a flash equal to @content, and durable.  An error stops the
 * guest, and the write is repeated when that is resumed.
 */
void falcon_flash_store(BlockBackend *blk, const void *content, size_t bytes);

/*
 * The state of a migration lacks whether the guest has turned a write cache
 * off.  Then every write is durable, until a flush shows that the guest relies
 * on flushes (block/block-backend.c).
 */
bool blk_cache_is_unknown(BlockBackend *blk);
void blk_set_cache_unknown(BlockBackend *blk, bool unknown);

/*
 * In the coroutine of a write or a discard, before it begins.  Returns 0, or
 * -errno if it must not (falcon-intent.c).
 */
int falcon_co_intend_write(struct BlockDriverState *bs, int64_t offset,
                           int64_t bytes);

/* A discard has made this range of a file zero. */
void falcon_hole_punched(struct BlockDriverState *image, int64_t offset,
                         int64_t bytes);

/*
 * A write to a node has ended.  @zeroes: it was a successful zero write.
 * @through: it had to be durable (FUA).
 */
void falcon_disk_written(struct BlockDriverState *bs, int64_t offset,
                         int64_t bytes, bool zeroes, bool through);

/*
 * Save or load all @count elements of @field, which lie @stride bytes apart.
 * Return false, with nothing done, unless they consist of plain integers.
 */
bool falcon_put_array(QEMUFile *f, const struct VMStateField *field,
                      void *first, int count, int stride);
bool falcon_get_array(QEMUFile *f, const struct VMStateField *field,
                      void *first, int count, int stride);

/*
 * Move KVM's dirty rings into the dirty log (accel/kvm/kvm-all.c).  This kicks
 * no vCPU, so the newest writes of one that is in the guest may be missing.
 */
void kvm_dirty_ring_collect(void);

/* Copy the next @entries of a ring, which are filled, into the dirty log. */
void kvm_dirty_ring_peek(CPUState *cpu, uint32_t entries);

/* As blk_aio_flush(), and a checkpoint need not wait for it (falcon-flush.c). */
void falcon_virtio_flush(struct VirtIOBlockReq *req,
                         void (*complete)(void *req, int ret));
unsigned int falcon_repeatable_flushes(BlockBackend *blk);

/* Whether a device waits for any other request (block/block-backend.c). */
bool blk_devices_busy(void);

/* The descriptor of a file or host_device node, or -1 (block/file-posix.c). */
int bdrv_posix_fd(struct BlockDriverState *bs);

/*
 * Device state that migration omits (falcon-omitted.c).  The same calls save
 * and load it: falcon_word() returns the loaded value, or else @value.
 */
typedef struct FalconWords FalconWords;

uint32_t falcon_word(FalconWords *words, uint32_t value);
void falcon_word_bytes(FalconWords *words, uint8_t *bytes, size_t count);
bool falcon_words_load(const FalconWords *words);

/*
 * A display whose own thread draws into its memory (hw/display/qxl.c).  @stop
 * finishes and logs what was drawn, and returns true if @start has to follow.
 * Unless @always is set, it leaves a thread alone that has had nothing to do.
 */
void falcon_set_renderer(bool (*stop)(void *opaque, bool always),
                         void (*start)(void), void *opaque);

/* Of devices whose state is private to their files. */
void falcon_cirrus_words(FalconWords *words, Object *device);
void falcon_rtl8139_words(FalconWords *words, Object *device);

#endif /* MIGRATION_FALCON_HOOKS_H */
