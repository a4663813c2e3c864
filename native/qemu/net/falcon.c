/*
 * Falcon ports: a tap whose frames go through falcond
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * All replicas of a virtual machine must see the same frames in the same
 * order.  So a frame that the network sends does not go to the NIC: it goes
 * into the ingress ring, falcond has it ordered by a log that the replicas
 * share, and what comes back in the deliver ring is what the guest sees.  What
 * the guest sends goes into the egress ring, and falcond decides whether the
 * network hears it.  falcon-direct.c has the one exception, for input.
 *
 * A full ring stops its source and loses nothing: reading from the tap stops,
 * or the frame stays in QEMU's queue in front of the NIC's transmitter.  A NIC
 * that cannot take a frame stops the deliver ring, whose head moves only after
 * the NIC has accepted the frame; so head == tail tells falcond that the guest
 * has been given everything.
 *
 * Without its falcond a replica is silent, since only falcond writes to the tap.
 * When the socket ends the guest pauses until the next falcond adopts it.  QEMU
 * exits when the shared memory is not what it should be.
 *
 * Everything here but the read of the tap runs under the big QEMU lock.
 */

#include "qemu/osdep.h"
#include <net/if.h>
#include <sys/ioctl.h>
#include "block/aio.h"
#include "migration/falcon-checkpoint.h"
#include "net/eth.h"
#include "net/tap.h"
#include "qapi/error.h"
#include "qemu/error-report.h"
#include "qemu/iov.h"
#include "qemu/main-loop.h"
#include "qemu/queue.h"
#include "qemu/sockets.h"
#include "qemu/thread.h"
#include "qemu/timer.h"
#include "system/runstate.h"
#include "falcon.h"
#include "falcon-compat.h"
#include "falcon-connect.h"
#include "falcon-guard.h"
#include "falcon-port.h"
#include "falcon-ring.h"
#include "tap-linux.h"
#include "tap_int.h"
#include "trace.h"

/* As many frames per callback as tap_send() moves, for the same reason. */
#define FALCON_BURST_FRAMES 50
/* See falcon_tap_pauses() */
#define FALCON_SURPLUS_MAX 1024
#define FALCON_SURPLUS_STEP 64
#define FALCON_SURPLUS_SHARE 16
#define FALCON_PAUSE_FRAME_NS (40 * SCALE_US)
#define FALCON_PAUSE_MIN_NS (2 * SCALE_MS)
#define FALCON_PAUSE_MAX_NS (16 * SCALE_MS)
#define FALCON_EXIT_LIMIT_S 3

QEMU_BUILD_BUG_ON(FALCON_FRAME_MAX_BYTES < NET_BUFSIZE);
QEMU_BUILD_BUG_ON(endof(FalconPort, hdr) != offsetof(FalconPort, frame));

FalconPorts falcon_ports = QLIST_HEAD_INITIALIZER(falcon_ports);

/* falcond is gone.  The ports keep its rings mapped until the next one comes. */
static bool orphaned;

static FalconPort *falcon_find(NetClientState *nc)
{
    FalconPort *port;

    QLIST_FOREACH(port, &falcon_ports, next) {
        if (port->nc == nc) {
            return port;
        }
    }
    return NULL;
}

static void *falcon_exit_limit(void *opaque)
{
    g_usleep(FALCON_EXIT_LIMIT_S * G_USEC_PER_SEC);
    _exit(EXIT_FAILURE);
}

/*
 * Stopping the guest may wait for a disk, and a replica must not wait for a
 * disk before it goes: a thread of its own bounds the time that it takes.
 */
static void falcon_exit(void)
{
    QemuThread limit;

    qemu_thread_create(&limit, "falcon-exit", falcon_exit_limit, NULL,
                       QEMU_THREAD_DETACHED);
    if (runstate_is_running()) {
        vm_stop(RUN_STATE_IO_ERROR);
    }
    exit(EXIT_FAILURE);
}

void falcon_disconnect_port(FalconPort *port)
{
    shutdown(port->conn.sock, SHUT_RDWR);
}

void falcon_corrupt(FalconPort *port, const FalconRingEnd *end)
{
    error_report("falcon: netdev '%s': the %s ring is corrupt at byte %" PRIu64,
                 port->nc->name, end->name, end->position);
    falcon_disconnect_port(port);
}

