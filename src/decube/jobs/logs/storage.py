"""Stores logs as immutable blocks in a directory or bucket, and reads them by offset.

    job-logs/1767225/1767225600123456789-1767225611987654321-0a1b2c...

The folder is the first digits of the run ids, which span 16 minutes. The file name holds the first
and the last run in the block. So a log is found among a few blocks, however many runs there are.
Blocks are only ever merged into larger ones, rewritten without some runs, and deleted.

If an executor switched servers, several servers have written chunks of one log. These can overlap;
a reader gets each byte once.
"""

from __future__ import annotations

import asyncio
import re
from collections import OrderedDict
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.jobs.logs.blocks import (
    HEADER_BYTES,
    BlockIndex,
    ChunkLocation,
    LogId,
    encode_block,
    index_bytes,
)
from decube.kit.errors import Corrupt, NotFound

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Collection, Sequence
    from datetime import datetime

    from decube.archives.location.protocol import Location
    from decube.jobs.logs.blocks import LogChunk
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids

LISTING_S_MAX: Final = 1.0
"""The longest delay until a server sees the blocks that another server wrote."""
_WRITE_BUFFER_BYTES: Final = 256 << 10
_READ_ATTEMPTS_MAX: Final = 5
_MILLISECOND_BITS: Final = 20
"""The bit position of the timestamp in a run id."""
LOGS_FOLDER: Final = "job-logs"
_IDS_PER_FOLDER: Final = 10**12
_BLOCK_NAME: Final = re.compile(r"(\d{19})-(\d{19})-[0-9a-f]+")
_FIRST_READ_BYTES: Final = 64 << 10
_INDEX_CACHE_BYTES: Final = 16 << 20
_INDEX_OVERHEAD_BYTES: Final = 300
"""The memory of a cached index's key and objects, which exceeds that of a few entries."""
_FOLDERS_MAX: Final = 64
_LOOKUP_ATTEMPTS_MAX: Final = 5
_log = structlog.get_logger("decube.jobs.logs")


class LogExtent(NamedTuple):
    """How many bytes of a log are stored without gaps, and flags such as whether it has ended."""

    end: int
    flags: int


