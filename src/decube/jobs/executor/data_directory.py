"""Creates and locks the data directory of an executor.

    lock           locked (flock) while the executor runs
    instance       a random id, by which the server recognizes this executor after a restart
    isolation      the default of `--isolation`; absent if a release before 0.11.0 began here
    servers.json   the servers to fail over to, and their CA

All other files belong to the supervisor, which deletes what it does not need. So a directory that
contains foreign files is rejected.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final, get_args

from decube.jobs.executor.options import IsolationName
from decube.kit.errors import Invalid, system_reason
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.files import PARTIAL, replace_file
from decube.kit.ids import RandomIds
from decube.kit.presence import path_exists
from decube.kit.process.directory_lock import lock_directory, unwritable_directory_error

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.jobs.executor.supervisor.spawn import JobUser

_INSTANCE: Final = "instance"
_ISOLATION: Final = "isolation"
_CHECK_INTERVAL_S: Final = 1.0
_EXPECTED_ENTRIES: Final = frozenset({"lock", _ISOLATION, "container", "kubernetes", "lost+found"})
"""The entries allowed before `instance` exists, including the directories of other runtimes."""


@contextmanager
def lock_data_directory(path: Path, user: JobUser | None) -> Iterator[str]:
    """Lock the data directory, make it accessible to the jobs' user, and yield the instance id.

    Raises `StartFailure`, and `Invalid` if the directory contains foreign files. Also raises
    `StartFailure` at the end, if the directory was deleted meanwhile.
    """
    try:
        new_parents = [parent for parent in path.parents if not path_exists(parent)]
        path.mkdir(parents=True, exist_ok=True)
        for parent in new_parents if user else ():
            parent.chmod(0o755)  # Whatever the umask is, that user must enter them.
        _reject_foreign_files(path)
        path.chmod(0o700 if user is None else 0o711)
        file = path / _INSTANCE
        if not path_exists(file):
            _initialize(path, RandomIds().request_id())
        instance = file.read_text(encoding="ascii")
    except OSError as error:
        raise unwritable_directory_error(path, error) from error
    if user is not None and not _user_can_enter_directory(path, user):
        raise StartFailure(
            f"the user of the jobs cannot enter {path}",
            ExitCode.DATA_DIRECTORY_NOT_WRITABLE,
            hint="choose a --data-dir below directories that all users can enter",
        )
    with lock_directory(path, "another executor", options="--name or --data-dir"):
        yield instance
        if not os.path.lexists(file):
            with suppress(OSError):  # Otherwise, files written since would look foreign.
                _initialize(path, instance)
            raise StartFailure(
                f"the data directory {path} was deleted while the executor ran",
                ExitCode.DATA_DIRECTORY_NOT_WRITABLE,
                hint="start the executor again",
            )


def stored_isolation(path: Path) -> IsolationName | None:
    """Return the isolation that a data directory names, if any. Raises `Invalid`."""
    file = path / _ISOLATION
    try:
        text = file.read_text(errors="replace").strip()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}", field="isolation") from error
    names: tuple[IsolationName, ...] = get_args(IsolationName)
    for name in names:
        if name == text:
            return name
    raise Invalid(f"{file} must contain one of {', '.join(names)}", field="isolation")


async def wait_until_deleted(path: Path) -> None:
    """Return when a data directory has been deleted or emptied."""
    while os.path.lexists(path / _INSTANCE):  # noqa: ASYNC110, ASYNC240 - one quick system call
        await asyncio.sleep(_CHECK_INTERVAL_S)


def _initialize(path: Path, instance: str) -> None:
    if not path_exists(path / _ISOLATION):  # The operator can choose before the first start.
        replace_file(path / _ISOLATION, b"job\n")
    replace_file(path / _INSTANCE, instance.encode())


def _reject_foreign_files(path: Path) -> None:
    names = {entry.name for entry in path.iterdir()}
    foreign = {name for name in names - _EXPECTED_ENTRIES if not name.endswith(PARTIAL)}
    if _INSTANCE not in names and foreign:
        raise Invalid(
            f"{path} has files of others, such as {min(foreign)}",
            field="data_dir",
            hint="choose a new directory with --data-dir: the executor deletes files in it",
        )


def _user_can_enter_directory(path: Path, user: JobUser) -> bool:
    """Return whether a user can enter a directory, by trying it in a forked process."""
    pid = os.fork()
    if pid == 0:
        code = 1
        try:
            user.assume()
            os.chdir(path)
            code = 0
        finally:
            os._exit(code)
    return os.waitpid(pid, 0)[1] == 0
