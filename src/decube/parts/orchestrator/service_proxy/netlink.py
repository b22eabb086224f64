"""Speaks with the kernel's nftables by messages, as in `linux/netfilter/nf_tables.h`."""

from __future__ import annotations

import errno
import os
import socket
import struct
from contextlib import contextmanager
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Unavailable
from decube.parts.orchestrator.service_proxy.netlink import (
    ABOUT_IPV4,
    ACKNOWLEDGE,
    ATTRIBUTE,
    REQUEST,
    attribute,
    message,
)
from decube.parts.orchestrator.service_proxy.table import TABLE

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.parts.orchestrator.service_proxy.table import Slot, TableDelta

_NETFILTER: Final = 12
_GET_TABLE, _NEW_RULE, _GET_RULE = 0x0A01, 0x0A06, 0x0A07
_DUMP: Final = 0x300
REQUEST, ACKNOWLEDGE = 0x001, 0x004
_ERROR: Final = 2
_HEAD: Final = struct.Struct("=LHHLL")
"""The length of a message, its type, flags and number, and the sender."""
ATTRIBUTE: Final = struct.Struct("=HH")
ABOUT_IPV4: Final = b"\2\0\0\0"
_SEND_BUFFER_FORCED: Final = 32
_OPTIONS, _SHORT_ANSWERS = 270, 10
_ANSWER_S_MAX: Final = 30.0


class Batch(NamedTuple):
    """Messages that the kernel applies together. It confirms the one with the number `last`."""

    batch: bytes
    last: int


def send_batch(transaction: Batch) -> None:
    """Apply a transaction, and wait for the kernel's answer. It blocks. Raises `Unavailable`."""
    if transaction.last and (error := _ask(transaction)):
        raise Unavailable(f"the kernel does not change the services: {os.strerror(-error)}")


def has_ipv4_table(name: str) -> bool:
    """Return whether a table exists. Raises `Unavailable`."""
    content = ABOUT_IPV4 + attribute(1, f"{name}\0".encode())
    error = _ask(Batch(bytes(message(_GET_TABLE, REQUEST | ACKNOWLEDGE, 1, content)), 1))
    if error not in (0, -errno.ENOENT):
        raise Unavailable(f"the kernel does not show its tables: {os.strerror(-error)}")
    return not error


def has_ipv4_rules(table: str, chain: str) -> bool:
    """Return whether a chain exists and has a rule. Raises `Unavailable`."""
    names = attribute(1, f"{table}\0".encode()) + attribute(2, f"{chain}\0".encode())
    with _kernel() as kernel:
        kernel.send(message(_GET_RULE, REQUEST | _DUMP, 1, ABOUT_IPV4 + names))
        _, kind, *_ = _HEAD.unpack_from(kernel.recv(1 << 16))
    return bool(kind == _NEW_RULE)


@contextmanager
def _kernel() -> Iterator[socket.socket]:
    """Open a socket to nftables. Its errors become `Unavailable`."""
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETFILTER) as kernel:
            kernel.settimeout(_ANSWER_S_MAX)
            yield kernel
    except OSError as problem:
        text = f"the kernel cannot be asked about services: {problem.strerror or problem}"
        raise Unavailable(text) from problem


def _ask(transaction: Batch) -> int:
    """Return the first error, 0 without one."""
    batch, last = transaction
    error, number = 0, -1
    with _kernel() as kernel:
        kernel.setsockopt(_OPTIONS, _SHORT_ANSWERS, 1)
        kernel.setsockopt(socket.SOL_SOCKET, _SEND_BUFFER_FORCED, 2 * len(batch))
        kernel.send(batch)
        while not error and number != last:
            for number, error in _answers(kernel.recv(1 << 16)):  # noqa: B007
                if error:
                    break
    return error


def _answers(data: bytes) -> Iterator[tuple[int, int]]:
    """Yield the number of each answered message, and its error or 0."""
    at = 0
    while at < len(data):
        length, kind, _, number, _ = _HEAD.unpack_from(data, at)
        if kind == _ERROR:
            yield number, struct.unpack_from("=i", data, at + _HEAD.size)[0]
        at += max(_HEAD.size, length + 3 & ~3)


def message(kind: int, flags: int, number: int, content: bytes) -> bytearray:
    """Return a message with its head."""
    return bytearray(_HEAD.pack(_HEAD.size + len(content), kind, flags, number, 0) + content)


def attribute(kind: int, value: bytes) -> bytes:
    """Return a part of a message."""
    padding = b"\0" * (-len(value) % 4)
    return ATTRIBUTE.pack(ATTRIBUTE.size + len(value), kind) + value + padding


# MERGED Changes elements of the table's sets without `nft`, which needs longer for them than the kernel.
# MERGED
# MERGED All changes of a call are one transaction: messages between a begin and an end, as in
# MERGED `linux/netfilter/nf_tables.h`. A message has attributes, each with its length and type, and some
# MERGED contain others:
# MERGED
# MERGED     table, set, elements: [element: [key: [value], data: [value or verdict]], ...]
# MERGED
# MERGED Every part of a key fills 4 bytes. Sets with ranges need more than that, and are left to `nft`.