void falcon_arm(uint32_t *waiting)
{
    qatomic_set(waiting, 1);
    /* Pairs with the barrier of a falcond that publishes and looks here */
    smp_mb();
}

/* Ingress: tap to falcond */

static void falcon_update_tap(FalconPort *port)
{
    port->tap_poll(port->nc, port->running && !port->ingress_blocked &&
                             !timer_pending(port->overload.pause));
}

static void falcon_resume_tap(void *opaque)
{
    FalconPort *port = opaque;

    timer_del(port->overload.pause);
    port->overload.allowance_ns -= MIN(get_clock() - port->overload.paused_at,
                                       port->overload.allowance_ns);
    falcon_update_tap(port);
}

/*
 * Under overload, reading frames that falcond will drop takes CPU time and the
 * big QEMU lock from the guest.  So a tap that never runs empty is read only a
 * little faster than the NIC takes frames, and the kernel drops the rest.
 *
 * Each frame that the NIC takes allows some time of pause.  A slow guest thus
 * pauses its tap rarely, and there falcond still chooses what to drop.
 */
static bool falcon_tap_pauses(FalconPort *port)
{
    FalconOverload *overload = &port->overload;

    if (overload->read_nothing) {
        overload->surplus = 0;
    }
    if (overload->surplus < FALCON_SURPLUS_MAX ||
        overload->allowance_ns < FALCON_PAUSE_MIN_NS) {
        return false;
    }
    overload->paused_at = get_clock();
    timer_mod(overload->pause, overload->paused_at + overload->allowance_ns);
    falcon_update_tap(port);
    return true;
}

static void falcon_nic_took_frame(FalconPort *port)
{
    FalconOverload *overload = &port->overload;
    int reads = ++overload->taken % FALCON_SURPLUS_SHARE ? 1 : 2;

    overload->surplus = MAX(overload->surplus - reads, 0);
    overload->allowance_ns = MIN(overload->allowance_ns + FALCON_PAUSE_FRAME_NS,
                                 FALCON_PAUSE_MAX_NS);
    if (timer_pending(overload->pause) &&
        overload->surplus <= FALCON_SURPLUS_MAX - FALCON_SURPLUS_STEP) {
        falcon_resume_tap(port);
    }
}

static bool falcon_ingress_has_room(FalconPort *port)
{
    FalconRingResult result = falcon_ring_has_room(&port->ingress);

    if (result == FALCON_RING_CORRUPT) {
        falcon_corrupt(port, &port->ingress);
    }
    return result == FALCON_RING_DONE;
}

static bool falcon_ingress_can_take(FalconPort *port)
{
    uint32_t *waiting = &port->ingress.shared->producer_waiting;

    if (port->released) {
        return false;
    }
    if (falcon_ingress_has_room(port)) {
        return true;
    }
    falcon_arm(waiting);
    if (falcon_ingress_has_room(port)) {
        qatomic_set(waiting, 0);
        return true;
    }
    trace_falcon_ingress_full(port->nc->name, port->ingress.frames);
    port->ingress_blocked = true;
    falcon_update_tap(port);
    return false;
}

bool falcon_ingress_ready(FalconPort *port)
{
    /* The migration thread may have stopped the guest during the last read. */
    if (!port->running || !falcon_ingress_can_take(port) ||
        falcon_tap_pauses(port)) {
        return false;
    }
    port->overload.read_nothing = true;
    return true;
}

static ssize_t falcon_complete_read(uint8_t *buf, ssize_t len, int hdr_len)
{
    struct virtio_net_hdr hdr;

    if (!hdr_len || len <= hdr_len) {
        return len;
    }
    memcpy(&hdr, buf, sizeof(hdr));
    return hdr_len + falcon_complete_input(&hdr, buf + hdr_len, len - hdr_len);
}

