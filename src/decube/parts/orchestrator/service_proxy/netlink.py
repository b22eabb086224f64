"""Speaks with the kernel's nftables by messages, as in `linux/netfilter/nf_tables.h`."""

from __future__ import annotations

import errno
import os
import socket
import struct
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator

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


class Transaction(NamedTuple):
    """Messages that the kernel applies together. It confirms the one with the number `last`."""

    batch: bytes
    last: int


def send(transaction: Transaction) -> None:
    """Apply a transaction, and wait for the kernel's answer. It blocks. Raises `Unavailable`."""
    if transaction.last and (error := _ask(transaction)):
        raise Unavailable(f"the kernel does not change the services: {os.strerror(-error)}")


def has_ipv4_table(name: str) -> bool:
    """Return whether a table exists. Raises `Unavailable`."""
    content = ABOUT_IPV4 + attribute(1, f"{name}\0".encode())
    error = _ask(Transaction(bytes(message(_GET_TABLE, REQUEST | ACKNOWLEDGE, 1, content)), 1))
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


def _ask(transaction: Transaction) -> int:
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
