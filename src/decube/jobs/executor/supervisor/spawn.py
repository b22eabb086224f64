"""Spawns a command in its own session, with its own directory, user and cgroup.

`subprocess` uses `vfork`, which does not copy the supervisor's memory and so takes a fraction of
the time of a fork. Only a fork can change the user, cgroup or mounts. `os.posix_spawn` cannot
start a session in builds of Python for an old glibc.
"""

from __future__ import annotations

import errno
import os
import signal
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

from decube.jobs.executor.supervisor.sandbox import enter_private_mounts, enter_sandbox

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.jobs.executor.supervisor.protocol import PrivateMounts, Sandbox

PATH_DEFAULT: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_SHELL: Final = "/bin/sh"
_HEAD_BYTES: Final = 80
_IGNORED_BY_PYTHON: Final = (signal.SIGPIPE, signal.SIGXFSZ)
OUTLIVED_SIGNALS: Final = (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP, signal.SIGTERM)
"""The caller of `spawn` must catch them, and not ignore them, which commands would inherit."""


class JobUser(NamedTuple):
    """The Unix user and groups under which jobs run."""

    uid: int
    gid: int
    groups: tuple[int, ...]

    def assume(self) -> None:
        """Switch this process to the user, irreversibly. Raises `OSError`."""
        os.setgroups(self.groups)
        os.setgid(self.gid)
        os.setuid(self.uid)


class SpawnOptions(NamedTuple):
    """The directory, user and cgroup path of a command. `output` receives stdout and stderr."""

    directory: str
    output: int
    user: JobUser | None = None
    cgroup: str = ""
    sandbox: Sandbox | None = None
    work: str = ""
    """The attempt's own directory `work`, around which the sandbox or the mounts are built."""
    mounts: PrivateMounts | None = None


def spawn(command: list[str], environment: Mapping[str, str], options: SpawnOptions) -> int:
    """Start a command and return its pid. Raises `OSError` and `ValueError` if it cannot run."""
    if options.user is not None or options.cgroup or options.mounts is not None:
        return _fork_and_exec(command, environment, options)
    try:
        process = subprocess.Popen(  # noqa: S603 - the job's command
            command,
            executable=_find_program(command[0], environment, options.directory),
            env=environment,
            cwd=options.directory,
            stdin=subprocess.DEVNULL,
            stdout=options.output,
            stderr=options.output,
            close_fds=False,  # all others are closed on exec
            start_new_session=True,
        )
    except OSError as error:
        if error.errno != errno.ENOEXEC:
            raise
        return _fork_and_exec(command, environment, options)  # it may be a shell script
    process.returncode = 0  # otherwise `subprocess` would reap it, instead of the caller
    return process.pid


def _find_program(name: str, environment: Mapping[str, str], directory: str) -> str:
    """Look up a program in `PATH`, as a shell does."""
    if "/" in name:
        return name
    for folder in environment.get("PATH", PATH_DEFAULT).split(":"):
        program = os.path.join(directory, folder, name)  # noqa: PTH118 - hot path
        if os.access(program, os.X_OK) and not os.path.isdir(program):  # noqa: PTH112
            return program
    raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))


def _fork_and_exec(
    command: list[str], environment: Mapping[str, str], options: SpawnOptions
) -> int:
    error_reader, error_pipe = os.pipe()
    try:
        pid = os.fork()
    except OSError:
        os.close(error_reader)
        os.close(error_pipe)
        raise
    if pid == 0:
        _exec_in_child(command, environment, options, error_pipe)
    os.close(error_pipe)
    try:
        error_number = os.read(error_reader, 16)  # ends when the command runs
    finally:
        os.close(error_reader)
    if error_number:
        os.waitpid(pid, 0)
        raise OSError(int(error_number), os.strerror(int(error_number)))
    return pid


def _exec_in_child(
    command: list[str], environment: Mapping[str, str], options: SpawnOptions, error_pipe: int
) -> NoReturn:
    """Set up a forked child and exec the command. On failure, write the errno to `error_pipe`."""
    try:
        os.setsid()
        if options.cgroup:
            _write_file(f"{options.cgroup}/cgroup.procs", b"0")
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.dup2(options.output, 1)
        os.dup2(options.output, 2)
        work = Path(options.work or options.directory)
        if options.mounts is not None:
            enter_private_mounts(options.mounts, work)
        if options.user is not None:
            # Opening /dev/stdout or /dev/stderr needs the permission to write to the pipe.
            os.fchown(options.output, options.user.uid, options.user.gid)
            if options.sandbox is not None:
                enter_sandbox(options.sandbox, options.user.gid, work)
            options.user.assume()
        os.chdir(options.directory)
        for number in (*_IGNORED_BY_PYTHON, *OUTLIVED_SIGNALS):
            signal.signal(number, signal.SIG_DFL)
        _exec_like_a_shell(command, environment, options.directory)
    except (OSError, ValueError) as error:
        os.write(error_pipe, str(getattr(error, "errno", errno.EINVAL)).encode())
    finally:
        os._exit(127)


def _exec_like_a_shell(
    command: list[str], environment: Mapping[str, str], directory: str
) -> NoReturn:
    """Look up a program with the user's permissions and exec it; without `#!`, text is a script."""
    program = _find_program(command[0], environment, directory)
    try:
        os.execve(program, command, environment)  # noqa: S606 - the job's command
    except OSError as error:
        if error.errno != errno.ENOEXEC:
            raise
        if b"\0" in os.read(os.open(program, os.O_RDONLY), _HEAD_BYTES):
            raise
    os.execve(_SHELL, [_SHELL, program, *command[1:]], environment)  # noqa: S606 - as above


def _write_file(path: str, data: bytes) -> None:
    file = os.open(path, os.O_WRONLY)
    os.write(file, data)
    os.close(file)
