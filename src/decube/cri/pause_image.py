"""The built-in pause image, for sandboxes on hosts that cannot pull one from a registry.

Its program is 200 bytes of machine code. It calls `rt_sigaction(SIGCHLD, SIG_IGN)`, so that the
kernel reaps orphans when it is PID 1 of a pod, and then blocks in `ppoll` forever.
"""

from __future__ import annotations

import re
import struct
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.cri.image_import import image_archive, import_image, tar_archive
from decube.kit.architecture import cpu_architecture
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from pathlib import Path

_MISSING_IMAGE_ERROR: Final = re.compile(r'failed to (?:get sandbox|pull) image "([^"]+)"')
"""As containerd 1.x and 2.4 word it."""
_LOAD_ADDRESS: Final = 0x400000
_ELF_HEADER: Final = struct.Struct("<16sHHIQQQIHHHHHH")
_PROGRAM_HEADER: Final = struct.Struct("<IIQQQQQQ")
_ELF_MAGIC: Final = b"\x7fELF\2\1\1"
_ET_EXEC, _PT_LOAD, _READ_AND_EXECUTE, _PAGE = 2, 1, 5, 0x10000
_SIGACTION_BYTES: Final = 32
_log = structlog.get_logger("decube.containers")


def missing_sandbox_image(message: str) -> str:
    """Return the sandbox image that a `RunPodSandbox` error names as missing, or ""."""
    match = _MISSING_IMAGE_ERROR.search(message)
    return match[1] if match else ""


async def import_pause_image(socket: Path, name: str) -> bool:
    """Import the built-in pause image under `name`, and return whether that succeeded."""
    if (architecture := cpu_architecture()) not in _PROGRAMS:
        return False
    layer = tar_archive({"pause": _build_pause_elf(architecture)})
    try:
        await import_image(socket, image_archive(name, layer, architecture, ["/pause"]))
    except DecubeError as error:
        _log.warning("cannot import the pause image", image=name, error=error.message)
        return False
    return True


class _PauseProgram(NamedTuple):
    """The machine code of the pause container's program for one CPU architecture."""

    elf_machine: int
    code: bytes


_PROGRAMS: Final = {
    "amd64": _PauseProgram(
        62,
        bytes.fromhex(
            "b80d000000 bf11000000 488d351a000000 31d2 41ba08000000 0f05"  # mov lea xor mov syscall
            "31ff 31f6 4531d2 b80f010000 0f05 ebf0"  # xor xor xor mov syscall jmp
            "01"
        ),
    ),
    "arm64": _PauseProgram(
        183,
        bytes.fromhex(
            "c81080d2 200280d2 61010010 020080d2 030180d2 010000d4"  # mov mov adr mov mov svc
            "000080d2 010080d2 020080d2 030080d2 280980d2 010000d4 faffff17"  # mov ... svc b
            "01"
        ),
    ),
}


def _build_pause_elf(architecture: str) -> bytes:
    """Return the pause program as an ELF file for `amd64` or `arm64`. Raises `KeyError`."""
    program = _PROGRAMS[architecture]
    start = _ELF_HEADER.size + _PROGRAM_HEADER.size
    size = start + len(program.code) + _SIGACTION_BYTES
    header = _ELF_HEADER.pack(
        _ELF_MAGIC,
        _ET_EXEC,
        program.elf_machine,
        1,
        _LOAD_ADDRESS + start,
        _ELF_HEADER.size,
        0,
        0,
        _ELF_HEADER.size,
        _PROGRAM_HEADER.size,
        1,
        0,
        0,
        0,
    )
    segment = _PROGRAM_HEADER.pack(
        _PT_LOAD, _READ_AND_EXECUTE, 0, _LOAD_ADDRESS, _LOAD_ADDRESS, size, size, _PAGE
    )
    return (header + segment + program.code).ljust(size, b"\0")
