"""Captures a volume on any file system: it copies what is in use, and borrows the rest.

Settled parts (`settling.py`) are *borrowed*: restic reads them in the volume itself, and a check
afterwards proves that they have not changed. They cost no space, and restic skips the files that it
knows by their inodes. All else is copied to `storage/.captures/VOLUME/` while the pods run. The
last pass copies what has changed since, and fails if anything changes during it, whoever writes.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import stat
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.backups.captures import Disturbed, TooSlow
from decube.agent.backups.confinement import confine, confine_to_copy
from decube.agent.backups.file_copy import has_reflinks
from decube.agent.backups.settling import NOTHING_SETTLED, TIMESTAMP_STEP_NS, Horizon, find_horizon
from decube.agent.backups.tree_changes import OPEN_DIRECTORY, path_of
from decube.agent.backups.tree_copier import TreeChanged, TreeCopier
from decube.agent.backups.tree_survey import is_unchanged, open_below, survey_tree
from decube.backups import annotations as names
from decube.kit.disk_reserve import Space, claim_space, spare_bytes
from decube.kit.errors import Closed, DecubeError, NotFound
from decube.kit.tasks import delay_cancellation

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.agent.backups.captures import Confine
    from decube.agent.backups.tree_survey import Part, Survey
    from decube.backups.protocol import VolumeSource
    from decube.kit.disk_reserve import SpaceClaim

CAPTURES: Final = ".captures"
_IDLE_NS: Final = 15 * 60 * 10**9
"""What was not written for so long will probably last the upload. Databases checkpoint sooner."""
_AGES_NS: Final = (0, _IDLE_NS, 7 * 24 * 3600 * 10**9, 1 << 62)
"""How long a part must have been idle to be borrowed. Each disturbed attempt is more cautious, and
a lack of space less so. Otherwise the first age is only for a volume that is idle as a whole."""
_TICK_S: Final = 0.02
"""The kernel's clock for files lags by at most this."""
_PASSES_MAX: Final = 5
_PASS_S_SHORT: Final = 0.25
_PASS_GAIN_MIN: Final = 0.7
_FRESH_S: Final = 1.0
_THREAD_S_MAX: Final = 3600.0
_REMEDY: Final = "free space on that disk, or stop the volume's pods for the backup"


