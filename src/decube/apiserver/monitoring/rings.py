"""The file of one node or workload: two rings of fixed size, like an RRD file.

    390 slots of 1 minute (6.5 hours), then 768 slots of 15 minutes (8 days)

A slot has 64 bytes, so it never straddles a sector: its number (Unix time divided by the step), a
32-bit float for each of `FIELDS`, and a CRC-32. Slot `n` is at position `n % slots`. One with
another number or a wrong checksum is a gap, so nothing is cleared, and a crash needs no recovery.
Infinity stands for no limit, and stays that in a sum.
"""

from __future__ import annotations

import math
import operator
import os
import struct
import zlib
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

FIELDS: Final = (
    *("cpu", "cpu_peak", "cpu_request", "cpu_limit"),
    *("memory", "memory_peak", "memory_request", "memory_limit"),
    *("disk", "disk_request", "disk_limit"),
    *("volumes", "volumes_request", "pods"),
)
Values = tuple[float, ...]
_CONTENT: Final = struct.Struct(f"<I{len(FIELDS)}f")
_SLOT_BYTES: Final = 64


class Ring(NamedTuple):
    """The position and the resolution of a ring."""

    offset: int
    slots: int
    step_minutes: int


FINE: Final = Ring(0, 390, 1)
COARSE: Final = Ring(FINE.slots * _SLOT_BYTES, 768, 15)
FILE_BYTES: Final = COARSE.offset + COARSE.slots * _SLOT_BYTES


def add_to_minute(path: Path, minute: int, values: Values, *, is_summed: bool) -> bool:
    """Record values, and return True. Raises `OSError`.

    If the minute has values, they are added up with `is_summed`; otherwise nothing changes.
    """
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        quarter, position = divmod(minute, COARSE.step_minutes)
        minutes = _read_slots(descriptor, FINE, minute - position, COARSE.step_minutes)
        if (earlier := minutes[position]) is not None:
            if not is_summed:
                return False
            values = add_up(earlier, values)
        minutes[position] = values
        _write_slot(descriptor, FINE, minute, values)
        _write_slot(descriptor, COARSE, quarter, consolidate(minutes) or values)
    finally:
        os.close(descriptor)
    return True


def read_ring(path: Path, ring: Ring, first: int, count: int) -> list[Values | None]:
    """Return consecutive slots, with None for each gap. Raises `OSError`."""
    try:
        with path.open("rb") as file:
            return _read_slots(file.fileno(), ring, first, count)
    except FileNotFoundError:
        return [None] * count


def add_up(first: Values, second: Values) -> Values:
    """Return the sums of two slots."""
    return tuple(map(operator.add, first, second, strict=False))


def consolidate(slots: Sequence[Values | None]) -> Values | None:
    """Return the means of slots, but the highest of peaks and limits. None if all are gaps."""
    columns = zip(FIELDS, zip(*filter(None, slots), strict=True), strict=False)
    values = tuple(
        max(column) if name.endswith(("_peak", "_limit")) else math.fsum(column) / len(column)
        for name, column in columns
    )
    return values or None


def _read_slots(descriptor: int, ring: Ring, first: int, count: int) -> list[Values | None]:
    content = os.pread(descriptor, ring.slots * _SLOT_BYTES, ring.offset)
    slots: list[Values | None] = []
    for number in range(first, first + count):
        start = number % ring.slots * _SLOT_BYTES
        slot = content[start : start + _SLOT_BYTES]
        body, checksum = slot[: _CONTENT.size], slot[_CONTENT.size :]
        is_valid = body[:4] == number.to_bytes(4, "little") and checksum == _checksum(body)
        slots.append(_CONTENT.unpack(body)[1:] if is_valid else None)
    return slots


def _write_slot(descriptor: int, ring: Ring, number: int, values: Values) -> None:
    body = _CONTENT.pack(number, *values)
    os.pwrite(descriptor, body + _checksum(body), ring.offset + number % ring.slots * _SLOT_BYTES)


def _checksum(body: bytes) -> bytes:
    return zlib.crc32(body).to_bytes(4, "little")
