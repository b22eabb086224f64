"""Logs in the location: written as blocks, read by offset, removed after a time.

Several servers can have pieces of one log, if its executor changed the server. The pieces can
overlap, and a reader gets each byte once.
"""

from __future__ import annotations

import asyncio
import re
from collections import OrderedDict
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.kit.errors import Corrupt, NotFound
from decube.parts.jobs.logs.blocks import (
    HEAD_BYTES,
    BlockIndex,
    LogId,
    Place,
    encode_block,
    index_bytes,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence
    from datetime import datetime

    from decube.archives.location.protocol import Location
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.parts.jobs.logs.blocks import Piece

LISTING_S_MAX: Final = 1.0
"""The delay until a server sees what another one has saved."""
_JOINED_BYTES: Final = 256 << 10
_READS_MAX: Final = 5
_MILLISECOND_BITS: Final = 20
"""Where the time begins in the id of a run."""
ROOT: Final = "job-logs"
_PERIOD: Final = 10**12
_NAME: Final = re.compile(r"(\d{19})-(\d{19})-[0-9a-f]+")
_FIRST_READ_BYTES: Final = 64 << 10
_INDEX_CACHE_BYTES: Final = 16 << 20
_FOLDERS_MAX: Final = 64
_LOOKUPS_MAX: Final = 5
_log = structlog.get_logger("decube.jobs.logs")


class Extent(NamedTuple):
    """How far a log is saved without gaps, and the marks up to there."""

    end: int
    marks: int


class SavedLogs:
    """The logs in a location. Only this server writes there, unless it `is_shared`."""

    def __init__(self, location: Location, clock: Clock, ids: Ids, *, is_shared: bool) -> None:
        self.location = location
        self.is_shared = is_shared
        self._clock = clock
        self._ids = ids
        self._catalog = Catalog(location, clock, LISTING_S_MAX if is_shared else float("inf"))

    async def save(self, pieces: Sequence[Piece]) -> list[Block]:
        """Write pieces, sorted and without overlaps, as one block for each folder.

        Raises the errors of a location. Some pieces can be saved then; they may be saved again.
        """
        by_folder = [
            (folder, list(group))
            for folder, group in groupby(pieces, lambda piece: folder_of(piece.log.run))
        ]
        return await asyncio.gather(*(self._write(*each) for each in by_folder))

    async def _write(self, folder: str, pieces: Sequence[Piece]) -> Block:
        parts = await asyncio.to_thread(encode_block, pieces)
        first, last = pieces[0].log.run, pieces[-1].log.run
        key = f"{folder}/{first:019}-{last:019}-{self._ids.request_id()}"
        await self.location.write(key, _stream(parts))
        self._catalog.forget(folder)
        return Block(key, sum(map(len, parts)), first, last)

    async def extent(self, log: LogId) -> Extent:
        """Return the end of a log, 0 if it is not here. Raises the errors of a location."""
        end = marks = 0
        for _, place in await self._catalog.find(log):
            if place.offset > end:
                break
            end = max(end, place.end)
            marks |= place.marks
        return Extent(end, marks)

    async def latest_extent(self, log: LogId) -> Extent:
        """Return the end of a log that another server may have saved just now."""
        if self.is_shared:
            self._catalog.forget(folder_of(log.run))
        return await self.extent(log)

    async def read(self, log: LogId, offset: int, limit: int) -> bytes:
        """Read up to `limit` bytes, less at the end of a piece, none at the end of the log."""
        for _ in range(_READS_MAX):
            covering = [
                found
                for found in await self._catalog.find(log)
                if found.place.offset <= offset < found.place.end
            ]
            if not covering:
                return b""
            block, place = max(covering, key=lambda found: found.place.end)
            position = place.position + offset - place.offset
            try:
                return await self.location.read(block.key, position, min(limit, place.end - offset))
            except NotFound:
                self._catalog.forget(folder_of(log.run))  # it was merged into another block
        raise NotFound(f"the log of run {log.run} was removed")

    async def replace(self, blocks: Sequence[Block], pieces: Sequence[Piece]) -> Block:
        """Write the pieces of several blocks of one folder as one, and remove the old ones."""
        folder = folder_of(blocks[0].first)
        block = await self._write(folder, pieces)
        await self.location.delete([old.key for old in blocks])
        self._catalog.forget(folder)
        return block

    async def pieces_of(self, block: Block) -> list[Piece]:
        """Read a whole block."""
        index = await self._catalog.index(block)
        content = await self.location.read(block.key, 0, block.size_bytes)
        return list(index.pieces(content))

    async def remove_old(self, history_s: float) -> int:
        """Remove the folders in which nothing changed for this time. Return their number."""
        now = self._clock.now()
        first_kept = int((now.timestamp() - history_s) * 1000) << _MILLISECOND_BITS
        removed = 0
        for name in await self.location.list_folders(ROOT):
            folder = f"{ROOT}/{name}"
            if not name.isdigit() or last_run_of(folder) >= first_kept:
                continue
            # Runs can be queued, and can run, for longer than the history.
            objects = await self.location.list_objects(folder)
            if all((now - each.modified_at).total_seconds() > history_s for each in objects):
                await self.location.delete([each.key for each in objects])
                self._catalog.forget(folder)
                removed += 1
        return removed


async def _stream(parts: Sequence[bytes]) -> AsyncIterator[bytes]:
    """Yield the parts, small ones joined, as each piece costs a call of the location."""
    small: list[bytes] = []
    size = 0
    for part in parts:
        small.append(part)
        size += len(part)
        if size >= _JOINED_BYTES:
            yield b"".join(small)
            small, size = [], 0
    if small:
        yield b"".join(small)


# MERGED Which blocks there are, and the pieces of logs in them.
# MERGED
# MERGED     job-logs/1767225/1767225600123456789-1767225611987654321-0a1b2c...
# MERGED
# MERGED The folder has the first digits of the runs' ids, which are 16 minutes of time. The name has the
# MERGED first and the last run in the block. So a log is found among a few blocks, however many runs there
# MERGED are. Blocks never change: they are only merged into larger ones, and removed.


class Block(NamedTuple):
    """A block in the location, with its first and last run."""

    key: str
    size_bytes: int
    first: int
    last: int
    modified_at: datetime | None = None


class Found(NamedTuple):
    """A piece of a log in a block."""

    block: Block
    place: Place


def folder_of(run: int) -> str:
    """Return the folder of a run's logs."""
    return f"{ROOT}/{run // _PERIOD:07}"


def last_run_of(folder: str) -> int:
    """Return the highest id of a run whose logs are in a folder."""
    return (int(folder.rpartition("/")[2]) + 1) * _PERIOD - 1


class Catalog:
    """Lists blocks and reads their indexes, both with a cache.

    A listing is used for `listing_s_max`: other servers can write blocks, too.
    """

    def __init__(self, location: Location, clock: Clock, listing_s_max: float) -> None:
        self._location = location
        self._clock = clock
        self._listing_s_max = listing_s_max
        self._listings: OrderedDict[str, _Listing] = OrderedDict()
        self._indexes: OrderedDict[str, BlockIndex] = OrderedDict()
        self._index_bytes = 0
        self._damaged: set[str] = set()

    async def find(self, log: LogId) -> list[Found]:
        """Return the pieces of a log by offset. They can overlap."""
        for _ in range(_LOOKUPS_MAX):
            try:
                return await self._find(log)
            except NotFound:
                self.forget(folder_of(log.run))  # a block was merged into another one
        return await self._find(log)

    async def _find(self, log: LogId) -> list[Found]:
        found = []
        for block in await self.blocks(folder_of(log.run)):
            if block.first <= log.run <= block.last and block.key not in self._damaged:
                try:
                    index = await self.index(block)
                except Corrupt as error:
                    # The other blocks can still be read.
                    _log.error("a block of logs is damaged", error=error.message)
                    self._damaged.add(block.key)
                    continue
                found += [Found(block, place) for place in index.places(log)]
        return sorted(found, key=lambda each: each.place.offset)

    async def blocks(self, folder: str) -> Sequence[Block]:
        """List the blocks of a folder."""
        now_s = self._clock.monotonic_s()
        known = self._listings.get(folder)
        if known is None or now_s - known.since_s > self._listing_s_max:
            reading = asyncio.ensure_future(self._list(folder))
            known = self._listings[folder] = _Listing(now_s, reading)
            if len(self._listings) > _FOLDERS_MAX:
                self._listings.popitem(last=False)
        try:
            return await asyncio.shield(known.blocks)
        except BaseException:
            if self._listings.get(folder) is known and known.blocks.done():
                del self._listings[folder]
            raise

    async def _list(self, folder: str) -> list[Block]:
        return [
            Block(found.key, found.size_bytes, int(name[1]), int(name[2]), found.modified_at)
            for found in await self._location.list_objects(folder)
            if (name := _NAME.fullmatch(found.key.rpartition("/")[2]))
        ]

    def forget(self, folder: str) -> None:
        """List a folder again when it is needed: its blocks have changed."""
        self._listings.pop(folder, None)

    async def index(self, block: Block) -> BlockIndex:
        """Read the index of a block. Raises `NotFound` and `Corrupt`."""
        if known := self._indexes.get(block.key):
            self._indexes.move_to_end(block.key)
            return known
        start = await self._location.read(block.key, 0, _FIRST_READ_BYTES)
        end = HEAD_BYTES + index_bytes(start, f"{self._location.url}/{block.key}")
        if end > len(start):
            start += await self._location.read(block.key, len(start), end - len(start))
        index = BlockIndex(start[HEAD_BYTES:end])
        if block.key not in self._indexes:
            self._indexes[block.key] = index
            self._index_bytes += index.size_bytes
        while self._index_bytes > _INDEX_CACHE_BYTES:
            self._index_bytes -= self._indexes.popitem(last=False)[1].size_bytes
        return index


class _Listing(NamedTuple):
    """A listing that began at `since_s`; requests at the same time share it."""

    since_s: float
    blocks: asyncio.Future[list[Block]]
