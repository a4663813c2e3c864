"""flatten-kernel.py VMLINUX IMAGE writes the kernel as it lies in memory, and prints its PVH entry point."""

import struct
import sys
from collections.abc import Iterator
from pathlib import Path

LOAD_ADDRESS = 0x1000000  # as in bochsrc
PT_LOAD = 1
PT_NOTE = 4
XEN_ELFNOTE_PHYS32_ENTRY = 18
NOTE_HEADER = struct.Struct("<III")


def segments(elf: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yields the type, physical address and contents of each."""
    (table,) = struct.unpack_from("<Q", elf, 32)
    size, count = struct.unpack_from("<HH", elf, 54)
    for index in range(count):
        kind, _, at, _, address, length = struct.unpack_from("<IIQQQQ", elf, table + index * size)
        yield kind, address, elf[at : at + length]


def padded(length: int) -> int:
    return (length + 3) // 4 * 4


def entry_point(notes: bytes) -> int:
    at = 0
    while at < len(notes):
        name_bytes, data_bytes, kind = NOTE_HEADER.unpack_from(notes, at)
        at += NOTE_HEADER.size + padded(name_bytes)
        if kind == XEN_ELFNOTE_PHYS32_ENTRY:
            return int.from_bytes(notes[at : at + 4], "little")
        at += padded(data_bytes)
    sys.exit("the kernel has no PVH entry point")


def main(source: str, target: str) -> None:
    notes = b""
    with open(target, "wb") as image:
        for kind, address, contents in segments(Path(source).read_bytes()):
            if kind == PT_LOAD:
                image.seek(address - LOAD_ADDRESS)
                image.write(contents)
            elif kind == PT_NOTE:
                notes += contents
    print(entry_point(notes))


if __name__ == "__main__":
    main(*sys.argv[1:])
