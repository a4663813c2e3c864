/*
 * The checkpoint stream: requests, the pause, and pressure
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * net/falcon-checkpoint-layout.h is the contract with falcond.
 *
 * A checkpoint is taken between two iterations of the main loop, when the vCPUs
 * sleep and no disk request is in flight but those of falcon-flush.c.  Nothing
 * else can then change the machine, so its run state stays as it is and no
 * device is stopped.  The pause polls no event loop: no command runs and no
 * frame moves inside it.
 * falcon-kvm-checkpoint.c has the exception, vCPUs that rest inside KVM.
 */

#include "qemu/osdep.h"
#include "block/aio.h"
#include "hw/core/cpu.h"
#include "net/falcon.h"
#include "qapi/error.h"
#include "qemu/error-report.h"
#include "qemu/main-loop.h"
#include "qemu/timer.h"
#include "system/kvm.h"
#include "system/runstate.h"
#include "falcon.h"
#include "falcon-checkpoint.h"
#include "falcon-hooks.h"

#define PRESSURE_PERIOD_NS (10 * SCALE_MS)
/* After an epoch with at least half of the pages that stall the vCPUs. */
#define NEAR_STALL_PERIOD_NS SCALE_MS
#define RETRY_MS 10
#define KVM_IDLE_POLL_MIN_NS (50 * SCALE_US)
#define KVM_IDLE_POLL_MAX_NS SCALE_MS

/* A quicker flush gains less than its checkpoint costs. */
#define SLOW_FLUSH_PAUSES 8

/* Shares of the budget. */
#define STALL_DIVISOR 2
#define PRESSURE_DIVISOR 8

/* No status for falcond: the save is incomplete, and is repeated. */
#define DISTURBED UINT32_MAX
#define TRIES_WITH_RESTING_VCPUS 2

static struct {
    const FalconConnection *conn;
    FalconCheckpoint *shared;
    QEMUTimer *timer;
    uint64_t number;
    bool broken;                /* the dirty log was off during this stream */
    bool failing;               /* the reason has been reported */
    bool pressure;
    bool stalled;
    bool writes_back;           /* a disk takes no more until it has flushed */
    int64_t look_at;            /* for pressure; 0 while the guest is idle */
    uint64_t last_pages;        /* of the last epoch */
    int64_t last_pause_ns;
    bool keeps_writable;        /* its pages of the RAM are still dirty */
    uint64_t requested;
    bool waiting;               /* that request is not answered yet */
    bool due;                   /* and waits only for the disks */
    int64_t requested_at;
    int64_t deadline;
} stream;

bool falcon_takes_checkpoints(void)
{
    return stream.conn != NULL;
}

bool falcon_checkpoint_is_due(void)
{
    return stream.due;
}

static void set_disk_gate(void)
{
    bool holds = stream.writes_back || qatomic_read(&stream.shared->hold_disks);

    if (stream.due || (stream.number && holds)) {
        falcon_disk_gate_close();
    } else if (falcon_disk_gate_is_closed()) {
        falcon_disk_gate_open();
    }
}

static void end_pressure(void)
{
    stream.pressure = false;
    stream.stalled = false;
    stream.look_at = 0;
    qatomic_set(&stream.shared->pressure, 0);
    falcon_vcpus_release(FALCON_HOLD_PRESSURE);
}

static uint64_t stall_pages(void)
{
    uint64_t limit = qatomic_read(&stream.shared->page_limit);

    return MIN_NON_ZERO(limit, stream.conn->staging.budget / STALL_DIVISOR);
}

static uint64_t pressure_pages(void)
{
    return MIN(stall_pages(), stream.conn->staging.budget / PRESSURE_DIVISOR);
}