/* Reads are the main loop's largest cost under load, and need no lock. */
ssize_t falcon_read_tap(FalconPort *port, int fd, uint8_t *buf, int hdr_len)
{
    int frames;

    for (frames = 0; frames < FALCON_BURST_FRAMES; frames++) {
        bool may_be_direct = port->offloads.enabled &&
            hdr_len == sizeof(struct virtio_net_hdr) &&
            qatomic_read(&port->conn.checkpoint->direct_mac);
        ssize_t len;

        bql_unlock();
        len = tap_read_packet(fd, buf, NET_BUFSIZE);
        len = may_be_direct ? len : falcon_complete_read(buf, len, hdr_len);
        bql_lock();
        if (!may_be_direct || len <= hdr_len) {
            return len;
        }
        if (!falcon_deliver_directly(port, buf, len)) {
            return falcon_complete_read(buf, len, hdr_len);
        }
    }
    return 0;
}

void falcon_ingress(FalconPort *port, const uint8_t *buf, size_t size)
{
    struct iovec iov = { .iov_base = (void *)buf, .iov_len = size };

    port->overload.read_nothing = false;
    port->overload.surplus = MIN(port->overload.surplus + 1,
                                 FALCON_SURPLUS_MAX);
    /* The caller has looked for room, and room only grows. */
    if (falcon_ring_produce(&port->ingress, &iov, 1, size) !=
        FALCON_RING_DONE) {
        falcon_corrupt(port, &port->ingress);
    }
    falcon_wake_soon(port, &port->ingress,
                     &port->ingress.shared->consumer_waiting);
}

static void falcon_ingress_retry(FalconPort *port)
{
    if (!port->ingress_blocked || !port->running) {
        return;
    }
    if (falcon_ingress_can_take(port)) {
        port->ingress_blocked = false;
        falcon_update_tap(port);
    }
}

/* Deliver: falcond to guest */

static void falcon_delivered(FalconPort *port)
{
    falcon_ring_consume(&port->deliver);
    falcon_nic_took_frame(port);
    falcon_wake_soon(port, &port->deliver,
                     &port->deliver.shared->producer_waiting);
}

/*
 * The NIC has taken the frame that it was not ready for.  Or, with @len 0 or
 * less, it has not: a guest that stops has QEMU force queued frames upon its
 * NICs, ready or not, and drop what they refuse.  Then the frame is still ours,
 * to be sent again when the guest runs.
 */
static void falcon_deliver_completed(NetClientState *nc, ssize_t len)
{
    FalconPort *port = falcon_find(nc);

    assert(port && port->deliver_blocked);
    port->deliver_blocked = false;
    if (len > 0) {
        falcon_delivered(port);
    }
    qemu_bh_schedule(port->deliver_bh);
}

/* Append the segments that continue frame[], and fill in its header. */
static size_t falcon_deliver_merge(FalconPort *port)
{
    FalconGro gro;
    size_t size;

    falcon_gro_begin(&gro, &port->offloads, port->frame, port->frame_bytes);
    port->frame_bytes = gro.size;
    falcon_batch_note_input(port, port->frame, port->frame_bytes);
    /* A corrupt record is reported when it is the oldest. */
    while (gro.open &&
           falcon_ring_peek_next(&port->deliver, port->scratch, &size) ==
           FALCON_RING_DONE && falcon_gro_add(&gro, port->scratch, size)) {
        falcon_ring_include_next(&port->deliver, size);
        falcon_nic_took_frame(port);
    }
    return falcon_gro_end(&gro, &port->hdr);
}

static ssize_t falcon_send_to_nic(FalconPort *port)
{
    uint8_t min_pkt[ETH_ZLEN];
    size_t min_pktsz = sizeof(min_pkt);
    const uint8_t *buf = port->frame;
    size_t size = port->frame_bytes;

    if (port->offloads.enabled) {
        buf = (const uint8_t *)port + offsetof(FalconPort, hdr);
        size = sizeof(port->hdr) + falcon_deliver_merge(port);
    } else {
        falcon_batch_note_input(port, port->frame, port->frame_bytes);
        if (net_peer_needs_padding(port->nc) &&
            eth_pad_short_frame(min_pkt, &min_pktsz, buf, size)) {
            buf = min_pkt;
            size = min_pktsz;
        }
    }
    return qemu_send_packet_async(port->nc, buf, size,
                                  falcon_deliver_completed);
}

