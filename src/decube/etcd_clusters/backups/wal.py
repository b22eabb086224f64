"""Marks all entries in a copy of a member's write-ahead log (WAL) as committed.

A member learns only with the next message that a quorum has its last entries, and persists that
late. So after a crash, its log has acknowledged writes that it does not count as committed. When it
is the only member that is left, they must not be dropped. A write that was never acknowledged can
also appear then, as after any other timeout.

The log is a sequence of frames, aligned to 8 bytes. After the last one there are zeros:

    8 bytes  length of the record; if it is padded, also 0x80 + padding in the highest byte
    record   protobuf: 1 type, 2 CRC-32C of all data of the log up to here, 3 data

An entry has its term in field 2 and its index in field 3. The `HardState` has term, vote and commit
index in the fields 1 to 3.
"""

from __future__ import annotations

import mmap
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Damaged

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

_ENTRY, _STATE = 2, 3
_LENGTH_MASK: Final = (1 << 56) - 1
_POLYNOMIAL: Final = 0x82F63B78
_VARINT, _BYTES = 0, 2


class _Record(NamedTuple):
    """A WAL record, with the start and end offsets of its frame."""

    kind: int
    crc: int
    data: bytes
    start: int
    end: int


class _WalTail(NamedTuple):
    """The Raft term and vote at the end of a WAL, and the index of its last entry."""

    term: int = 0
    vote: int = 0
    last: int = 0


def commit_all(directory: Path) -> int:
    """Append a `HardState` that commits the last entry, and return its index. Raises `Damaged`."""
    files = sorted(directory.glob("*.wal"))
    if not files:
        raise Damaged(f"there is no log in {directory}")
    records = _read_wal_file(files[-1])
    torn = 0
    if len(records) > 1 and not _has_valid_crc(records[-1], records[-2].crc):
        # A torn write, which etcd would drop too.
        last = records.pop()
        torn = last.end - last.start
    if not records:
        raise Damaged(f"the log {files[-1]} cannot be read")
    end = _last_raft_state(records)
    for file in reversed(files[:-1]):
        if end.last:
            break
        end = end._replace(last=_last_raft_state(_read_wal_file(file)).last)
    if end.last:
        state = b"".join(
            bytes([number << 3]) + _varint(value)
            for number, value in enumerate((end.term, end.vote, end.last), 1)
        )
        with files[-1].open("r+b") as log:
            log.seek(records[-1].end)
            frame = _encode_wal_frame(_STATE, _crc32c(records[-1].crc, state), state)
            log.write(frame.ljust(torn, b"\0"))
    return end.last


def _read_wal_file(file: Path) -> list[_Record]:
    """Return the records of a WAL file."""
    with file.open("rb") as log, mmap.mmap(log.fileno(), 0, prot=mmap.PROT_READ) as content:
        return list(_parse_wal_records(content))


def _parse_wal_records(content: mmap.mmap) -> Iterator[_Record]:
    """Yield the records of a WAL file, up to the zero padding or a truncated frame."""
    offset = 0
    while length := int.from_bytes(content[offset : offset + 8], "little"):
        size = length & _LENGTH_MASK
        padding = (length >> 56) & 0x7 if length >> 63 else 0
        start, end = offset + 8, offset + 8 + size
        if end + padding > len(content):
            return
        fields = dict(_parse_protobuf_fields(content[start:end]))
        data = fields.get(3, b"")
        data = data if isinstance(data, bytes) else b""
        yield _Record(_int_field(fields, 1), _int_field(fields, 2), data, offset, end + padding)
        offset = end + padding


def _last_raft_state(records: Iterable[_Record]) -> _WalTail:
    end = _WalTail()
    for record in records:
        if record.kind == _STATE:
            fields = dict(_parse_protobuf_fields(record.data))
            end = end._replace(term=_int_field(fields, 1), vote=_int_field(fields, 2))
        elif record.kind == _ENTRY:
            fields = dict(_parse_protobuf_fields(record.data))
            end = end._replace(
                term=max(end.term, _int_field(fields, 2)), last=_int_field(fields, 3)
            )
    return end


def _int_field(fields: dict[int, int | bytes], number: int) -> int:
    value = fields.get(number, 0)
    return value if isinstance(value, int) else 0


def _parse_protobuf_fields(message: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yield the field numbers and values of a protobuf message, up to an unknown wire type."""
    offset = 0
    while offset < len(message):
        tag, offset = _read_varint(message, offset)
        if tag & 7 == _VARINT:
            value, offset = _read_varint(message, offset)
            yield tag >> 3, value
        elif tag & 7 == _BYTES:
            size, offset = _read_varint(message, offset)
            yield tag >> 3, message[offset : offset + size]
            offset += size
        else:
            return


def _read_varint(message: bytes, offset: int) -> tuple[int, int]:
    value = shift = 0
    while offset < len(message):
        byte = message[offset]
        value |= (byte & 0x7F) << shift
        shift, offset = shift + 7, offset + 1
        if not byte & 0x80:
            break
    return value, offset


def _varint(value: int) -> bytes:
    out = bytearray()
    while value > 0x7F:  # noqa: PLR2004 - seven bits
        out.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes([*out, value])


def _encode_wal_frame(kind: int, crc: int, data: bytes) -> bytes:
    record = b"\x08" + _varint(kind) + b"\x10" + _varint(crc) + b"\x1a" + _varint(len(data)) + data
    padding = -len(record) % 8
    length = len(record) | ((0x80 | padding) << 56 if padding else 0)
    return length.to_bytes(8, "little") + record + bytes(padding)


def _has_valid_crc(record: _Record, crc: int) -> bool:
    return not record.data or _crc32c(crc, record.data) == record.crc


def _crc32c_table() -> Iterator[int]:
    for byte in range(256):
        value = byte
        for _ in range(8):
            value = value >> 1 ^ (_POLYNOMIAL if value & 1 else 0)
        yield value


def _crc32c(crc: int, data: bytes) -> int:
    table = list(_crc32c_table())
    crc ^= 0xFFFFFFFF
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF
