"""Keeps a copy of a directory tree on the same disk up to date, in passes. All methods block."""

from __future__ import annotations

import os
import stat
from contextlib import closing
from typing import TYPE_CHECKING

from decube.agent.backups.file_copy import FileUpdater, clone_file
from decube.agent.backups.settling import NOTHING_SETTLED, settle
from decube.agent.backups.tree_changes import Enter, Leave, path_of, read_attributes
from decube.agent.backups.tree_receiver import TreeReceiver
from decube.agent.backups.tree_walker import SentFile, TreeWalker, forget

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Iterator
    from pathlib import Path

    from decube.agent.backups.settling import Horizon
    from decube.agent.backups.tree_changes import Change
    from decube.agent.backups.tree_survey import Part, TreePath
    from decube.agent.backups.tree_walker import SentDirectory


class TreeChanged(Exception):
    """An entry has changed when it must not."""

    def __init__(self, path: TreePath) -> None:
        super().__init__(b"/".join(path).decode(errors="replace") or ".")


class TreeCopier(TreeWalker):
    """Copies the open directory `top` into the empty directory `copy`, which no pod can reach.

    `account` gets the bytes that each step adds to the disk, and raises to stop a pass.
    """

    def __init__(
        self, top: int, copy: Path, account: Callable[[int], None], *, has_reflinks: bool
    ) -> None:
        super().__init__()
        self._top, self._copy, self._account = top, copy, account
        self._has_reflinks, self._updater = has_reflinks, FileUpdater(account)
        self._cloned_inodes: set[int] = set()
        self._omitted: dict[TreePath, Part] = {}
        self._horizon, self._is_last, self._is_settled = NOTHING_SETTLED, False, False
        self._receiver: TreeReceiver
        self.stubs: list[Part] = []
        """The omitted parts that the last pass has met. The copy has an empty entry for each."""

    def omit(self, parts: Iterable[Part]) -> None:
        """Leave these parts out of the next passes."""
        self._omitted = {part.path: part for part in parts}

    def catch_up(self, horizon: Horizon) -> bool:
        """Copy what may have changed, and return whether all was settled. Raises `OSError`."""
        self._run_pass(horizon, is_last=False)
        return self._is_settled

    def finish(self, horizon: Horizon) -> None:
        """Make the copy equal to the tree at the horizon. Raises `OSError`, or `TreeChanged`."""
        self._run_pass(horizon, is_last=True)

    def _run_pass(self, horizon: Horizon, *, is_last: bool) -> None:
        self._horizon, self._is_last, self._is_settled, self.stubs = horizon, is_last, True, []
        self._receiver = TreeReceiver(self._copy)
        with closing(self._receiver), closing(self._walk(self._top)) as changes:
            self._receiver.begin_pass()
            for change in changes:
                self._account(0)
                if change is not None:
                    self._receiver.apply([change])
        self._note_change(self._top, ())

    def _entry(self, entry: int, sent: SentDirectory, path: TreePath) -> Iterator[Change | None]:
        part = self._omitted.get(path)
        if part is not None and (status := os.fstat(entry)).st_ino == part.inode:
            yield from forget(sent, path[-1])
            sent[path[-1]] = None
            yield Enter(path[-1], is_directory=stat.S_ISDIR(status.st_mode))
            yield Leave(read_attributes(entry))
            self.stubs.append(part)
        else:
            yield from super()._entry(entry, sent, path)
            self._note_change(entry, path)  # Only now, so that it covers the time of the copy.

    def _file(
        self, entry: int, status: os.stat_result, before: SentFile
    ) -> Generator[Change | None, None, SentFile]:
        # Settling waits for the disk, for which a pause has no time.
        is_proof = not self._is_last and self._horizon.is_settled(status)
        source, target = os.open(path_of(entry), os.O_RDONLY | os.O_CLOEXEC), self._receiver.current
        try:
            if is_proof:
                settle(source, status)
            if status.st_ino in self._cloned_inodes and not (is_proof or self._is_last):
                # A clone blocks the file's writers, and the last pass makes a new one anyway.
                os.ftruncate(target, 0)
                settle(source, status)
            elif self._has_reflinks and clone_file(source, target):
                self._cloned_inodes.add(status.st_ino)
            else:
                self._updater.update(source, target, status.st_size)
        finally:
            os.close(source)
        yield Leave(read_attributes(entry), status.st_size)
        return before._replace(ctime_ns=status.st_ctime_ns if is_proof else None)

    def _note_change(self, entry: int, path: TreePath) -> None:
        if not self._horizon.is_settled(os.fstat(entry)):
            self._is_settled = False
            if self._is_last:
                raise TreeChanged(path)