class LogStorage:
    """Reads and writes the logs of runs as block files in a directory or bucket."""

    def __init__(self, location: Location, clock: Clock, ids: Ids, *, is_shared: bool) -> None:
        self.location = location
        self.is_shared = is_shared
        self._clock = clock
        self._ids = ids
        self._catalog = BlockCatalog(location, clock, LISTING_S_MAX if is_shared else float("inf"))

    async def save(self, chunks: Sequence[LogChunk]) -> list[LogBlock]:
        """Store sorted, non-overlapping log chunks, as one block file per folder.

        Raises the errors of the location. Some chunks may be stored even then; saving them again is
        safe.
        """
        by_folder = [
            (folder, list(group))
            for folder, group in groupby(chunks, lambda chunk: folder_of(chunk.log.run))
        ]
        return await asyncio.gather(*(self._write_block(*group) for group in by_folder))

    async def _write_block(self, folder: str, chunks: Sequence[LogChunk]) -> LogBlock:
        parts = await asyncio.to_thread(encode_block, chunks)
        first, last = chunks[0].log.run, chunks[-1].log.run
        key = f"{folder}/{first:019}-{last:019}-{self._ids.request_id()}"
        await self.location.write(key, _join_small_buffers(parts))
        self._catalog.forget(folder)
        return LogBlock(key, sum(map(len, parts)), first, last)

    async def extent(self, log: LogId) -> LogExtent:
        """Return how many bytes of a log are stored. Raises the errors of the storage."""
        end = flags = 0
        for _, location in await self._catalog.find(log):
            if location.offset > end:
                break
            end = max(end, location.end)
            flags |= location.flags
        return LogExtent(end, flags)

    async def latest_extent(self, log: LogId) -> LogExtent:
        """Return how much of a log is stored, bypassing the cache to see other servers' writes."""
        if self.is_shared:
            self._catalog.forget(folder_of(log.run))
        return await self.extent(log)

    def expire_listing(self, log: LogId, age_s: float) -> None:
        """Let the next read of a log see the blocks that other servers wrote until `age_s` ago."""
        self._catalog.expire(folder_of(log.run), age_s)

    async def read(self, log: LogId, offset: int, limit: int) -> bytes:
        """Read up to `limit` bytes of a log: fewer at the end of a chunk, none at the log's end."""
        for _ in range(_READ_ATTEMPTS_MAX):
            covering = [
                chunk
                for chunk in await self._catalog.find(log)
                if chunk.location.offset <= offset < chunk.location.end
            ]
            if not covering:
                return b""
            block, location = max(covering, key=lambda chunk: chunk.location.end)
            position = location.position + offset - location.offset
            try:
                return await self.location.read(
                    block.key, position, min(limit, location.end - offset)
                )
            except NotFound:
                self._catalog.forget(folder_of(log.run))  # it was merged into another block
        raise NotFound(f"the log of run {log.run} was removed")

    async def replace(self, blocks: Sequence[LogBlock], chunks: Sequence[LogChunk]) -> LogBlock:
        """Write the chunks of several blocks as one new block, and delete the old blocks."""
        folder = folder_of(blocks[0].first)
        block = await self._write_block(folder, chunks)
        await self.location.delete([old.key for old in blocks])
        self._catalog.forget(folder)
        return block

    async def read_block(self, block: LogBlock) -> list[LogChunk]:
        """Read all chunks of a block for a merge, which deletes it: its index is not cached."""
        content = await self.location.read(block.key, 0, block.size_bytes)
        end = HEADER_BYTES + index_bytes(content, f"{self.location.url}/{block.key}")
        return list(BlockIndex(content[HEADER_BYTES:end]).chunks(content))

    async def remove_runs(self, runs: Collection[int]) -> None:
        """Rewrite the blocks that have logs of some runs without them. It can be repeated."""
        for folder, group in groupby(sorted(runs), folder_of):
            own = list(group)
            self._catalog.forget(folder)
            for block in await self._catalog.blocks(folder):
                if not any(block.first <= run <= block.last for run in own):
                    continue
                try:
                    chunks = await self.read_block(block)
                except Corrupt:  # no reader gets anything of it either
                    continue
                kept = [chunk for chunk in chunks if chunk.log.run not in runs]
                if not kept:
                    await self.location.delete([block.key])
                elif len(kept) < len(chunks):
                    await self.replace([block], kept)
            self._catalog.forget(folder)

    async def remove_old(self, history_s: float) -> int:
        """Delete the log folders that are unmodified for `history_s`, and return their count."""
        now = self._clock.now()
        first_kept = int((now.timestamp() - history_s) * 1000) << _MILLISECOND_BITS
        expired: dict[str, list[str]] = {}
        for name in await self.location.list_folders(LOGS_FOLDER):
            folder = f"{LOGS_FOLDER}/{name}"
            if not name.isdigit() or last_run_of(folder) >= first_kept:
                continue
            # Runs can be queued, and can run, for longer than the history.
            objects = await self.location.list_objects(folder)
            if all((now - file.modified_at).total_seconds() > history_s for file in objects):
                expired[folder] = [file.key for file in objects]
        if not expired:
            return 0
        try:
            # In one call, so that a read-only earlier location does not stop the current one.
            await self.location.delete([key for keys in expired.values() for key in keys])
        finally:
            for folder in expired:
                self._catalog.forget(folder)
        return len(expired)


async def _join_small_buffers(parts: Sequence[bytes]) -> AsyncIterator[bytes]:
    """Join small buffers into larger ones, because each write to the location has a cost."""
    small: list[bytes] = []
    size = 0
    for part in parts:
        small.append(part)
        size += len(part)
        if size >= _WRITE_BUFFER_BYTES:
            yield b"".join(small)
            small, size = [], 0
    if small:
        yield b"".join(small)


class LogBlock(NamedTuple):
    """A stored block of log chunks, with the ids of its first and last run."""

    key: str
    size_bytes: int
    first: int
    last: int
    modified_at: datetime | None = None


class StoredChunk(NamedTuple):
    """A chunk of a log: the block that holds it, and its location there."""

    block: LogBlock
    location: ChunkLocation


def folder_of(run: int) -> str:
    """Return the folder that holds a run's log blocks."""
    return f"{LOGS_FOLDER}/{run // _IDS_PER_FOLDER:07}"


