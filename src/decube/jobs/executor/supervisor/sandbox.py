"""Confines the process of a job, between the fork and the exec.

A team's job needs root. The user of its namespace protects its processes and files. Namespaces of
mounts and IPC protect what any user could read otherwise:

| path | the job sees |
|---|---|
| `/tmp`, `/var/tmp`, `/dev/shm`, ... | empty directories, which are deleted with its attempt |
| the executor's data directory | only the directory of its attempt |
| the executor's credentials | empty files |
| `/proc` | only processes of its user, because arguments often contain secrets |
| `/etc/passwd`, `/etc/group` | also its user, without which programs such as ssh do not start |

A job that keeps its user gets at most the first three. Without root, these mounts need a user
namespace, from which the kernel also denies `ptrace` and the files in `/proc` of all other jobs.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.jobs.executor.supervisor.protocol import PrivateMounts, Sandbox

_SANDBOX: Final = "sandbox"
"""The directory next to the working directory with the sources of the mounts."""
_TEMPORARY_DIRECTORIES: Final = ("/tmp", "/var/tmp", "/dev/shm")  # noqa: S108
_SHARED_DIRECTORIES: Final = (*_TEMPORARY_DIRECTORIES, "/dev/mqueue", "/run/lock")
_SSH_INCLUDES: Final = Path("/etc/ssh/ssh_config.d")
_CLONE_NEWNS, _CLONE_NEWIPC, _CLONE_NEWUSER = 0x20000, 0x8000000, 0x10000000
_MS_NOSUID_NODEV_NOEXEC, _MS_BIND, _MS_REC, _MS_SLAVE = 0xE, 0x1000, 0x4000, 0x80000
_PR_SET_NO_NEW_PRIVS: Final = 38
_libc = ctypes.CDLL(None, use_errno=True)


def enter_sandbox(sandbox: Sandbox, gid: int, work: Path) -> None:
    """Confine this process, which must then assume the sandbox's user. Raises `OSError`.

    `gid` is its primary group. `work` is the working directory, `DATA/runs/ATTEMPT/work`.
    """
    attempt = work.parent
    os.chown(attempt, 0, gid)
    attempt.chmod(0o710)  # also if the job opens its own directories to everyone
    os.umask(0o022)
    _check(_libc.unshare(_CLONE_NEWIPC))
    sources = _unshare_mounts(attempt)
    _add_user(sandbox, gid, work, sources)
    _hide(attempt, sources, sandbox["hidden"], _SHARED_DIRECTORIES)
    _mount("proc", "/proc", _MS_NOSUID_NODEV_NOEXEC, b"proc", b"hidepid=invisible")
    _check(_libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
    os.umask(0o077)


def enter_private_mounts(mounts: PrivateMounts, work: Path) -> None:
    """Give this process the mounts of a job that keeps its user. Raises `OSError`."""
    is_root, umask = os.geteuid() == 0, os.umask(0o022)
    if not is_root:
        _enter_user_namespace()
    sources = _unshare_mounts(work.parent)
    if not is_root:
        _own_ssh_includes(sources)
    directories = _TEMPORARY_DIRECTORIES if mounts["has_own_temporary_files"] else ()
    _hide(work.parent, sources, mounts["hidden"], directories)
    os.umask(umask)


def _enter_user_namespace() -> None:
    """Keep the same ids. The capabilities in the namespace end with the exec."""
    uid, gid = os.geteuid(), os.getegid()
    _check(_libc.unshare(_CLONE_NEWUSER))
    Path("/proc/self/setgroups").write_bytes(b"deny")
    Path("/proc/self/uid_map").write_bytes(b"%d %d 1" % (uid, uid))
    Path("/proc/self/gid_map").write_bytes(b"%d %d 1" % (gid, gid))


def _own_ssh_includes(sources: Path) -> None:
    """In a user namespace root's files seem to be nobody's, and ssh refuses to include such."""
    for file in _SSH_INCLUDES.glob("*.conf"):
        if os.access(file, os.R_OK):
            copy = sources / file.name
            copy.write_bytes(file.read_bytes())
            _mount(str(copy), str(file), _MS_BIND)


def _unshare_mounts(attempt: Path) -> Path:
    """Enter a mount namespace, and return a new directory for the sources of its mounts."""
    _check(_libc.unshare(_CLONE_NEWNS))
    _mount("none", "/", _MS_REC | _MS_SLAVE)
    # From here on the attempt's path can be covered, so the sources are relative to it.
    os.chdir(attempt)
    sources = Path(_SANDBOX)
    sources.mkdir(mode=0o700)
    return sources


def _hide(attempt: Path, sources: Path, files: list[str], directories: tuple[str, ...]) -> None:
    """Cover files, directories and the executor's data, except for the attempt's own directory."""
    for file in filter(os.path.isfile, files):
        _mount(os.devnull, file, _MS_BIND)
    _cover(attempt.parents[1], sources / "data", 0o711)
    for number, directory in enumerate(filter(os.path.isdir, directories)):
        _cover(Path(directory), sources / str(number), 0o1777)
    attempt.mkdir(parents=True, exist_ok=True)
    _mount(".", str(attempt), _MS_BIND)


def _add_user(sandbox: Sandbox, gid: int, home: Path, sources: Path) -> None:
    name, uid = sandbox["user"], sandbox["uid"]
    own_group = f"\n{name}-run:x:{gid}:" * (gid != uid)
    for path, entry in (
        (Path("/etc/passwd"), f"{name}:x:{uid}:{gid}::{home}:/bin/sh"),
        (Path("/etc/group"), f"{name}:x:{uid}:{own_group}"),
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
