"""What one run of restic may do with one repository. A session lives in one server's memory."""

from __future__ import annotations

import asyncio
import shutil
from typing import TYPE_CHECKING, Any, Final, Literal, TypeVar

from decube.kit.errors import DecubeError, Denied, Exhausted, NotFound, Unavailable
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine

    from decube.backups.server.records import BackupRecords
    from decube.backups.server.repository import Repository

T = TypeVar("T")
Mode = Literal["read", "append", "maintain"]
_FAILURES_MAX: Final = 6
_FREE_BYTES_MIN: Final = 256 << 20
_READ_BYTES: Final = 4 << 20
_LOCKS_MAX: Final = 16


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
        self._failures = 0
        self._failure: asyncio.Future[DecubeError] = asyncio.get_running_loop().create_future()
        self._is_closed = False

    async def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Do work, but raise a failure of the location, which restic would retry for 15 minutes."""
        working = asyncio.ensure_future(work)
        try:
            await asyncio.wait((working, self._failure), return_when=asyncio.FIRST_COMPLETED)
            if self._failure.done():
                raise self._failure.result()
            return working.result()
        finally:
            await cancel_and_wait(working)

    def note_failure(self, error: DecubeError) -> None:
        """Count a failed request. Only a few outages in a row may pass."""
        if isinstance(error, NotFound) or self._failure.done():
            return
        self._failures += 1
        if self._failures >= _FAILURES_MAX or not isinstance(error, Unavailable):
            self._failure.set_result(error)

    async def read(self, key: str, offset: int, length: int) -> AsyncGenerator[bytes]:
        """Yield a part of a file."""
        for start in range(offset, offset + length, _READ_BYTES):
            size = min(_READ_BYTES, offset + length - start)
            yield await self.repository.files.read(key, start, size)
            self._failures = 0

    async def write(self, kind: str, name: str, pieces: AsyncIterator[bytes]) -> None:
        """Add a file. Its name is the hash of its content, so an existing one is a repetition."""
        self._require(is_allowed=self._mode != "read" and kind not in ("config", "keys"))
        key = self.repository.key(kind, name)
        if kind == "locks":
            self._require(is_allowed=len(self._locks) < _LOCKS_MAX)
        if await self.repository.has(key):
            async for _ in pieces:
                pass
            return
        if kind == "locks":
            self._locks.add(key)
            await self._records.add_lock(key)
        elif self._mode == "append":
            await asyncio.to_thread(self._require_free_space)
            pieces = self._counted(pieces)
        await self.repository.write(key, pieces)
        if self._is_closed and kind == "locks":
            await self.repository.files.delete([key])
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

    async def _counted(self, pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        async for piece in pieces:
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

    def _require_free_space(self) -> None:
        """Leave room for pruning, and for a store on the same disk."""
        location = self.repository.writable
        if location is not None and location.files is not None:
            try:
                free_bytes = shutil.disk_usage(location.files.path(self.repository.folder)).free
            except OSError:
                return  # The write has a better message.
            if free_bytes < _FREE_BYTES_MIN:
                raise Exhausted(
                    f"{location.url} has less than {_FREE_BYTES_MIN >> 20} MiB of free space: "
                    "delete backups, or set another snapshot.location"
                )
