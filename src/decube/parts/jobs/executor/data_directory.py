"""The data directory of an executor, which one process at a time uses.

    lock        locked (flock) while the executor runs
    instance    a random text, by which the server knows this executor after a restart

The other files belong to the guard, which deletes what it does not need. So a directory with files
of others is refused.
"""

from __future__ import annotations

import os
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from decube.kit.durable_files import PARTIAL, replace_file
from decube.kit.errors import Invalid
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.ids import RandomIds
from decube.kit.reserved_directories import reserved, unusable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.parts.jobs.executor.supervisor.spawn import Identity

_INSTANCE: Final = "instance"
_NOT_OF_OTHERS: Final = frozenset({"lock", "container", "kubernetes", "lost+found"})
"""What a directory can contain before it has an instance: also those of other runtimes."""


@contextmanager
def own_directory(path: Path, user: Identity | None) -> Iterator[str]:
    """Reserve the directory and return the instance. Jobs of another user can enter it.

    Raises `StartFailure`, and `Invalid` if the directory has files of others.
    """
    try:
        path.mkdir(parents=True, exist_ok=True)
        _check_content(path)
        path.chmod(0o700 if user is None else 0o711)
        file = path / _INSTANCE
        if not file.exists():
            replace_file(file, RandomIds().request_id().encode())
        instance = file.read_text(encoding="ascii")
    except OSError as error:
        raise unusable(path, error) from error
    if user is not None and not _can_enter(path, user):
        raise StartFailure(
            f"the user of the jobs cannot enter {path}",
            ExitCode.DATA_DIRECTORY_NOT_WRITABLE,
            hint="choose a --data-dir below directories that all users can enter",
        )
    with reserved(path, "another executor", options="--name or --data-dir"):
        yield instance


def _check_content(path: Path) -> None:
    names = {entry.name for entry in path.iterdir()}
    others = {name for name in names - _NOT_OF_OTHERS if not name.endswith(PARTIAL)}
    if _INSTANCE not in names and others:
        raise Invalid(
            f"{path} has files of others, such as {min(others)}",
            field="data_dir",
            hint="choose a new directory with --data-dir: the executor deletes files in it",
        )


def _can_enter(path: Path, user: Identity) -> bool:
    """Try it in a process with the rights of the user."""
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
