"""Starts a command in a session of its own, with its own directory, user and cgroup.

`posix_spawn` does not copy the guard's memory, so it takes a third of the time of a fork. Only a
fork can change the user or the cgroup.
"""

from __future__ import annotations

import contextlib
import errno
import os
import signal
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

PATH_DEFAULT: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# Python and shells ignore some of them, and children inherit that.
_RESET: Final = (
    signal.SIGPIPE,
    signal.SIGXFSZ,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGHUP,
    signal.SIGTERM,
)


class Identity(NamedTuple):
    """The user of the jobs."""

    uid: int
    gid: int
    groups: tuple[int, ...]

    def assume(self) -> None:
        """Change the user of this process for good. Raises `OSError`."""
        os.setgroups(self.groups)
        os.setgid(self.gid)
        os.setuid(self.uid)


class Place(NamedTuple):
    """Where a command runs. `output` gets stdout and stderr; `cgroup` is the path of one or ""."""

    directory: str
    output: int
    identity: Identity | None = None
    cgroup: str = ""


def start(command: list[str], environment: Mapping[str, str], place: Place) -> int:
    """Start a command and return its pid. Raises `OSError` and `ValueError` if it cannot run."""
    program = _find(command[0], environment.get("PATH", PATH_DEFAULT), place.directory)
    if place.identity is not None or place.cgroup:
        return _fork(program, command, environment, place)
    os.chdir(place.directory)
    try:
        return os.posix_spawn(
            program,
            command,
            environment,
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                (os.POSIX_SPAWN_DUP2, place.output, 1),
                (os.POSIX_SPAWN_DUP2, place.output, 2),
            ],
            setsid=True,
            setsigmask=[],
            setsigdef=_RESET,
        )
    finally:
        os.chdir("/")


def _find(name: str, path: str, directory: str) -> str:
    """Return the program that a shell would run."""
    if "/" in name:
        return name
    for folder in path.split(":"):
        program = os.path.join(directory, folder, name)  # noqa: PTH118 - for each start
        if os.access(program, os.X_OK) and not os.path.isdir(program):  # noqa: PTH112
            return program
    raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))


def _fork(program: str, command: list[str], environment: Mapping[str, str], place: Place) -> int:
    failed, failure = os.pipe()
    pid = os.fork()
    if pid == 0:
        _become(program, command, environment, place, failure)
    os.close(failure)
    try:
        number = os.read(failed, 16)  # ends when the command runs
    finally:
        os.close(failed)
    if number:
        os.waitpid(pid, 0)
        raise OSError(int(number), os.strerror(int(number)))
    return pid


def _become(
    program: str,
    command: list[str],
    environment: Mapping[str, str],
    place: Place,
    failure: int,
) -> NoReturn:
    """Replace the new process by the command, or end it."""
    try:
        os.setsid()
        if place.cgroup:
            _write(f"{place.cgroup}/cgroup.procs", b"0")
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.dup2(place.output, 1)
        os.dup2(place.output, 2)
        if place.identity is not None:
            place.identity.assume()
        os.chdir(place.directory)
        for number in _RESET:
            signal.signal(number, signal.SIG_DFL)
        os.execve(program, command, environment)  # noqa: S606 - the job's command
    except (OSError, ValueError) as error:
        os.write(failure, str(getattr(error, "errno", errno.EINVAL)).encode())
    finally:
        os._exit(127)


def _write(path: str, data: bytes) -> None:
    file = os.open(path, os.O_WRONLY)
    os.write(file, data)
    os.close(file)


# MERGED Deletes what a job left in its working directory.
# MERGED
# MERGED A process of its own does that, because it can take long, and with the rights of the job's user,
# MERGED because a link there can lead elsewhere.


def start_to_empty(directory: Path, identity: Identity | None) -> int:
    """Start a process that empties a directory, and return its pid."""
    pid = os.fork()
    if pid == 0:
        try:
            # The guard itself does not need it, and the user may not be able to read it.
            import shutil  # noqa: PLC0415

            if identity is not None:
                identity.assume()
            _empty(directory, shutil.rmtree)
        finally:
            os._exit(0)
    return pid


def _empty(directory: Path, remove: Callable[..., None]) -> None:
    """Delete what can be deleted. The next start of the guard tries the rest again."""
    for folder, folders, _ in os.walk(directory):
        for name in folders:
            path = os.path.join(folder, name)  # noqa: PTH118 - there can be many
            if not os.path.islink(path):  # noqa: PTH114 - as above
                with contextlib.suppress(OSError):
                    os.chmod(path, 0o700)  # noqa: PTH101 - as above
    for entry in os.scandir(directory):
        if entry.is_dir(follow_symlinks=False):
            remove(entry.path, ignore_errors=True)
        else:
            with contextlib.suppress(OSError):
                os.unlink(entry.path)  # noqa: PTH108 - as above
