"""A link with a rate and a delay between two TUN devices, for kernels without netem.

Usage: slow-link.py MBIT ROUND_TRIP_MS. It makes the devices near0 and far0 in its network namespace.
It answers each line of its input with the bytes that it has carried so far, from near0 and from far0.
After the line "down" it drops every packet, until the line "up".
"""

import collections
import fcntl
import os
import select
import struct
import sys
import time

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
# As a router's buffer: a packet that would wait longer is dropped.
QUEUE_SECONDS = 0.1


def open_tun(name: str) -> int:
    descriptor = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH", name.encode(), IFF_TUN_NO_PI))
    return descriptor


class Direction:
    def __init__(self, sink: int, bytes_per_second: float, delay_seconds: float) -> None:
        self.sink = sink
        self.bytes_per_second = bytes_per_second
        self.delay_seconds = delay_seconds
        self.busy_until = 0.0
        self.carried = 0
        self.packets: collections.deque[tuple[float, bytes]] = collections.deque()

    def send(self, packet: bytes, now: float) -> None:
        if self.busy_until - now > QUEUE_SECONDS:
            return
        self.busy_until = max(self.busy_until, now) + len(packet) / self.bytes_per_second
        self.packets.append((self.busy_until + self.delay_seconds, packet))

    def deliver(self, now: float) -> None:
        while self.packets and self.packets[0][0] <= now:
            self.carried += os.write(self.sink, self.packets.popleft()[1])


def main() -> None:
    shape = (float(sys.argv[1]) * 1e6 / 8, float(sys.argv[2]) / 2000)
    near, far = open_tun("near0"), open_tun("far0")
    directions = {near: Direction(far, *shape), far: Direction(near, *shape)}
    is_up = True
    while True:
        due = [one.packets[0][0] for one in directions.values() if one.packets]
        timeout = max(min(due) - time.monotonic(), 0) if due else None
        for source in select.select([near, far, sys.stdin], [], [], timeout)[0]:
            if source is sys.stdin:
                line = sys.stdin.readline()
                if line == "":
                    return
                is_up = {"up": True, "down": False}.get(line.strip(), is_up)
                print(directions[near].carried, directions[far].carried, flush=True)
                continue
            packet = os.read(source, 65536)
            if is_up:
                directions[source].send(packet, time.monotonic())
        for direction in directions.values():
            direction.deliver(time.monotonic())


main()