static void look_for_pressure(void)
{
    uint64_t pages = falcon_epoch_gather(stream.keeps_writable);

    if (pages >= stall_pages()) {
        stream.stalled = true;
        falcon_vcpus_hold(FALCON_HOLD_PRESSURE);
        /* A request that waits is due now. */
        qemu_notify_event();
    }
    if (pages >= pressure_pages() && !stream.pressure) {
        stream.pressure = true;
        qatomic_store_release(&stream.shared->pressure, 1);
        falcon_ring_for_checkpoint();
    }
}

static void poll_pressure(uint32_t *timeout_ms)
{
    int64_t now;

    if (!stream.number || stream.stalled || !runstate_is_running() ||
        !falcon_dirty_log_active()) {
        return;
    }
    now = get_clock();
    if (stream.look_at && now >= stream.look_at) {
        stream.look_at = 0;
        if (!kvm_enabled() || falcon_kvm_has_run()) {
            look_for_pressure();
        }
    }
    /* Only the main loop can wake an emulated guest. */
    if (!stream.look_at && (kvm_enabled() || !falcon_vcpus_idle())) {
        bool near_stall = stream.last_pages >= stall_pages() / 2;

        stream.look_at = now +
            (near_stall ? NEAR_STALL_PERIOD_NS : PRESSURE_PERIOD_NS);
    }
    if (stream.look_at) {
        *timeout_ms = MIN(*timeout_ms,
                          DIV_ROUND_UP(stream.look_at - now, SCALE_MS));
    }
}

static void follow_stream(void)
{
    uint64_t number = qatomic_load_acquire(&stream.shared->stream);

    if (number != stream.number) {
        stream.number = number;
        stream.broken = false;
        stream.keeps_writable = false;
        falcon_epoch_forget();
        end_pressure();
    }
}

void falcon_checkpoint_collected(const GArray *runs)
{
    if (stream.conn) {
        follow_stream();
    }
    if (stream.number) {
        falcon_epoch_add(runs);
    } else {
        falcon_epoch_forget();
    }
}

void falcon_checkpoint_log_stopped(void)
{
    if (stream.conn) {
        follow_stream();
    }
    stream.broken = stream.number != 0;
    falcon_epoch_forget();
    falcon_delta_invalidate();
}

static bool guest_runs(void)
{
    RunState requested;
    CPUState *cpu;

    if (qemu_vmstop_requested(&requested)) {
        /* Asking has withdrawn the request. */
        qemu_system_vmstop_request_prepare();
        qemu_system_vmstop_request(requested);
        return false;
    }
    CPU_FOREACH(cpu) {
        if (cpu->stop || cpu->stopped) {
            return false;
        }
    }
    return runstate_is_running() && !falcon_is_frozen() &&
           !qemu_shutdown_requested_get() && !qemu_reset_requested_get();
}

static int64_t save_devices(Error **errp)
{
    bool all = qatomic_read(&stream.shared->all_devices);
    int64_t pages;

    falcon_clock_before_save();
    stream.shared->flushing = falcon_flushes_before_save();
    pages = falcon_nics_before_save(errp) ? falcon_delta_save(all, errp) : -1;
    falcon_nics_after_save();
    falcon_flushes_after_save();
    falcon_clock_after_save();
    return pages;
}

/* Pages that stay dirty must not begin the next epoch under pressure. */
static uint64_t gather(bool *keep_writable)
{
    uint64_t pages = falcon_epoch_gather(*keep_writable);

    if (*keep_writable && pages >= pressure_pages()) {
        *keep_writable = false;
        return falcon_epoch_gather(false);
    }
    return pages;
}