_WITH_RANGES: Final = frozenset({"pod_ranges", "sources"})
_OF_PAIRS: Final = "local_endpoints"

_BEGIN, _END, _ADD, _REMOVE = 0x10, 0x11, 0x0A0C, 0x0A0E
_CREATE: Final = 0x400
_NESTED: Final = 0x8000
_ABOUT_TABLES: Final = b"\0\0\0\x0a"
_GOTO: Final = -4
_AT_ONCE: Final = 1_000
"""Elements in a message, whose attributes have at most 64 KB."""


def can_encode(changes: TableDelta) -> bool:
    """Return whether `encode_batch` can do everything."""
    return not changes.needs_chains and _WITH_RANGES.isdisjoint((*changes.removed, *changes.added))


def encode_batch(parts: Iterable[TableDelta]) -> Batch:
    """Return changes as one transaction."""
    messages = [message(_BEGIN, REQUEST, 0, _ABOUT_TABLES)]
    for changes in parts:
        for kind, flags, sets, slots in (
            (_REMOVE, 0, changes.removed, _keys(changes.removed_slots)),
            (_ADD, _CREATE, changes.added, _with_endpoints(changes.added_slots)),
        ):
            encoded = [(name, [_element(name, one) for one in some]) for name, some in sets.items()]
            for name, elements in (*encoded, ("endpoints", slots)):
                for content in _contents(name, elements):
                    number = len(messages)
                    messages.append(message(kind, REQUEST | flags, number, content))
    last = len(messages) - 1
    kind, flags = struct.unpack_from("=HH", messages[last], 4)
    struct.pack_into("=HH", messages[last], 4, kind, flags | ACKNOWLEDGE)
    messages.append(message(_END, REQUEST, last + 1, _ABOUT_TABLES))
    return Batch(b"".join(messages), last)


def _contents(name: str, elements: Sequence[bytes]) -> Iterator[bytes]:
    """Yield the contents of the messages about some elements of a set."""
    table = TABLE.partition(" ")[2]
    place = ABOUT_IPV4 + attribute(1, table.encode() + b"\0") + attribute(2, f"{name}\0".encode())
    for first in range(0, len(elements), _AT_ONCE):
        yield place + attribute(3 | _NESTED, b"".join(elements[first : first + _AT_ONCE]))


def _element(name: str, text: str) -> bytes:
    """Encode an element of a set, like `10.96.0.10 . 6 . 80 : goto any_2`."""
    key_text, _, value = text.partition(" : ")
    if name == _OF_PAIRS:
        key, data = b"".join(map(socket.inet_aton, key_text.split(" . "))), b""
    else:
        key, data = _address_of(key_text), _verdict(value) if value else b""
    return _start(len(key), len(data)) + key + data


def _keys(slots: Iterable[Slot]) -> list[bytes]:
    """Encode slots that become empty."""
    start = _start(_SLOT_SIZE, 0)
    return [start + _address_of(address) + _number(slot) for address, slot, _ in slots]


def _with_endpoints(slots: Iterable[Slot]) -> list[bytes]:
    """Encode slots with their endpoints, like `10.244.1.2 . 8080`."""
    start, found = _start(_SLOT_SIZE, _ENDPOINT_SIZE), []
    for address, slot, endpoint in slots:
        host, _, port = endpoint.partition(" . ")
        key = start + _address_of(address) + _number(slot)
        found.append(key + _ENDPOINT + socket.inet_aton(host) + _port(port))
    return found


_SLOT_SIZE: Final = 16
_ENDPOINT_SIZE: Final = 16
_ENDPOINT: Final = ATTRIBUTE.pack(_ENDPOINT_SIZE, 2 | _NESTED) + ATTRIBUTE.pack(12, 1)
"""The start of the data of an element that leads to an address and port."""


@lru_cache
def _start(key_size: int, data_size: int) -> bytes:
    """Return what comes before the key of an element."""
    value, attribute = ATTRIBUTE.size + key_size, 2 * ATTRIBUTE.size + key_size
    return (
        ATTRIBUTE.pack(ATTRIBUTE.size + attribute + data_size, 1 | _NESTED)
        + ATTRIBUTE.pack(attribute, 1 | _NESTED)
        + ATTRIBUTE.pack(value, 1)
    )


@lru_cache(1024)
def _number(slot: int) -> bytes:
    return struct.pack("=L", slot)


@lru_cache(1024)
def _port(text: str) -> bytes:
    return struct.pack(">HH", int(text), 0)


@lru_cache(1024)
def _address_of(text: str) -> bytes:
    """Encode the address of a Service, like `10.96.0.10 . 6 . 80`."""
    address, protocol, port = text.split(" . ")
    return socket.inet_aton(address) + struct.pack(">BBHHH", int(protocol), 0, 0, int(port), 0)


@lru_cache
def _verdict(text: str) -> bytes:
    """Encode `drop`, or `goto` with a chain."""
    verb, _, chain = text.partition(" ")
    code = attribute(1, struct.pack(">i", _GOTO if verb == "goto" else 0))
    name = attribute(2, f"{chain}\0".encode()) if chain else b""
    return attribute(2 | _NESTED, attribute(2 | _NESTED, code + name))