def last_run_of(folder: str) -> int:
    """Return the highest run id whose logs belong in a folder."""
    return (int(folder.rpartition("/")[2]) + 1) * _IDS_PER_FOLDER - 1


class BlockCatalog:
    """Caches the listings of folders and the indexes of log blocks.

    A listing expires after `listing_s_max`, because other servers can write blocks too.
    """

    def __init__(self, location: Location, clock: Clock, listing_s_max: float) -> None:
        self._location = location
        self._clock = clock
        self._listing_s_max = listing_s_max
        self._listings: OrderedDict[str, _FolderListing] = OrderedDict()
        self._indexes: OrderedDict[str, BlockIndex] = OrderedDict()
        self._index_bytes = 0
        self._damaged: set[str] = set()

    async def find(self, log: LogId) -> list[StoredChunk]:
        """Return the stored chunks of a log, sorted by offset. They can overlap."""
        for _ in range(_LOOKUP_ATTEMPTS_MAX):
            try:
                return await self._find_chunks(log)
            except NotFound:
                self.forget(folder_of(log.run))  # a block was merged into another one
        return await self._find_chunks(log)

    async def _find_chunks(self, log: LogId) -> list[StoredChunk]:
        chunks = []
        for block in await self.blocks(folder_of(log.run)):
            if block.first <= log.run <= block.last and block.key not in self._damaged:
                try:
                    index = await self.index(block)
                except Corrupt as error:
                    # The other blocks can still be read.
                    _log.error("a block of logs is damaged", error=error.message)
                    self._damaged.add(block.key)
                    continue
                chunks += [StoredChunk(block, location) for location in index.locations(log)]
        return sorted(chunks, key=lambda chunk: chunk.location.offset)

    async def blocks(self, folder: str) -> Sequence[LogBlock]:
        """List the blocks of a folder."""
        self.expire(folder, self._listing_s_max)
        if (listing := self._listings.get(folder)) is None:
            reading = asyncio.ensure_future(self._list_blocks(folder))
            listing = self._listings[folder] = _FolderListing(self._clock.monotonic_s(), reading)
            if len(self._listings) > _FOLDERS_MAX:
                self._listings.popitem(last=False)
        try:
            return await asyncio.shield(listing.blocks)
        except BaseException:
            if self._listings.get(folder) is listing and listing.blocks.done():
                del self._listings[folder]
            raise

    async def _list_blocks(self, folder: str) -> list[LogBlock]:
        return [
            LogBlock(file.key, file.size_bytes, int(name[1]), int(name[2]), file.modified_at)
            for file in await self._location.list_objects(folder)
            if (name := _BLOCK_NAME.fullmatch(file.key.rpartition("/")[2]))
        ]

    def expire(self, folder: str, age_s: float) -> None:
        """Invalidate the cached listing of a folder if it is at least so old."""
        listing = self._listings.get(folder)
        if listing is not None and self._clock.monotonic_s() - listing.since_s >= age_s:
            self.forget(folder)

    def forget(self, folder: str) -> None:
        """Invalidate the cached listing of a folder."""
        self._listings.pop(folder, None)

    async def index(self, block: LogBlock) -> BlockIndex:
        """Read the index of a block. Raises `NotFound` and `Corrupt`."""
        if cached := self._indexes.get(block.key):
            self._indexes.move_to_end(block.key)
            return cached
        start = await self._location.read(block.key, 0, _FIRST_READ_BYTES)
        end = HEADER_BYTES + index_bytes(start, f"{self._location.url}/{block.key}")
        if end > len(start):
            start += await self._location.read(block.key, len(start), end - len(start))
        index = BlockIndex(start[HEADER_BYTES:end])
        if block.key not in self._indexes:
            self._indexes[block.key] = index
            self._index_bytes += index.size_bytes + _INDEX_OVERHEAD_BYTES
        while self._index_bytes > _INDEX_CACHE_BYTES:
            _, evicted = self._indexes.popitem(last=False)
            self._index_bytes -= evicted.size_bytes + _INDEX_OVERHEAD_BYTES
        return index


class _FolderListing(NamedTuple):
    """A folder listing that began at `since_s`. Concurrent requests share it."""

    since_s: float
    blocks: asyncio.Future[list[LogBlock]]
