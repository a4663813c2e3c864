/*
 * What the next falcond needs to adopt this QEMU
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * falcond lets QEMU inherit a listening socket, and its own ends of the monitor
 * and the other channels.  Whoever connects to that socket gets one byte with
 * those descriptors, followed by a new socket for each port.  QEMU may have
 * dropped its privileges, so it could not connect to a new falcond by name.
 *
 * A thread serves the socket: without falcond the main loop may be blocked in
 * a write to a channel that nobody reads.
 *
 * The first descriptor is falcond's note.  When the guest pauses without
 * falcond, QEMU appends the inode, size and modification time of each open
 * file, so that the next falcond can tell an edited image from one that the
 * guest wrote.  src/adapters/qemu/orphan.ts reads them.
 */

#include "qemu/osdep.h"
#include <sys/socket.h>
#include "qapi/error.h"
#include "qapi/qapi-commands-falcon.h"
#include "qemu/lockable.h"
#include "qemu/sockets.h"
#include "qemu/thread.h"
#include "falcon-port.h"

#define DESCRIPTORS_MAX 64
#define ACCEPT_RETRY_US 100000
#define NOTE_BYTES 4096
/* Images are opened at the start, and so have low descriptors. */
#define FILES_MAX 1024

static struct {
    bool started;
    int listener;
    int fds[DESCRIPTORS_MAX];
    int count;
    int ports;
    QemuMutex lock;
    int socks[DESCRIPTORS_MAX]; /* our ends of the ports' new sockets */
    int sock_count;
    bool has_file_times;
} kept;

bool falcon_outlives_falcond(void)
{
    return kept.started;
}

void falcon_record_file_times(void)
{
    g_autoptr(GString) lines = g_string_new(NULL);
    struct stat st;
    int fd;

    if (!kept.started || !kept.count || kept.has_file_times) {
        return;
    }
    for (fd = 0; fd < FILES_MAX; fd++) {
        if (!fstat(fd, &st) && S_ISREG(st.st_mode) && st.st_nlink > 0) {
            g_string_append_printf(lines, "%ju %jd %jd%09ld\n",
                                   (uintmax_t)st.st_ino, (intmax_t)st.st_size,
                                   (intmax_t)st.st_mtim.tv_sec,
                                   st.st_mtim.tv_nsec);
        }
    }
    kept.has_file_times =
        pwrite(kept.fds[0], lines->str, lines->len, NOTE_BYTES) > 0;
}

void falcon_forget_file_times(void)
{
    if (kept.has_file_times) {
        kept.has_file_times = ftruncate(kept.fds[0], NOTE_BYTES) < 0;
    }
}

static void close_all(const int *fds, int count)
{
    int i;

    for (i = 0; i < count; i++) {
        close(fds[i]);
    }
}

static void send_descriptors(int sock, const int *fds, int count)
{
    union {
        struct cmsghdr align;
        char bytes[CMSG_SPACE(sizeof(int) * DESCRIPTORS_MAX)];
    } control = {};
    uint8_t ports = kept.ports;
    struct iovec iov = { .iov_base = &ports, .iov_len = sizeof(ports) };
    struct msghdr msg = {
        .msg_iov = &iov,
        .msg_iovlen = 1,
        .msg_control = control.bytes,
        .msg_controllen = CMSG_SPACE(sizeof(int) * count),
    };
    struct cmsghdr *cmsg = CMSG_FIRSTHDR(&msg);

    cmsg->cmsg_level = SOL_SOCKET;
    cmsg->cmsg_type = SCM_RIGHTS;
    cmsg->cmsg_len = CMSG_LEN(sizeof(int) * count);
    memcpy(CMSG_DATA(cmsg), fds, sizeof(int) * count);
    /* After an error the caller sees the socket end without them. */
    TEMP_FAILURE_RETRY(sendmsg(sock, &msg, MSG_NOSIGNAL));
}

static void hand_over(int sock)
{
    int fds[DESCRIPTORS_MAX];
    int *theirs = fds + kept.count;

    QEMU_LOCK_GUARD(&kept.lock);
    close_all(kept.socks, kept.sock_count);
    memcpy(fds, kept.fds, sizeof(int) * kept.count);
    for (kept.sock_count = 0; kept.sock_count < kept.ports; kept.sock_count++) {
        int pair[2];

        if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0,
                       pair) < 0) {
            break;
        }
        kept.socks[kept.sock_count] = pair[0];
        theirs[kept.sock_count] = pair[1];
    }
    if (kept.sock_count == kept.ports) {
        send_descriptors(sock, fds, kept.count + kept.ports);
    }
    close_all(theirs, kept.sock_count);
}

static void *serve(void *opaque)
{
    for (;;) {
        int sock = qemu_accept(kept.listener, NULL, NULL);

        if (sock < 0) {
            g_usleep(ACCEPT_RETRY_US);
            continue;
        }
        hand_over(sock);
        close(sock);
    }
    return NULL;
}

void qmp_falcon_keep_descriptors(int64_t listener, intList *fds, Error **errp)
{
    QemuThread thread;
    FalconPort *port;

    if (kept.started) {
        error_setg(errp, "falcon: GUEST_WRONG_STATE: descriptors are kept "
                   "already");
        return;
    }
    kept.ports = kept.count = 0;
    QLIST_FOREACH(port, &falcon_ports, next) {
        kept.ports++;
    }
    for (; fds; fds = fds->next) {
        if (kept.count + kept.ports >= DESCRIPTORS_MAX ||
            fcntl(fds->value, F_GETFD) < 0) {
            error_setg(errp, "falcon: cannot keep descriptor %" PRId64,
                       fds->value);
            return;
        }
        kept.fds[kept.count++] = fds->value;
    }
    if (!fd_is_socket(listener)) {
        error_setg(errp, "falcon: descriptor %" PRId64 " is no socket",
                   listener);
        return;
    }
    kept.listener = listener;
    kept.started = true;
    qemu_mutex_init(&kept.lock);
    qemu_thread_create(&thread, "falcon-adopt", serve, NULL,
                       QEMU_THREAD_DETACHED);
}

bool falcon_keep_port(int tap, Error **errp)
{
    QEMU_LOCK_GUARD(&kept.lock);
    /* The tap, and its new socket. */
    if (kept.count + kept.ports + 2 > DESCRIPTORS_MAX) {
        error_setg(errp, "falcon: cannot keep descriptor %d", tap);
        return false;
    }
    kept.fds[kept.count++] = tap;
    kept.ports++;
    return true;
}

/* The handshakes can take seconds, so they are made without the lock. */
static int take_sockets(int *socks)
{
    int count;

    QEMU_LOCK_GUARD(&kept.lock);
    count = kept.sock_count;
    memcpy(socks, kept.socks, sizeof(int) * count);
    kept.sock_count = 0;
    return count;
}

void qmp_falcon_reattach(Error **errp)
{
    g_autofree FalconConnection *conns = NULL;
    int socks[DESCRIPTORS_MAX];
    int count = kept.started ? take_sockets(socks) : 0;
    int made;

    if (!count || count != kept.ports) {
        close_all(socks, count);
        error_setg(errp, "falcon: GUEST_WRONG_STATE: no falcond has asked for "
                   "the descriptors");
        return;
    }
    falcon_lose_falcond();
    conns = g_new0(FalconConnection, count);
    for (made = 0; made < count; made++) {
        if (falcon_handshake(&conns[made], socks[made], "the new socket",
                             errp) < 0) {
            close_all(socks + made, count - made);
            while (made > 0) {
                falcon_disconnect(&conns[--made]);
            }
            return;
        }
    }
    falcon_reattach(conns, count);
}
