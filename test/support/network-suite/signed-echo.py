"""A connection with TCP-MD5, which Node.js cannot set.

signed-echo.py server OWN PEER: echoes on one connection.
signed-echo.py client SERVER:   sends each line of its input, and prints the echo.
"""
import socket
import struct
import sys

TCP_MD5SIG = 14
KEY = b'secret'
PORT = 179


def signed_socket(peer):
    one = socket.socket()
    address = struct.pack('HH4s', socket.AF_INET, 0, socket.inet_aton(peer))
    one.setsockopt(socket.IPPROTO_TCP, TCP_MD5SIG, struct.pack('128sHHI80s', address, 0, len(KEY), 0, KEY))
    return one


if sys.argv[1] == 'server':
    listener = signed_socket(sys.argv[3])
    listener.bind((sys.argv[2], PORT))
    listener.listen()
    print(sys.stdin.readline(), end='', flush=True)
    connection = listener.accept()[0]
    while data := connection.recv(4096):
        connection.sendall(data)
else:
    connection = signed_socket(sys.argv[2])
    connection.connect((sys.argv[2], PORT))
    for line in sys.stdin:
        connection.sendall(line.encode())
        print(connection.recv(4096).decode(), end='', flush=True)
