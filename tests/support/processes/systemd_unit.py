"""Runs a program with the system call filter of a systemd unit.

Tests run without systemd. So this module reads the unit, `systemd-analyze` expands the groups, and
libseccomp builds the filter. `python systemd_unit.py UNIT COMMAND ...` applies the filter and then
executes the command.
"""

from __future__ import annotations

import ctypes
import ctypes.util
import errno
import functools
import os
import socket
import subprocess
import sys
from pathlib import Path

_ALLOW = 0x7FFF0000
_ERRNO = 0x00050000
_EQUAL, _MASKED_EQUAL = 4, 7
_WRITE, _EXECUTE = 2, 4


class _Comparison(ctypes.Structure):
    """`struct scmp_arg_cmp` of libseccomp."""

    _fields_ = (
        ("argument", ctypes.c_uint),
        ("operator", ctypes.c_int),
        ("first", ctypes.c_uint64),
        ("second", ctypes.c_uint64),
    )


def unit_settings(unit: Path) -> dict[str, list[str]]:
    """Return the values of each key of a unit; some keys may occur several times."""
    found: dict[str, list[str]] = {}
    for line in unit.read_text().splitlines():
        name, is_key, value = line.partition("=")
        if is_key and not line.startswith("#"):
            found.setdefault(name, []).append(value)
    return found


def command_under(unit: Path, command: list[str]) -> list[str]:
    """Return a command that runs another one under the unit's filter."""
    return [sys.executable, __file__, str(unit), *command]


@functools.cache
def _calls_in(group: str) -> frozenset[str]:
    """Return the system calls of a group, which may contain others."""
    if not group.startswith("@"):
        return frozenset({group})
    listed = subprocess.run(
        ["systemd-analyze", "syscall-filter", group], check=True, capture_output=True, text=True
    ).stdout
    names = [line.strip() for line in listed.splitlines()[1:]]
    return frozenset().union(*(_calls_in(name) for name in names if name and name[0] != "#"))


def allowed_calls(unit: Path) -> set[str]:
    """Return the system calls that a unit allows. Its first filter must be a list of these."""
    allowed = set(_calls_in("@default"))
    for line in unit_settings(unit)["SystemCallFilter"]:
        is_denied = line.startswith("~")
        for group in line.removeprefix("~").split():
            calls = _calls_in(group)
            allowed = allowed - calls if is_denied else allowed | calls
    return allowed


def _apply(unit: Path) -> None:
    library = ctypes.CDLL(ctypes.util.find_library("seccomp"), use_errno=True)
    library.seccomp_init.restype = ctypes.c_void_p
    denied = getattr(errno, unit_settings(unit)["SystemCallErrorNumber"][0])
    context = ctypes.c_void_p(library.seccomp_init(_ERRNO | denied))

    def allow(call: str, *comparisons: _Comparison) -> None:
        number = library.seccomp_syscall_resolve_name(call.encode())
        if number < 0:
            return  # the call belongs to another architecture
        rules = (_Comparison * len(comparisons))(*comparisons)
        if library.seccomp_rule_add_array(context, _ALLOW, number, len(comparisons), rules):
            raise OSError(f"the filter does not accept {call}")

    calls = allowed_calls(unit)
    # MemoryDenyWriteExecute and RestrictAddressFamilies depend on arguments.
    for call in calls - {"mmap", "mprotect", "pkey_mprotect", "socket"}:
        allow(call)
    for forbidden in (_WRITE, _EXECUTE):
        allow("mmap", _Comparison(2, _MASKED_EQUAL, forbidden, 0))
    for call in ("mprotect", "pkey_mprotect"):
        allow(call, _Comparison(2, _MASKED_EQUAL, _EXECUTE, 0))
    for family in unit_settings(unit)["RestrictAddressFamilies"][0].split():
        allow("socket", _Comparison(0, _EQUAL, int(getattr(socket, family)), 0))
    if library.seccomp_load(context):
        raise OSError("the filter cannot be loaded")


if __name__ == "__main__":
    _apply(Path(sys.argv[1]))
    os.execv(sys.argv[2], sys.argv[2:])  # noqa: S606