static bool falcon_deliver_peek(FalconPort *port)
{
    FalconRingResult result = falcon_ring_peek(&port->deliver, port->frame,
                                               &port->frame_bytes);

    if (result == FALCON_RING_CORRUPT) {
        falcon_corrupt(port, &port->deliver);
    }
    return result == FALCON_RING_DONE;
}

/* Is there a frame?  If not, falcond has been asked to ring for the next. */
static bool falcon_deliver_next(FalconPort *port)
{
    uint32_t *waiting = &port->deliver.shared->consumer_waiting;

    if (falcon_deliver_peek(port)) {
        return true;
    }
    falcon_arm(waiting);
    if (falcon_deliver_peek(port)) {
        qatomic_set(waiting, 0);
        return true;
    }
    return false;
}

static void falcon_deliver(void *opaque)
{
    FalconPort *port = opaque;
    int frames;

    if (!port->running || port->deliver_blocked) {
        return;
    }
    for (frames = 0; frames < FALCON_BURST_FRAMES; frames++) {
        if (!falcon_deliver_next(port)) {
            return;
        }
        if (falcon_send_to_nic(port) == 0) {
            trace_falcon_deliver_blocked(port->nc->name, port->deliver.frames);
            port->deliver_blocked = true;
            return;
        }
        falcon_delivered(port);
    }
    qemu_bh_schedule(port->deliver_bh);
}

/* Events */

static void falcon_doorbell(void *opaque)
{
    FalconPort *port = opaque;
    uint64_t count;
    ssize_t len = TEMP_FAILURE_RETRY(read(port->conn.to_qemu, &count,
                                          sizeof(count)));

    if (len < 0 && errno != EAGAIN) {
        error_report("falcon: netdev '%s': cannot read the doorbell: %s",
                     port->nc->name, strerror(errno));
        falcon_disconnect_port(port);
        return;
    }
    falcon_ingress_retry(port);
    falcon_egress_retry(port);
    falcon_deliver(port);
}

/*
 * Every failure of a port's connection ends here.  QEMU exits only if no later
 * falcond could adopt the guest.
 */
static void falcon_socket_event(void *opaque)
{
    FalconPort *port = opaque;
    char byte;
    ssize_t len = TEMP_FAILURE_RETRY(recv(port->conn.sock, &byte, 1, 0));

    if (len < 0 && errno == EAGAIN) {
        return;
    }
    trace_falcon_gone(port->nc->name, len);
    if (falcon_outlives_falcond() && !falcon_is_frozen()) {
        warn_report("falcon: falcond is gone, the guest pauses until the next "
                    "one adopts it");
        falcon_disconnect_port(port);
        falcon_lose_falcond();
        return;
    }
    error_report("falcon: netdev '%s': falcond %s, exiting", port->nc->name,
                 len > 0 ? "broke the protocol" : "is gone");
    falcon_exit();
}

static void falcon_set_running(FalconPort *port, bool running)
{
    trace_falcon_vm_state(port->nc->name, running);
    port->running = running;
    falcon_update_tap(port);
    if (running) {
        /* The doorbell may have rung in vain while the guest was stopped. */
        falcon_ingress_retry(port);
        falcon_egress_retry(port);
        qemu_bh_schedule(port->deliver_bh);
    }
}

static void falcon_vm_state(void *opaque, bool running, RunState state)
{
    falcon_end_bursts();
    if (running) {
        falcon_forget_file_times();
    }
    /* The monitor may still have had a cont of the last falcond. */
    if (running && orphaned) {
        qemu_system_vmstop_request_prepare();
        qemu_system_vmstop_request(RUN_STATE_PAUSED);
    }
    falcon_set_running(opaque, running && !orphaned);
}

/* Life */

static void falcon_init_ring(FalconPort *port, FalconRingEnd *end, int index,
                             const char *name, bool producer)
{
    FalconConnection *conn = &port->conn;

    falcon_ring_init(end, name, &conn->shm->ring[index],
                     (uint8_t *)conn->shm + conn->offset[index],
                     conn->capacity[index],
                     producer ? conn->tail[index] : conn->head[index],
                     producer);
}

