"""What one run of restic may do with one repository. A session lives in one server's memory.

It sees each transfer, so it knows why restic waits, and whether an error of restic can come from
anything but the stored data.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import contextmanager, nullcontext, suppress
from typing import TYPE_CHECKING, Any, Final, Literal

from decube.backups import stalls
from decube.backups.restic import ResticFailed
from decube.kit.disk_reserve import NoSpace, claim_space
from decube.kit.errors import DecubeError, Denied, Exhausted, NotFound, Unauthenticated, Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.kit.text import format_size

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Iterator
    from contextlib import AbstractAsyncContextManager

    from decube.backups.protocol import Progress
    from decube.backups.server.records import BackupRecords
    from decube.backups.server.repository import Repository

Mode = Literal["read", "append", "maintain"]
_FAILURES_MAX: Final = 6
_READ_BYTES: Final = 4 << 20
_LOCKS_MAX: Final = 16
_REMEDY: Final = "delete backups, enlarge that disk, or set another location"


class TransferFailed(Unavailable):
    """restic has failed after transfers that broke, so its error says nothing about the data."""


class Session:
    """The files of a repository, as restic's REST protocol needs them. Raises `DecubeError`.

    `append` adds files and holds locks; `maintain` also deletes. Nothing is ever replaced.
    """

    def __init__(
        self,
        repository: Repository,
        mode: Mode,
        records: BackupRecords,
        is_leader: Callable[[], bool],
        room_bytes: float,
    ) -> None:
        self.repository = repository
        self._mode, self._records, self._is_leader = mode, records, is_leader
        self._room_bytes = room_bytes
        self._locks: set[str] = set()
        self._written: list[tuple[str, str]] = []
        self._written_bytes = 0
        self._failures = 0
        self._breaks: Counter[str] = Counter()
        self._last_failure = ""
        self._failure: asyncio.Future[DecubeError] = asyncio.get_running_loop().create_future()
        self._waiting_since_s: dict[object, float] = {}
        self._restic_stall = ""
        self._is_closed = self._is_discarded = False
        self.was_reached = False
        """Whether restic has sent a request."""
        self.progress_of_new_volumes: Callable[[], list[Progress]] = list
        """Of those without an earlier backup, whose size tells how much is still to come."""

    async def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Do work, but raise a failure of the location, which restic would retry for 15 minutes."""
        working = asyncio.ensure_future(work)
        try:
            await asyncio.wait((working, self._failure), return_when=asyncio.FIRST_COMPLETED)
            if not self._failure.done():
                return working.result()
        except ResticFailed as error:
            if self._last_failure:
                raise TransferFailed(self._last_failure) from error
            if not self.was_reached and (error.exit_code or 0) > 0:
                raise TransferFailed(f"restic has not reached the server: {error}") from error
            raise
        finally:
            await cancel_and_wait(working)
        if isinstance(failure := self._failure.result(), NoSpace):
            with suppress(DecubeError):  # Then the deletion of the failed backup prunes it.
                await self._discard_written()
        raise failure

    @property
    def stall(self) -> str:
        """Why the transfer does not advance, as far as this server knows; "" if it does."""
        now_s = asyncio.get_running_loop().time()
        if now_s - min(self._waiting_since_s.values(), default=now_s) >= stalls.REPORT_AFTER_S:
            return "the location responds slowly or not at all"
        return self._last_failure if self._failures else self._restic_stall

    async def note_status(self, status: dict[str, Any]) -> None:
        """Take the status of a restic on this server."""
        self._restic_stall = status["stall"]

    async def require_open(self) -> None:
        """Raise `Unauthenticated` once the operation has ended, and with it its token."""
        if self._is_closed:
            raise Unauthenticated("the backup or restore of this token has ended")

    def note_failure(self, error: DecubeError) -> None:
        """Count a failed request. Only a few outages in a row may pass."""
        if isinstance(error, NotFound) or self._failure.done():
            return
        self._failures += 1
        self._last_failure = error.message
        if self._failures >= _FAILURES_MAX or not isinstance(error, Unavailable):
            self._failure.set_result(error)

    def note_broken_transfer(self, transfer: str) -> None:
        """Count a connection that ended within a file. restic would repeat it for 15 minutes."""
        self._breaks[transfer] += 1
        self._last_failure = "the connection between restic and the server breaks within files"
        if self._breaks[transfer] >= _FAILURES_MAX and not self._failure.done():
            self._failure.set_result(TransferFailed(self._last_failure))

    @contextmanager
    def waiting_for_location(self) -> Iterator[None]:
        """Mark a block that waits only for the location."""
        key = object()
        self._waiting_since_s[key] = asyncio.get_running_loop().time()
        try:
            yield
        finally:
            del self._waiting_since_s[key]
            # The others share a link with this one, which evidently works.
            now_s = asyncio.get_running_loop().time()
            self._waiting_since_s = dict.fromkeys(self._waiting_since_s, now_s)

    async def read(self, key: str, offset: int, length: int) -> AsyncGenerator[bytes]:
        """Yield a part of a file."""
        for start in range(offset, offset + length, _READ_BYTES):
            size = min(_READ_BYTES, offset + length - start)
            with self.waiting_for_location():
                chunk = await self.repository.files.read(key, start, size)
            if len(chunk) < size:
                raise Unavailable(f"the location has sent only a part of {key}")
            self._failures = 0
            yield chunk

    async def write(
        self, kind: str, name: str, pieces: AsyncIterator[bytes], size_bytes: int
    ) -> None:
        """Add a file. Its name is the hash of its content, so an existing one is a repetition."""
        self._require(is_allowed=self._mode != "read" and kind not in ("config", "keys"))
        key = self.repository.key(kind, name)
        if kind == "locks":
            self._require(is_allowed=len(self._locks) < _LOCKS_MAX)
        with self.waiting_for_location():
            is_repetition = await self.repository.has(key)
        if is_repetition:
            async for _ in pieces:
                pass
            return
        if kind == "locks":
            self._locks.add(key)
            await self._records.add_lock(key)
        elif self._mode == "append":
            self._written.append((kind, key))
            pieces = self._counted(pieces)
        async with self._claim_space(kind, size_bytes):
            await self.repository.write(key, pieces)
        if self._is_closed and (kind == "locks" or self._is_discarded):
            await self.repository.files.delete([key])
        self._written_bytes += size_bytes
        self._failures = 0

    async def delete(self, kind: str, name: str) -> None:
        """Delete a file."""
        key = self.repository.key(kind, name)
        is_maintenance = self._mode == "maintain" and kind not in ("config", "keys")
        self._require(is_allowed=is_maintenance or key in self._locks)
        await self._delete(key)

    async def close(self) -> None:
        """Remove the locks that a killed restic has left."""
        self._is_closed = True
        for key in list(self._locks):
            await self._delete(key)

    async def _discard_written(self) -> None:
        """Give the space of a backup that did not fit back at once: pruning would need more."""
        self._is_closed = True
        repository = self.repository
        locks = {repository.key("locks", name) for name in await repository.list("locks")}
        if locks <= self._locks:  # Otherwise another restic may already rely on these files.
            self._is_discarded = True
            for kind in ("snapshots", "index", "data"):
                await repository.files.delete([key for k, key in self._written if k == kind])

    async def _counted(self, pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        async for piece in pieces:
            await self.require_open()
            self._room_bytes -= len(piece)
            if self._room_bytes < 0:
                raise Exhausted(
                    "the backups of this namespace would exceed snapshot.backup_bytes_max: delete "
                    "some, also the failed ones"
                )
            yield piece

    async def _delete(self, key: str) -> None:
        await self.repository.files.delete([key])
        if key in self._locks:
            await self._records.remove_lock(key)
            self._locks.discard(key)

    def _require(self, *, is_allowed: bool) -> None:
        if not is_allowed:
            raise Denied(f"restic has tried a change of {self.repository.folder} that it may not")
        if self._is_closed or not self._is_leader():
            raise Unavailable("this server no longer leads")

    def _claim_space(self, kind: str, size_bytes: int) -> AbstractAsyncContextManager[object]:
        """Keep the reserve of a directory's disk for the files of volumes and images.

        Indexes and manifests are small, and a backup that has come so far must not fail for them.
        """
        location = self.repository.writable
        is_bulk = kind == "data" and not self.repository.folder.endswith("/objects")
        if not is_bulk or self._mode != "append" or location is None or location.files is None:
            return nullcontext()
        what = f"the backup does not fit: after {format_size(self._written_bytes)}, it still"
        directory = location.files.path(self.repository.folder)
        later_bytes = self._estimate_remaining_bytes()
        return claim_space(directory, what, size_bytes, 1, remedy=_REMEDY, later_bytes=later_bytes)

    def _estimate_remaining_bytes(self) -> int:
        """Assume that the rest of the new volumes compresses as well as what was read so far."""
        progress = self.progress_of_new_volumes()
        read_bytes = sum(volume.done_bytes for volume in progress)
        total_bytes = sum(volume.total_bytes for volume in progress)
        ratio = min(self._written_bytes / read_bytes, 1.0) if read_bytes else 0.0
        return max(round(total_bytes * ratio) - self._written_bytes, 0)