/* Returns the status; FALCON_CHECKPOINT_FAILED comes with @errp set. */
static uint32_t stage(Error **errp)
{
    const FalconStaging *staging = &stream.conn->staging;
    bool keep_writable = qatomic_read(&stream.shared->keep_writable);
    uint64_t pages = gather(&keep_writable);
    int64_t device_pages = save_devices(errp);

    if (device_pages < 0) {
        return FALCON_CHECKPOINT_FAILED;
    }
    if (pages + device_pages > staging->capacity) {
        return FALCON_CHECKPOINT_TOO_LARGE;
    }
    if (!falcon_epoch_stage(staging->numbers, staging->pages)) {
        error_setg(errp, "a disk cannot be read, or has grown");
        return FALCON_CHECKPOINT_FAILED;
    }
    /* A memory error during the copy has replaced a page with zeros. */
    if (falcon_is_frozen()) {
        return FALCON_CHECKPOINT_NOT_RUNNING;
    }
    if (kvm_enabled() && falcon_kvm_disturbed()) {
        return DISTURBED;
    }
    if (falcon_audit_is_on() && !falcon_audit_memory(staging, pages)) {
        return DISTURBED;
    }
    stream.shared->device_bytes = falcon_delta_stage(
        staging->numbers + pages,
        staging->pages + pages * FALCON_CHECKPOINT_PAGE_BYTES);
    stream.shared->pages = pages + device_pages;
    stream.shared->unflushed = !falcon_disks_take_flushed();
    falcon_publish_ring_positions();
    falcon_flushes_reported();
    falcon_epoch_end(keep_writable);
    stream.keeps_writable = keep_writable;
    stream.last_pages = pages;
    end_pressure();
    return FALCON_CHECKPOINT_TAKEN;
}

static uint32_t take(void)
{
    Error *err = NULL;
    uint32_t status;

    if (!guest_runs()) {
        return FALCON_CHECKPOINT_NOT_RUNNING;
    }
    if (!falcon_dirty_log_active() || stream.broken) {
        return FALCON_CHECKPOINT_FAILED;
    }
    if (kvm_enabled()) {
        falcon_kvm_before_save();
    }
    falcon_renderer_before_save();
    status = stage(&err);
    falcon_renderer_after_save();
    if (kvm_enabled()) {
        falcon_kvm_after_save();
    }
    if (err && !stream.failing) {
        error_report("falcon: checkpoint failed: %s", error_get_pretty(err));
    }
    stream.failing = err != NULL;
    error_free(err);
    return status;
}

static void stop_waiting(void)
{
    stream.waiting = false;
    stream.due = false;
    timer_del(stream.timer);
    falcon_vcpus_watch(false);
    set_disk_gate();
}

static void answer(uint32_t status, int64_t pause_ns)
{
    if (status != FALCON_CHECKPOINT_TAKEN) {
        stream.shared->pages = 0;
    }
    stream.shared->status = status;
    stream.shared->pause_ns = stream.last_pause_ns = pause_ns;
    qatomic_store_release(&stream.shared->completed, stream.requested);
    falcon_ring_for_checkpoint();
    stop_waiting();
}

/* While a disk is busy the guest runs on, and the request stays. */
static void try_to_take(void)
{
    int64_t began, pause_ns;
    uint32_t status = DISTURBED;
    int tries;

    falcon_vcpus_watch(false);
    stream.due = true;
    set_disk_gate();
    falcon_end_batches();
    /*
     * Bottom halves send queued frames and finish SCSI task management.  One
     * may also be a command that detaches the port.
     */
    aio_bh_poll(qemu_get_aio_context());
    if (!stream.waiting || blk_devices_busy()) {
        return;
    }
    began = get_clock();
    for (tries = 0; status == DISTURBED; tries++) {
        if (kvm_enabled()) {
            falcon_kvm_exempt_resting(tries < TRIES_WITH_RESTING_VCPUS);
        }
        falcon_vcpus_hold(FALCON_HOLD_CHECKPOINT);
        falcon_vcpus_wait();
        /* A vCPU starts requests itself on a device without ioeventfd. */
        if (blk_devices_busy()) {
            falcon_vcpus_release(FALCON_HOLD_CHECKPOINT);
            return;
        }
        status = take();
    }
    if (kvm_enabled() && status == FALCON_CHECKPOINT_TAKEN) {
        falcon_kvm_let_rest(get_clock() - began);
    }
    pause_ns = get_clock() - began;
    falcon_vcpus_release(FALCON_HOLD_CHECKPOINT);
    answer(status, pause_ns);
}

