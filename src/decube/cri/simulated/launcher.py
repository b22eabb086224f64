"""Starts a process of a simulated container: enters its namespaces and root, then execs.

It runs in a new interpreter without site packages and imports little, so that it starts in 30 ms.
It reads the launch spec from file descriptor 3, and writes to descriptor 4 why it failed.
"""

from __future__ import annotations

import ctypes
import marshal
import os
import sys
import termios
from fcntl import ioctl

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, Final

SPEC_FD, ERROR_FD = 3, 4
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_CLONE_NEWNS: Final = 0x20000
_READ_ONLY, _REMOUNT, _BIND, _RECURSIVE = 1, 0x20, 0x1000, 0x4000
_PRIVATE, _SLAVE, _SHARED = 1 << 18, 1 << 19, 1 << 20
_SCRATCH: Final = "/proc/driver"
"""An empty directory that every host has, on a mount of its own."""
_PROPAGATION_FLAGS: Final = (_PRIVATE, _SLAVE, _SHARED)
"""The mount flag for each value of the CRI's `MountPropagation`."""
_PR_CAPBSET_DROP, _PR_SET_NO_NEW_PRIVS, _PR_SET_PDEATHSIG = 24, 38, 1
_SIGKILL, _SIGPIPE, _SIGXFSZ, _SIG_DFL = 9, 13, 25, None
_SCMP_FLTATR_CTL_NNP, _UNKNOWN_SYSCALL = 3, -1
_SECCOMP_ACTIONS: Final = {
    "SCMP_ACT_ALLOW": 0x7FFF0000,
    "SCMP_ACT_LOG": 0x7FFC0000,
    "SCMP_ACT_ERRNO": 0x00050001,
    "SCMP_ACT_TRAP": 0x00030000,
    "SCMP_ACT_KILL": 0,
    "SCMP_ACT_KILL_PROCESS": 0x80000000,
}
_CAPABILITIES_MAX: Final = 64
_DEVICES: Final = ("null", "zero", "full", "random", "urandom", "tty")
_ABSENT: Final = "no such file or directory"
_NOT_IN_PATH: Final = "executable file not found in $PATH"


def main() -> None:
    """Exec the command of the launch spec, or report why that failed."""
    try:
        os.setsid()  # not all builds of Python can ask `posix_spawn` for it
        with open(SPEC_FD, "rb") as file:
            spec = marshal.load(file)  # noqa: S302 - the runtime has written it
        os.set_inheritable(ERROR_FD, False)  # noqa: FBT003 - the only argument
        for ignored_by_python in (_SIGPIPE, _SIGXFSZ):
            _LIBC.signal(ignored_by_python, _SIG_DFL)
        _exec_in_container(spec)
    except (OSError, ValueError) as error:
        os.write(ERROR_FD, str(error).encode())
        sys.exit(127)


def _exec_in_container(spec: dict[str, Any]) -> None:
    if spec["memory_cgroup"]:
        with open(spec["memory_cgroup"], "w") as file:
            file.write("0")
    seccomp = _build_seccomp_filter(spec["seccomp"])
    root = os.open(spec["root"], os.O_PATH) if spec["is_exec"] else -1
    for namespace in spec["namespaces"]:
        descriptor = os.open(namespace, os.O_RDONLY)
        _check_libc_result(_LIBC.setns(descriptor, 0), namespace)
        os.close(descriptor)
    if root >= 0:
        os.fchdir(root)
        os.chroot(".")
    else:
        _mount_and_chroot(spec)
    if spec["has_tty"]:
        ioctl(0, termios.TIOCSCTTY, 0)
    directory = spec["directory"] or "/"
    if root < 0:
        os.makedirs(directory, exist_ok=True)
    os.chdir(directory)
    if seccomp is not None:
        _check_libc_result(seccomp[0].seccomp_load(seccomp[1]), "seccomp profile")
    _drop_privileges(spec)
    command = spec["command"]
    name, paths = command[0], spec["environment"].get("PATH", "").split(":")
    candidates = [name] if "/" in name else [f"{path or '.'}/{name}" for path in paths]
    executables = [
        candidate
        for candidate in candidates
        if os.path.isfile(candidate) and os.access(candidate, os.X_OK)
    ]
    if not executables:
        raise ValueError(f'exec: "{name}": {_ABSENT if "/" in name else _NOT_IN_PATH}')
    os.execve(executables[0], command, spec["environment"])  # noqa: S606 - the container's command


def _mount_and_chroot(spec: dict[str, Any]) -> None:
    """Mount an overlay of the image, `/proc`, `/dev` and the volumes, and chroot into it."""
    _check_libc_result(_LIBC.unshare(_CLONE_NEWNS), "new mounts")
    # Hide the container's mounts from the host, while other mounts can still propagate.
    _mount_fs("none", "/proc", flags=_PRIVATE)
    _mount_fs("tmpfs", _SCRATCH, "tmpfs")
    for name in ("changes", "work", "root"):
        os.mkdir(f"{_SCRATCH}/{name}")
    layers = f"lowerdir={spec['root']},upperdir={_SCRATCH}/changes,workdir={_SCRATCH}/work"
    root = f"{_SCRATCH}/root"
    _mount_fs("overlay", root, "overlay", options=layers)
    for name in ("proc", "dev", "sys", "tmp"):
        os.makedirs(f"{root}/{name}", exist_ok=True)
    _mount_fs("proc", f"{root}/proc", "proc")
    _bind_mount("/sys", f"{root}/sys", is_read_only=not spec["is_privileged"])
    _add_devices(f"{root}/dev", is_privileged=spec["is_privileged"])
    for source, target, is_read_only, propagation in spec["mounts"]:
        _bind_mount(source, root + target, is_read_only=is_read_only, propagation=propagation)
    for path in spec["read_only_paths"]:
        if os.path.exists(root + path):
            _bind_mount(root + path, root + path, is_read_only=True)
    for path in spec["masked_paths"]:
        if os.path.isdir(root + path):
            _mount_fs("tmpfs", root + path, "tmpfs", flags=_READ_ONLY)
        elif os.path.exists(root + path):
            _mount_fs("/dev/null", root + path, flags=_BIND)
    if spec["has_read_only_root"]:
        _mount_fs("none", root, flags=_REMOUNT | _BIND | _READ_ONLY)
    os.chroot(root)