void falcon_publish_offloads(FalconPort *port)
{
    /* The tap delivers large frames only of an IP version that is listed. */
    unsigned long versions = (port->offloads.guest_tso4 ? TUN_F_TSO4 : 0) |
                             (port->offloads.guest_tso6 ? TUN_F_TSO6 : 0);
    bool takes = versions != 0;
    unsigned long flags = takes ? TUN_F_CSUM | versions : 0;
    int fd = tap_get_fd(port->nc);
    struct ifreq request = { };

    if (port->released) {
        return;
    }
    qatomic_set(&port->conn.checkpoint->takes_large_frames, takes);
    /* If either fails, the tap's frames stay as they are. */
    if (!ioctl(fd, TUNGETIFF, &request) && (request.ifr_flags & IFF_VNET_HDR)) {
        ioctl(fd, TUNSETOFFLOAD, flags);
    }
}

static void falcon_use_connection(FalconPort *port)
{
    falcon_init_ring(port, &port->ingress, FALCON_RING_INGRESS, "ingress",
                     true);
    falcon_init_ring(port, &port->deliver, FALCON_RING_DELIVER, "deliver",
                     false);
    falcon_init_ring(port, &port->egress, FALCON_RING_EGRESS, "egress", true);
    falcon_publish_offloads(port);
    if (port->conn.staging.capacity) {
        falcon_checkpoint_attach(&port->conn);
    }
    qemu_set_fd_handler(port->conn.to_qemu, falcon_doorbell, NULL, port);
    qemu_set_fd_handler(port->conn.sock, falcon_socket_event, NULL, port);
}

static void falcon_ignore_connection(FalconPort *port)
{
    qemu_set_fd_handler(port->conn.sock, NULL, NULL, NULL);
    qemu_set_fd_handler(port->conn.to_qemu, NULL, NULL, NULL);
    if (port->conn.staging.capacity) {
        falcon_checkpoint_detach();
        port->conn.staging.capacity = 0;
    }
}

void falcon_lose_falcond(void)
{
    FalconPort *port;

    if (!orphaned) {
        orphaned = true;
        QLIST_FOREACH(port, &falcon_ports, next) {
            falcon_ignore_connection(port);
        }
    }
    if (runstate_is_running()) {
        vm_stop(RUN_STATE_PAUSED);
    }
    falcon_record_file_times();
}

void falcon_reattach(const FalconConnection *conns, int count)
{
    FalconPort *port;

    /* The list has the newest first. */
    QLIST_FOREACH(port, &falcon_ports, next) {
        assert(orphaned && !port->running && count > 0);
        /* Its completion would take a frame out of the new ring. */
        qemu_purge_queued_packets(port->nc);
        falcon_disconnect(&port->conn);
        port->conn = conns[--count];
        port->ingress_blocked = false;
        falcon_use_connection(port);
    }
    orphaned = false;
}

/*
 * A running QEMU may not connect to falcond by name.  So a port is added while
 * the guest waits for the next falcond, and gets its rings with all others.
 */
static bool falcon_open_port(FalconConnection *conn, NetClientState *nc,
                             const char *path, Error **errp)
{
    if (orphaned) {
        conn->sock = conn->to_falcond = conn->to_qemu = -1;
        return falcon_keep_port(tap_get_fd(nc), errp);
    }
    if (falcon_outlives_falcond()) {
        error_setg(errp, "falcon: GUEST_WRONG_STATE: a port can be added only "
                   "before falcon-reattach");
        return false;
    }
    return falcon_connect(conn, path, errp) == 0;
}

FalconPort *falcon_attach(NetClientState *nc, const char *path, bool offloads,
                          bool udp_offloads, FalconTapPoll *tap_poll,
                          Error **errp)
{
    FalconPort *port;

    if (!falcon_guard_add(errp)) {
        return NULL;
    }
    port = g_new0(FalconPort, 1);
    if (!falcon_open_port(&port->conn, nc, path, errp)) {
        g_free(port);
        falcon_guard_remove();
        return NULL;
    }
    port->nc = nc;
    port->tap_poll = tap_poll;
    if (offloads) {
        falcon_offloads_enable(&port->offloads, nc, udp_offloads);
    }
    QLIST_INSERT_HEAD(&falcon_ports, port, next);

    /*
     * Not in the context that block layer code polls while it waits: a NIC
     * must not receive in the middle of a synchronous disk request.
     */
    port->deliver_bh = aio_bh_new(iohandler_get_aio_context(), falcon_deliver,
                                  port);
    port->overload.pause = timer_new_ns(QEMU_CLOCK_REALTIME, falcon_resume_tap,
                                        port);
    falcon_batch_init(port);
    falcon_clock_watch();
    falcon_freeze_init();
    falcon_watch_main_loop();
    if (!orphaned) {
        falcon_use_connection(port);
    }
    port->vm_state = qemu_add_vm_change_state_handler(falcon_vm_state, port);

    trace_falcon_attached(nc->name, path, port->conn.shm_bytes);
    falcon_set_running(port, runstate_is_running());
    return port;
}

