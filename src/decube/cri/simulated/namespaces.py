"""The Linux namespaces of a simulated sandbox, held open by file descriptors."""

from __future__ import annotations

import fcntl
import os
import socket
import struct
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.kit.process.libc import LIBC, check_libc_result

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

CLONE_FLAGS: Final[Mapping[str, int]] = {"net": 0x40000000, "ipc": 0x08000000, "uts": 0x04000000}
_SIOCSIFFLAGS: Final = 0x8914
_IFF_UP: Final = 1


class Namespaces:
    """Open namespace descriptors by type. Missing types are shared with the host."""

    def __init__(self, opened: Mapping[str, int]) -> None:
        self._opened = opened

    @property
    def paths(self) -> dict[str, str]:
        """The paths through which other processes can enter the namespaces, by type."""
        return {
            kind: f"/proc/{os.getpid()}/fd/{descriptor}"
            for kind, descriptor in self._opened.items()
        }

    def close(self) -> None:
        """Close the descriptors; each namespace is destroyed when its last process exits."""
        for descriptor in self._opened.values():
            os.close(descriptor)


def create_namespaces(
    kinds: frozenset[str], hostname: str, sysctls: Mapping[str, str]
) -> Namespaces:
    """Create namespaces. The calling thread enters them briefly. Raises `OSError`."""
    original = {kind: os.open(f"/proc/thread-self/ns/{kind}", os.O_RDONLY) for kind in kinds}
    opened: dict[str, int] = {}
    try:
        check_libc_result(LIBC.unshare(sum(CLONE_FLAGS[kind] for kind in kinds)))
        for kind in kinds:
            opened[kind] = os.open(f"/proc/thread-self/ns/{kind}", os.O_RDONLY)
        if "uts" in kinds and hostname:
            socket.sethostname(hostname)
        if "net" in kinds:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
                fcntl.ioctl(any_socket, _SIOCSIFFLAGS, struct.pack("16sH", b"lo", _IFF_UP))
        for name, value in sysctls.items():
            Path("/proc/sys", name.replace(".", "/")).write_text(value)
    except OSError:
        with suppress(OSError):
            Namespaces(opened).close()
        raise
    finally:
        for kind, descriptor in original.items():
            check_libc_result(LIBC.setns(descriptor, CLONE_FLAGS[kind]))
            os.close(descriptor)
    return Namespaces(opened)


def create_socket_in_namespace(
    netns_path: str,
    kind: socket.SocketKind = socket.SOCK_STREAM,
    family: socket.AddressFamily = socket.AF_INET,
) -> socket.socket:
    """Return a new socket in a network namespace, which the calling thread enters briefly."""
    with entered_network_namespace(netns_path):
        return socket.socket(family, kind)


@contextmanager
def entered_network_namespace(netns_path: str) -> Iterator[None]:
    """Move the calling thread to a network namespace for a block. Raises `OSError`."""
    with Path("/proc/thread-self/ns/net").open("rb") as own, Path(netns_path).open("rb") as other:
        check_libc_result(LIBC.setns(other.fileno(), CLONE_FLAGS["net"]))
        try:
            yield
        finally:
            check_libc_result(LIBC.setns(own.fileno(), CLONE_FLAGS["net"]))
