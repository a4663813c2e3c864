"""Keeps sending on connections that the guest resets right after its last reply.

last-reply.py COUNT PORT:              repeats a line of its input, then accepts COUNT connections.
last-reply.py COUNT PORT HOST REQUEST: opens COUNT connections, and begins each with REQUEST.
Both print the last line of each connection, as a JSON array.
"""
import json
import socket
import sys
import time

TIMEOUT_SECONDS = 60


def last_line(connection):
    with connection:
        connection.settimeout(TIMEOUT_SECONDS)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        try:
            while time.monotonic() < deadline:
                connection.sendall(b'x')
        except ConnectionError:
            lines = connection.recv(4096).decode().splitlines()
            return lines[-1] if lines else ''
        raise TimeoutError('the guest does not reset the connection')


def request(host, port, text):
    connection = socket.create_connection((host, port), TIMEOUT_SECONDS)
    connection.sendall(text.encode())
    return connection


count, port = int(sys.argv[1]), int(sys.argv[2])
if len(sys.argv) == 3:
    listener = socket.create_server(('', port))
    print(sys.stdin.readline(), end='', flush=True)
    connections = (listener.accept()[0] for _ in range(count))
else:
    connections = (request(sys.argv[3], port, sys.argv[4]) for _ in range(count))
print(json.dumps([last_line(one) for one in connections]), flush=True)