def _add_devices(target: str, *, is_privileged: bool) -> None:
    if is_privileged:
        _bind_mount("/dev", target)
        return
    _mount_fs("tmpfs", target, "tmpfs")
    for name in _DEVICES:
        _bind_mount(f"/dev/{name}", f"{target}/{name}")
    os.mkdir(f"{target}/shm")
    os.mkdir(f"{target}/pts")
    _mount_fs("devpts", f"{target}/pts", "devpts", options="newinstance,ptmxmode=0666,mode=0620")
    for name, link_target in (("ptmx", "pts/ptmx"), ("fd", "/proc/self/fd")):
        os.symlink(link_target, f"{target}/{name}")


def _bind_mount(
    source: str, target: str, *, is_read_only: bool = False, propagation: int = 0
) -> None:
    """Bind-mount a host file or directory at `target`."""
    if os.path.isdir(source):
        os.makedirs(target, exist_ok=True)
    elif not os.path.lexists(target):
        os.makedirs(os.path.dirname(target), exist_ok=True)
        with open(target, "wb"):
            pass
    _mount_fs(source, target, flags=_BIND | _RECURSIVE)
    _mount_fs("none", target, flags=_PROPAGATION_FLAGS[propagation] | _RECURSIVE)
    if is_read_only:
        _mount_fs("none", target, flags=_REMOUNT | _BIND | _READ_ONLY)


def _build_seccomp_filter(profile: list[Any] | None) -> tuple[ctypes.CDLL, ctypes.c_void_p] | None:
    """Return libseccomp with a filter, None without a profile or without the library."""
    if profile is None:
        return None
    try:
        library = ctypes.CDLL("libseccomp.so.2")
    except OSError:
        return None
    library.seccomp_init.restype = ctypes.c_void_p
    default, rules = profile
    prepared = ctypes.c_void_p(library.seccomp_init(_SECCOMP_ACTIONS[default]))
    library.seccomp_attr_set(prepared, _SCMP_FLTATR_CTL_NNP, 0)
    for name, action in rules:
        syscall = library.seccomp_syscall_resolve_name(name.encode())
        if action != default and syscall != _UNKNOWN_SYSCALL:
            library.seccomp_rule_add_array(prepared, _SECCOMP_ACTIONS[action], syscall, 0, None)
    return library, prepared


def _drop_privileges(spec: dict[str, Any]) -> None:
    """Drop capabilities and switch to the container's user and groups."""
    user, group, groups, home = _resolve_user(spec["user"], spec["group"])
    spec["environment"].setdefault("HOME", home)
    for capability in range(_CAPABILITIES_MAX):
        if not spec["capabilities"] >> capability & 1:
            _LIBC.prctl(_PR_CAPBSET_DROP, capability, 0, 0, 0)
    os.setgroups([*groups, *spec["groups"]])
    os.setgid(group)
    os.setuid(user)
    if spec["no_new_privileges"]:
        _LIBC.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    _LIBC.prctl(_PR_SET_PDEATHSIG, _SIGKILL, 0, 0, 0)


def _resolve_user(user: str, group: str) -> tuple[int, int, list[int], str]:
    """Resolve `NAME`, `UID` or `USER:GROUP` to uid, gid, supplemental groups and home."""
    user, _, user_group = (user or "0").partition(":")
    group = group or user_group
    users, groups = (_read_entries(f"/etc/{name}") for name in ("passwd", "group"))
    passwd = next((entry for entry in users if user in (entry[0], entry[2])), None)
    if passwd is None and not user.isdecimal():
        raise ValueError(f"unable to find user {user}: no matching entries in passwd file")
    name, _, uid, gid, _, home, *_ = passwd or (user, "", user, "0", "", "/", "")
    if group and not group.isdecimal():
        gid = next((entry[2] for entry in groups if entry[0] == group), "")
        if not gid:
            raise ValueError(f"unable to find group {group}: no matching entries in group file")
    supplemental = [int(entry[2]) for entry in groups if name in entry[3].split(",")]
    return int(uid), int(group if group.isdecimal() else gid), supplemental, home or "/"


def _read_entries(path: str) -> list[list[str]]:
    try:
        with open(path) as file:
            return [line.rstrip("\n").split(":") for line in file if ":" in line]
    except FileNotFoundError:
        return []


def _mount_fs(
    source: str, target: str, filesystem: str = "", *, flags: int = 0, options: str = ""
) -> None:
    words = (os.fsencode(word) if word else None for word in (source, target, filesystem))
    _check_libc_result(_LIBC.mount(*words, flags, options.encode() or None), target)


def _check_libc_result(result: int, filename: str) -> None:
    if result:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code), filename)


if __name__ == "__main__":
    main()