class FileCapture:
    """The `VolumeCapture` of a directory in `storage`. restic sees it at `mount_point`."""

    def __init__(self, storage: Path, source: VolumeSource, mount_point: Path) -> None:
        self._storage, self._source, self._mount_point = storage, source, mount_point
        self._volume, self._copy = storage / source.volume, storage / CAPTURES / source.volume
        self._stack, self._is_cancelled = ExitStack(), threading.Event()
        self._top: int | None = None
        self._copier: TreeCopier | None = None
        self._space: SpaceClaim | None = None
        self._has_reflinks = False
        self._writers: Sequence[Path] = ()
        self._caution = self._next_caution = 0
        # The agent's common threads must neither wait for a copy, nor delay a pause.
        self._thread = self._stack.enter_context(ThreadPoolExecutor(1))
        self._borrowed: list[Part] = []
        self._borrow_horizon = self._pass_horizon = NOTHING_SETTLED
        self._pass_ended_s, self._is_repeated = 0.0, False
        self._deadline_s: float | None = None
        self.needs_pause, self.expected_pause_s, self.copied_bytes = False, 0.0, 0

    async def prepare(self, writers: Sequence[Path]) -> None:
        """Choose what to borrow, and copy the rest until further passes gain nothing."""
        self._writers, self._is_repeated = writers, self._top is not None
        await self._in_thread(self._open)
        size = await self._choose_parts()
        if self._is_all_borrowed:
            self.needs_pause, self.expected_pause_s = False, 0.0
            return
        needed_bytes, what = self._needed_bytes(size), "the copy of the files in use"
        inodes = 0 if self._copier else size.inodes
        async with claim_space(self._storage, what, needed_bytes, inodes, remedy=_REMEDY) as space:
            self._space, self.copied_bytes = space, self.copied_bytes + needed_bytes
            await self._in_thread(self._copy_until_close)

    async def refresh(self) -> None:
        """Run another pass, unless one has just ended."""
        if not self._is_all_borrowed and time.monotonic() - self._pass_ended_s > _FRESH_S:
            await self._in_thread(self._catch_up)

    async def capture(self, deadline_s: float | None) -> None:
        """Run the last pass. Without a pause, it only proves that nothing has changed."""
        if self._copier is None or self._is_all_borrowed:
            return
        horizon = self._pass_horizon
        if deadline_s is not None:
            horizon = Horizon(time.time_ns())
            await asyncio.sleep(_TICK_S)  # From now on, each write has a later `ctime`.
        self._deadline_s = deadline_s
        try:
            await self._in_thread(self._copier.finish, horizon)
        except TreeChanged as changed:
            raise Disturbed(
                f"{changed} was written although its pods were paused: stop the other writer, "
                "such as a process of the node or a pod with a hostPath"
            ) from None
        finally:
            self._deadline_s = None

    async def read[T](self, reader: Callable[[Confine], Awaitable[T]]) -> T:
        """Run the reader, and then check what was borrowed."""
        directory, mount_point = self._source.directory, self._mount_point
        try:
            if self._copier is None or self._space is None or self._is_all_borrowed:
                whole = partial(confine, self._volume, mount_point, directory=directory)
                result = await reader(partial(whole, is_writable=False))
            else:
                parts = [(Path(*map(os.fsdecode, p.path)), p.inode) for p in self._copier.stubs]
                view = partial(confine_to_copy, self._copy, mount_point, self._volume, directory)
                # A reflink takes space as the pods overwrite the original.
                result = await self._space.guard(_call(reader, partial(view, parts)))
        except DecubeError:
            await self._in_thread(self._require_unchanged_parts)  # A deleted file may be the cause.
            raise
        await self._in_thread(self._require_unchanged_parts)
        return result

    async def close(self) -> None:
        """Delete the copy."""
        with self._stack:
            await self._in_thread(remove_copy, self._copy)

    @property
    def _is_all_borrowed(self) -> bool:
        return any(not part.path for part in self._borrowed)

    @property
    def _directory(self) -> int:
        return self._open() if self._top is None else self._top

    def _open(self) -> int:
        if self._top is not None:
            return self._top
        self._top = open_source_directory(self._volume, self._source.directory)
        self._stack.callback(os.close, self._top)
        self._copy.parent.mkdir(mode=0o700, exist_ok=True)
        remove_copy(self._copy)
        return self._top

    async def _choose_parts(self) -> Space:
        """Decide what to borrow, and return what remains to be copied."""
        # Volumes that are written now and then must not use up the attempts one after another.
        if not self._is_repeated:
            survey = await self._survey_after_last_write()
            if self._borrow(survey) == Space(0):
                return Space(0)
        self._caution = self._next_caution = max(self._next_caution, 1)
        # The repository may be on this disk too. But borrowing more has failed in a repetition.
        copies = 1 if self._is_repeated else 2
        with suppress(OSError):  # A full disk gets a better message from the reserve.
            self._has_reflinks = await self._in_thread(has_reflinks, self._copy.parent)
        while True:
            size = self._borrow(await self._in_thread(self._survey, _AGES_NS[self._caution]))
            if not self._caution or copies * self._needed_bytes(size) <= spare_bytes(self._storage):
                return size
            self._caution -= 1

    async def _survey_after_last_write(self) -> Survey:
        """Give the last write of a hook or a user time to settle. An open file suggests more."""
        survey = await self._in_thread(self._survey, 0, _IDLE_NS)
        if survey.changed_ns < self._borrow_horizon.time_ns:
            return survey
        # It was too young when the survey began, also if it has settled since.
        if (young_ns := survey.changed_ns + TIMESTAMP_STEP_NS - time.time_ns()) > 0:
            await asyncio.sleep(min(young_ns, TIMESTAMP_STEP_NS) / 1e9 + _TICK_S)
        return await self._in_thread(self._survey, 0, _IDLE_NS)

    def _borrow(self, survey: Survey) -> Space:
        self._borrowed = survey.parts
        return Space(
            survey.size_bytes - sum(part.size_bytes for part in survey.parts),
            survey.files - sum(part.files for part in survey.parts),
        )

    def _needed_bytes(self, size: Space) -> int:
        return 0 if self._has_reflinks else max(size.size_bytes - self.copied_bytes, 0)

    def _survey(self, age_ns: int, open_age_ns: int = 0) -> Survey:
        self._borrow_horizon = find_horizon(self._directory, self._writers, age_ns, open_age_ns)
        return survey_tree(self._directory, self._borrow_horizon, self._check)

    def _copy_until_close(self) -> None:
        if self._copier is None:
            self._copy.mkdir(mode=0o700)
            self._copier = TreeCopier(
                self._directory, self._copy, self._account, has_reflinks=self._has_reflinks
            )
        self._copier.omit(self._borrowed)
        previous_s = float("inf")
        for _ in range(_PASSES_MAX):
            if self._catch_up():
                self.expected_pause_s = 0.0
                return
            if not _PASS_S_SHORT < self.expected_pause_s < _PASS_GAIN_MIN * previous_s:
                return
            previous_s = self.expected_pause_s

    def _catch_up(self) -> bool:
        """Run a pass, and return whether nothing was being written."""
        began_s = time.monotonic()
        self._pass_horizon = find_horizon(self._directory, self._writers)
        is_idle = self._copier is not None and self._copier.catch_up(self._pass_horizon)
        self._pass_ended_s = time.monotonic()
        self.needs_pause = self._is_repeated or not is_idle
        self.expected_pause_s = self._pass_ended_s - began_s
        return is_idle

    def _require_unchanged_parts(self) -> None:
        copier = None if self._is_all_borrowed else self._copier
        for part in self._borrowed if copier is None else copier.stubs:
            if not is_unchanged(self._directory, part, self._borrow_horizon, self._check):
                lacks_room = self._caution < self._next_caution
                self._next_caution = min(self._next_caution + 1, len(_AGES_NS) - 1)
                advice = f"there is no room to copy them: {_REMEDY}" if lacks_room else "try again"
                raise Disturbed(f"idle files have changed during their upload; {advice}")

    def _account(self, size_bytes: int) -> None:
        self._check()
        if size_bytes and self._space is not None:
            self._space.add_written(size_bytes)

    def _check(self) -> None:
        if self._is_cancelled.is_set():
            raise Closed("the backup was cancelled")
        if self._deadline_s is not None and time.monotonic() > self._deadline_s:
            raise TooSlow("the pause has reached its limit")

    async def _in_thread[**P, T](
        self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Run a function in a thread, which a cancellation stops and waits for."""
        running = asyncio.wrap_future(self._thread.submit(function, *args, **kwargs))
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            self._is_cancelled.set()
            with suppress(Exception):
                await delay_cancellation(running, _THREAD_S_MAX)
            raise


def open_source_directory(top: Path, directory: str) -> int:
    """Open a volume, or the directory that stands for it, without following its links."""
    volume = os.open(top, OPEN_DIRECTORY)
    path = tuple(map(os.fsencode, Path(directory).parts))
    try:
        with suppress(FileNotFoundError, NotADirectoryError), open_below(volume, path) as entry:
            if stat.S_ISDIR(os.fstat(entry).st_mode):
                return os.open(path_of(entry), OPEN_DIRECTORY)
    finally:
        os.close(volume)
    raise NotFound(f"it has no directory {directory}, which {names.FROM} names")


def remove_copy(path: Path) -> None:
    """Delete the copy of a volume, or the directory of all copies. It blocks."""
    shutil.rmtree(path, ignore_errors=True)


async def _call[T](reader: Callable[[Confine], Awaitable[T]], view: Confine) -> T:
    return await reader(view)