static bool guest_is_idle(void)
{
    return falcon_all_delivered() && !blk_devices_busy() &&
           falcon_vcpus_idle() && !falcon_nics_sending();
}

static void wait_for_idle(int64_t now)
{
    int64_t until = stream.deadline;

    falcon_vcpus_watch(true);
    if (kvm_enabled()) {
        /* KVM reports no halt.  Polling adds a quarter to the wait at most. */
        int64_t step = (now - stream.requested_at) / 4;

        step = CLAMP(step, KVM_IDLE_POLL_MIN_NS, KVM_IDLE_POLL_MAX_NS);
        until = MIN(until, now + step);
    }
    if (!timer_pending(stream.timer)) {
        timer_mod(stream.timer, until);
    }
}

static void serve_request(void)
{
    int64_t now = get_clock();

    if (!guest_runs()) {
        answer(FALCON_CHECKPOINT_NOT_RUNNING, 0);
    } else if (now >= stream.deadline || stream.stalled || guest_is_idle()) {
        stream.deadline = now;
        try_to_take();
    } else {
        wait_for_idle(now);
    }
}

bool falcon_checkpoint_accept_offer(bool has_output)
{
    uint64_t offer = stream.conn ? qatomic_read(&stream.shared->offer) : 0;
    bool has_occasion =
        ((offer & FALCON_OFFER_OUTPUT) && has_output) ||
        ((offer & FALCON_OFFER_FLUSH) &&
         falcon_flush_has_begun(SLOW_FLUSH_PAUSES * stream.last_pause_ns));

    if (!has_occasion || !runstate_is_running() ||
        qatomic_cmpxchg(&stream.shared->offer, offer, 0) != offer) {
        return false;
    }
    qatomic_set(&stream.shared->requested, stream.requested + 1);
    return true;
}

void falcon_checkpoint_poll(uint32_t *timeout_ms)
{
    uint64_t requested;

    if (!stream.conn) {
        return;
    }
    /* In this order, a request is never seen before its stream. */
    requested = qatomic_load_acquire(&stream.shared->requested);
    follow_stream();
    stream.writes_back = runstate_is_running() && falcon_disks_write_back();
    set_disk_gate();
    if (requested != stream.requested) {
        stream.requested = requested;
        stream.waiting = true;
        stream.requested_at = get_clock();
        stream.deadline = INT64_MAX;
    }
    if (stream.waiting) {
        int64_t wait_us = qatomic_read(&stream.shared->wait_us);

        stream.deadline = MIN(stream.deadline,
                              stream.requested_at + wait_us * SCALE_US);
        serve_request();
    }
    /* A vCPU that resets a disk completes its requests, and wakes nobody. */
    if (stream.waiting || stream.writes_back) {
        *timeout_ms = MIN(*timeout_ms, RETRY_MS);
    }
    poll_pressure(timeout_ms);
}

static void wake_main_loop(void *opaque)
{
}

void falcon_checkpoint_attach(const FalconConnection *conn)
{
    assert(!stream.conn);
    if (runstate_check(RUN_STATE_INMIGRATE)) {
        falcon_disks_loaded();
        falcon_omitted_expect_migration();
    }
    stream.conn = conn;
    stream.shared = conn->checkpoint;
    stream.timer = timer_new_ns(QEMU_CLOCK_REALTIME, wake_main_loop, NULL);
    stream.requested = qatomic_read(&stream.shared->completed);
    qatomic_store_release(&stream.shared->version, FALCON_CHECKPOINT_VERSION);
}

void falcon_checkpoint_detach(void)
{
    stream.number = 0;
    stop_waiting();
    end_pressure();
    falcon_epoch_forget();
    timer_free(stream.timer);
    memset(&stream, 0, sizeof(stream));
}