static void falcon_let_go(FalconPort *port)
{
    /* What waits for the NIC is told before there is nobody to tell. */
    qemu_purge_queued_packets(port->nc);
    port->released = true;
    port->tap_poll(port->nc, false);
    qemu_del_vm_change_state_handler(port->vm_state);
    qemu_bh_delete(port->deliver_bh);
    timer_free(port->batch.timer);
    timer_free(port->overload.pause);
    QLIST_REMOVE(port, next);
    falcon_ignore_connection(port);
    falcon_disconnect(&port->conn);
    falcon_guard_remove();
}

void falcon_release(NetClientState *nc)
{
    FalconPort *port = falcon_find(nc);

    if (port) {
        falcon_let_go(port);
    }
}

void falcon_detach(FalconPort *port)
{
    if (port && !port->released) {
        falcon_let_go(port);
    }
    if (port && port->offloads.enabled) {
        port->nc->info = port->offloads.tap_info;
    }
    g_free(port);
}

bool falcon_is_used(void)
{
    return !QLIST_EMPTY(&falcon_ports);
}

/* Whoever reads from a tap's descriptor or writes to it finds nothing there. */
void falcon_let_taps_go(void)
{
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    FalconPort *port;

    QLIST_FOREACH(port, &falcon_ports, next) {
        assert(!port->running);
        if (null < 0 || dup3(null, tap_get_fd(port->nc), O_CLOEXEC) < 0) {
            error_report("falcon: netdev '%s': cannot let its tap go: %s",
                         port->nc->name, strerror(errno));
        }
    }
    if (null >= 0) {
        close(null);
    }
}

static void falcon_restart_ring(FalconRingEnd *end, bool producer)
{
    falcon_ring_init(end, end->name, end->shared, end->bytes, end->capacity, 0,
                     producer);
}

void falcon_restart_rings(void)
{
    FalconPort *port;

    QLIST_FOREACH(port, &falcon_ports, next) {
        assert(!port->running);
        /* What the guest of before has sent is nobody's any more. */
        if (port->nc->peer) {
            qemu_purge_queued_packets(port->nc->peer);
        }
        port->egress_blocked = false;
        falcon_restart_ring(&port->deliver, false);
        falcon_restart_ring(&port->egress, true);
    }
}

bool falcon_is_attached(NetClientState *nc)
{
    return falcon_find(nc) != NULL;
}

static FalconRingInfo *falcon_ring_info(const FalconRingEnd *end)
{
    FalconRingInfo *info = g_new0(FalconRingInfo, 1);

    if (!end->shared) {
        return info;
    }
    info->produced_frames = qatomic_read(&end->shared->produced_frames);
    info->consumed_frames = qatomic_read(&end->shared->consumed_frames);
    info->used_bytes = MIN(falcon_ring_used(end), end->capacity);
    info->capacity = end->capacity;
    return info;
}

FalconPortInfoList *falcon_port_infos(void)
{
    FalconPortInfoList *list = NULL;
    FalconPort *port;

    QLIST_FOREACH(port, &falcon_ports, next) {
        FalconPortInfo *info = g_new0(FalconPortInfo, 1);

        info->id = g_strdup(port->nc->name);
        info->running = port->running;
        info->layout_version = FALCON_LAYOUT_VERSION;
        info->ingress = falcon_ring_info(&port->ingress);
        info->deliver = falcon_ring_info(&port->deliver);
        info->egress = falcon_ring_info(&port->egress);
        QAPI_LIST_PREPEND(list, info);
    }
    return list;
}
