"""The namespaces that the containers of a pod share, held open without a process."""

from __future__ import annotations

import ctypes
import fcntl
import os
import socket
import struct
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

KINDS: Final[Mapping[str, int]] = {"net": 0x40000000, "ipc": 0x08000000, "uts": 0x04000000}
_SET_FLAGS: Final = 0x8914
_UP: Final = 1
SYSTEM: Final = ctypes.CDLL(None, use_errno=True)


class Namespaces:
    """Open files, by the kind of namespace. The others are those of the machine."""

    def __init__(self, opened: Mapping[str, int]) -> None:
        self._opened = opened

    @property
    def places(self) -> dict[str, str]:
        """The paths at which other processes find them."""
        return {kind: f"/proc/{os.getpid()}/fd/{one}" for kind, one in self._opened.items()}

    def close(self) -> None:
        """Let them end with their last process."""
        for one in self._opened.values():
            os.close(one)


def create_namespaces(
    kinds: frozenset[str], hostname: str, sysctls: Mapping[str, str]
) -> Namespaces:
    """Create namespaces. This thread is in them for a moment. Raises `OSError`."""
    own = {kind: os.open(f"/proc/thread-self/ns/{kind}", os.O_RDONLY) for kind in kinds}
    opened: dict[str, int] = {}
    try:
        check(SYSTEM.unshare(sum(KINDS[kind] for kind in kinds)))
        for kind in kinds:
            opened[kind] = os.open(f"/proc/thread-self/ns/{kind}", os.O_RDONLY)
        if "uts" in kinds and hostname:
            socket.sethostname(hostname)
        if "net" in kinds:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
                fcntl.ioctl(any_socket, _SET_FLAGS, struct.pack("16sH", b"lo", _UP))
        for name, value in sysctls.items():
            Path("/proc/sys", name.replace(".", "/")).write_text(value)
    except OSError:
        with suppress(OSError):
            Namespaces(opened).close()
        raise
    finally:
        for kind, one in own.items():
            check(SYSTEM.setns(one, KINDS[kind]))
            os.close(one)
    return Namespaces(opened)


def socket_in(place: str, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
    """Return a new socket in a network namespace. This thread is in it for a moment."""
    own = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    other = os.open(place, os.O_RDONLY)
    try:
        check(SYSTEM.setns(other, KINDS["net"]))
        return socket.socket(socket.AF_INET, kind)
    finally:
        check(SYSTEM.setns(own, KINDS["net"]))
        os.close(own)
        os.close(other)


def check(result: int) -> None:
    """Raise `OSError` if a call of `SYSTEM` failed."""
    if result:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
