"""Gives the runtime the image with which every pod starts, if no registry does."""

from __future__ import annotations

import platform
import re
import struct
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.containers.image_import import ARCHITECTURES, add_image, image_archive, tar_archive
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from pathlib import Path

_MISSING: Final = re.compile(r'failed to get sandbox image "([^"]+)"')
_log = structlog.get_logger("decube.containers")


def missing_image(problem: str) -> str:
    """Return the image that a pod lacks, by the runtime's own words."""
    found = _MISSING.search(problem)
    return found[1] if found else ""


async def add_pod_image(socket: Path, name: str) -> bool:
    """Add an image of this name, whose program only waits. Return whether that was possible."""
    if (architecture := ARCHITECTURES.get(platform.machine())) is None:
        return False
    layer = tar_archive({"pause": waiting_program(architecture)})
    try:
        await add_image(socket, image_archive(name, layer, architecture, ["/pause"]))
    except DecubeError as error:
        _log.warning("pods have no image to start with", image=name, error=error.message)
        return False
    return True


# MERGED A program that only waits, for the container that holds the namespaces of a pod.
# MERGED
# MERGED It has 200 bytes of machine code, so a machine without a registry can have it, too. Where it is the
# MERGED first process of a pod, the kernel removes processes whose parents have ended: it ignores `SIGCHLD`.
# MERGED Its calls are `rt_sigaction(SIGCHLD, SIG_IGN)`, then `ppoll` without files or a limit, repeatedly.


class _Machine(NamedTuple):
    """What differs between processors. `code` ends with the first byte of the signal's action."""

    elf_number: int
    code: bytes


_MACHINES: Final = {
    "amd64": _Machine(
        62,
        bytes.fromhex(
            "b80d000000 bf11000000 488d351a000000 31d2 41ba08000000 0f05"  # mov lea xor mov syscall
            "31ff 31f6 4531d2 b80f010000 0f05 ebf0"  # xor xor xor mov syscall jmp
            "01"
        ),
    ),
    "arm64": _Machine(
        183,
        bytes.fromhex(
            "c81080d2 200280d2 61010010 020080d2 030180d2 010000d4"  # mov mov adr mov mov svc
            "000080d2 010080d2 020080d2 030080d2 280980d2 010000d4 faffff17"  # mov ... svc b
            "01"
        ),
    ),
}
_BASE: Final = 0x400000
_FILE: Final = struct.Struct("<16sHHIQQQIHHHHHH")
_SEGMENT: Final = struct.Struct("<IIQQQQQQ")
_IDENTITY: Final = b"\x7fELF\2\1\1"
_EXECUTABLE, _LOADED, _READ_AND_RUN, _PAGE = 2, 1, 5, 0x10000
_ACTION_SIZE: Final = 32


def waiting_program(architecture: str) -> bytes:
    """Return the program for `amd64` or `arm64`. Raises `KeyError`."""
    machine = _MACHINES[architecture]
    start = _FILE.size + _SEGMENT.size
    size = start + len(machine.code) + _ACTION_SIZE
    file = _FILE.pack(
        _IDENTITY,
        _EXECUTABLE,
        machine.elf_number,
        1,
        _BASE + start,
        _FILE.size,
        0,
        0,
        _FILE.size,
        _SEGMENT.size,
        1,
        0,
        0,
        0,
    )
    segment = _SEGMENT.pack(_LOADED, _READ_AND_RUN, 0, _BASE, _BASE, size, size, _PAGE)
    return (file + segment + machine.code).ljust(size, b"\0")
