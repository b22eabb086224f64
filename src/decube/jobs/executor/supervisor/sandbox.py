"""Confines the process of a team's job, between the fork and the exec. Needs root.

The user of its namespace protects its processes and files. Namespaces of mounts and IPC protect
what any user could read otherwise:

| path | the job sees |
|---|---|
| `/tmp`, `/var/tmp`, `/dev/shm`, ... | empty directories, which are deleted with its attempt |
| the executor's data directory | only the directory of its attempt |
| the executor's credentials | empty files |
| `/proc` | only processes of its user, because arguments often contain secrets |
| `/etc/passwd`, `/etc/group` | also its user, without which programs such as ssh do not start |
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.jobs.executor.supervisor.protocol import Sandbox

SANDBOX: Final = "sandbox"
"""The directory next to the working directory with the sources of the mounts."""
_SHARED_DIRECTORIES: Final = ("/tmp", "/var/tmp", "/dev/shm", "/dev/mqueue", "/run/lock")  # noqa: S108
_CLONE_NEWNS, _CLONE_NEWIPC = 0x20000, 0x8000000
_MS_NOSUID_NODEV_NOEXEC, _MS_BIND, _MS_REC, _MS_SLAVE = 0xE, 0x1000, 0x4000, 0x80000
_PR_SET_NO_NEW_PRIVS: Final = 38
_libc = ctypes.CDLL(None, use_errno=True)


def enter_sandbox(sandbox: Sandbox, work: Path) -> None:
    """Confine this process, which must then assume the sandbox's user. Raises `OSError`.

    `work` is the working directory, `DATA/runs/ATTEMPT/work`.
    """
    attempt, data = work.parent, work.parents[2]
    os.chown(attempt, 0, sandbox["uid"])
    attempt.chmod(0o710)  # also if the job opens its own directories to everyone
    os.umask(0o022)
    _check(_libc.unshare(_CLONE_NEWNS | _CLONE_NEWIPC))
    _mount("none", "/", _MS_REC | _MS_SLAVE)
    # From here on the attempt's path can be covered, so the sources are relative to it.
    os.chdir(attempt)
    sources = Path(SANDBOX)
    sources.mkdir(mode=0o700)
    for file in filter(os.path.isfile, sandbox["hidden"]):
        _mount(os.devnull, file, _MS_BIND)
    _add_user(sandbox, work, sources)
    _cover(data, sources / "data", 0o711)
    for number, directory in enumerate(filter(os.path.isdir, _SHARED_DIRECTORIES)):
        _cover(Path(directory), sources / str(number), 0o1777)
    attempt.mkdir(parents=True, exist_ok=True)
    _mount(".", str(attempt), _MS_BIND)
    _mount("proc", "/proc", _MS_NOSUID_NODEV_NOEXEC, b"proc", b"hidepid=invisible")
    _check(_libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
    os.umask(0o077)


def _add_user(sandbox: Sandbox, home: Path, sources: Path) -> None:
    name, uid = sandbox["user"], sandbox["uid"]
    for path, entry in (
        (Path("/etc/passwd"), f"{name}:x:{uid}:{uid}::{home}:/bin/sh"),
        (Path("/etc/group"), f"{name}:x:{uid}:"),
    ):
        if path.exists():
            copy = sources / path.name
            copy.write_bytes(b"\n".join((*path.read_bytes().splitlines(), os.fsencode(entry), b"")))
            _mount(str(copy), str(path), _MS_BIND)


def _cover(directory: Path, source: Path, mode: int) -> None:
    source.mkdir()
    source.chmod(mode)
    _mount(str(source), str(directory), _MS_BIND)


def _mount(
    source: str, target: str, flags: int, kind: bytes | None = None, options: bytes | None = None
) -> None:
    paths = os.fsencode(source), os.fsencode(target)
    _check(_libc.mount(*paths, kind, ctypes.c_ulong(flags), options))


def _check(result: int) -> None:
    if result:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
