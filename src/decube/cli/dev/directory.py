"""The directory of a cluster of `decube dev`: who has it, and when it is removed.

    decube-dev    marks the directory as ours; the main process has a POSIX lock on it
    disposable    exists unless the user keeps the data

The directory itself is locked with flock, which forked processes inherit. So a start after
`kill -9` waits until all parts have ended, and then removes what is disposable.
"""

import fcntl
import os
import shutil
import stat
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from decube.kit.clock import SystemClock
from decube.kit.errors import Invalid
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.process.directory_lock import unwritable_directory_error

_NAME: Final = "decube-dev"
_DISPOSABLE: Final = "disposable"
_MODE: Final = 0o711
"""The user of the jobs passes through it. Everything inside has its own permissions."""
_SYSTEM_STATE: Final = Path("/var/lib")
_SHARED_TEMPORARY: Final = Path("/tmp")  # noqa: S108 - only for `mkdtemp`
_PREVIOUS_END_S_MAX: Final = 60.0
_POLL_S: Final = 0.05


def default_directory(environment: Mapping[str, str]) -> Path:
    """Return the directory of this user's cluster. No server or installation uses it."""
    state = Path(environment.get("XDG_STATE_HOME", ""))
    if state.is_absolute():
        return state / _NAME
    home = Path(environment.get("HOME", ""))
    if os.geteuid() == 0 or not home.is_absolute():
        return _SYSTEM_STATE / _NAME
    return home / ".local" / "state" / _NAME


@contextmanager
def claim_directory(path: Path, pause: Callable[[float], None], *, is_kept: bool) -> Iterator[Path]:
    """Create and lock a directory, and remove it at the end unless `is_kept`.

    Raises `StartFailure`, and `Invalid` if it has other files.
    """
    with ExitStack() as locks:
        try:
            _wait_for_directory(path, pause, locks)
            _prepare_directory(path, is_kept=is_kept)
            marker = locks.enter_context((path / _NAME).open("r+"))
            fcntl.lockf(marker, fcntl.LOCK_EX)
            marker.write(f"{os.getpid()}\n")
            marker.truncate()
        except OSError as error:
            raise unwritable_directory_error(path, error) from error
        try:
            yield path
        finally:
            if not is_kept:
                _remove_directory(path)


@contextmanager
def temporary_directory(pause: Callable[[float], None]) -> Iterator[Path]:
    """Claim a new directory that all users can pass, and remove those of killed clusters."""
    parent = Path(tempfile.gettempdir())
    if os.geteuid() == 0 and not can_everybody_enter(parent):
        parent = _SHARED_TEMPORARY
    for abandoned in parent.glob(f"{_NAME}-*"):
        _remove_if_abandoned(abandoned)
    try:
        path = Path(tempfile.mkdtemp(prefix=f"{_NAME}-", dir=parent))
    except OSError as error:
        raise unwritable_directory_error(parent, error) from error
    with claim_directory(path, pause, is_kept=False):
        yield path


def can_everybody_enter(path: Path) -> bool:
    """Return whether all users can pass through a directory and its parents."""
    resolved = path.resolve()
    return all(part.stat().st_mode & stat.S_IXOTH for part in (resolved, *resolved.parents))


def try_lock_directory(path: Path) -> int | None:
    """Return a descriptor that locks a directory; None if it is locked or gone."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    except FileNotFoundError:
        return None
    with suppress(BlockingIOError, FileNotFoundError):
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        # Its last owner may have removed it after it was opened here.
        if os.path.samestat(os.fstat(descriptor), path.stat()):
            return descriptor
    os.close(descriptor)
    return None


def _wait_for_directory(path: Path, pause: Callable[[float], None], locks: ExitStack) -> None:
    clock = SystemClock()
    deadline_s = clock.monotonic_s() + _PREVIOUS_END_S_MAX
    while True:
        path.mkdir(parents=True, exist_ok=True)
        if (lock := try_lock_directory(path)) is not None:
            locks.callback(os.close, lock)
            return
        if (pid := _main_process(path)) or clock.monotonic_s() > deadline_s:
            raise StartFailure(
                f"`decube dev` is already running in {path}" + f", as process {pid}" * bool(pid),
                ExitCode.DATA_DIRECTORY_IN_USE,
                hint="use that cluster or stop it; `decube dev --temporary` starts another one",
            )
        pause(_POLL_S)


def _main_process(path: Path) -> str:
    """Return the pid of the process that has claimed a directory, "" if it has ended."""
    with suppress(FileNotFoundError), (path / _NAME).open() as marker:
        try:
            fcntl.lockf(marker, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError, PermissionError:
            return marker.read().strip()
    return ""


def _prepare_directory(path: Path, *, is_kept: bool) -> None:
    """Mark a locked directory, and empty it if its last cluster was disposable."""
    if (path / _NAME).exists() and (path / _DISPOSABLE).exists():
        _remove_contents(path)
    names = {entry.name for entry in path.iterdir()} - {"lost+found"}
    if names and _NAME not in names:
        raise Invalid(
            f"{path} has files that are not from `decube dev`, such as {min(names)}",
            field="data_dir",
            hint="choose a new or empty directory with --data-dir",
        )
    if not is_kept and names - {_NAME, _DISPOSABLE}:
        raise Invalid(
            f"{path} has the data of an earlier cluster",
            field="data_dir",
            hint=f"continue with it by --data-dir {path}, or remove it",
        )
    path.chmod(_MODE)
    (path / _NAME).touch(0o600)
    if is_kept:
        (path / _DISPOSABLE).unlink(missing_ok=True)
    else:
        (path / _DISPOSABLE).touch()


def _remove_if_abandoned(path: Path) -> None:
    with suppress(OSError):
        status = path.lstat()
        is_own = stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid()
        if is_own and (path / _DISPOSABLE).exists() and (lock := try_lock_directory(path)):
            _remove_directory(path)
            os.close(lock)


def _remove_directory(path: Path) -> None:
    """Remove a directory. Its markers go last, so that the next start removes any rest."""
    with suppress(OSError):
        _remove_contents(path)
        (path / _DISPOSABLE).unlink()
        (path / _NAME).unlink()
        path.rmdir()


def _remove_contents(path: Path) -> None:
    for entry in path.iterdir():
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        elif entry.name not in (_NAME, _DISPOSABLE):
            entry.unlink()
