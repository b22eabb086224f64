"""Abandoned chunks are removed, and no snapshot is created without its chunks."""

from __future__ import annotations

import asyncio
import os
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded
from tests.support.store.snapshots import SNAPSHOT_ID, noise, service_with_small_chunks, stream

from decube.archives.index import UnfinishedChunks
from decube.archives.location.directory import DirectoryLocation
from decube.kit.clock import ManualClock
from decube.kit.errors import Unavailable
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.service import SnapshotDraft
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence
    from pathlib import Path

    from decube.archives.location.protocol import StoredObject

ABANDONED_AFTER_S = 100.0
CHUNK = f"snapshots/{SNAPSHOT_ID}/chunk-0"


class DirectoryWithLateClock(DirectoryLocation):
    """A directory of a file server whose clock is seven hours late."""

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        late = timedelta(hours=7)
        listed = await super().list_objects(prefix)
        return [stored._replace(modified_at=stored.modified_at - late) for stored in listed]


class DirectoryThatLosesChunks(DirectoryLocation):
    """A directory from which another program removes each chunk once it is written."""

    files = None  # type: ignore[assignment]

    async def write(self, key: str, pieces: AsyncIterator[bytes]) -> None:
        await super().write(key, pieces)
        if "chunk" in key:
            await self.delete([key])


async def test_a_failed_first_write_leaves_no_directory(tmp_path: Path) -> None:
    """A snapshot that was stopped in its first chunk stayed in the list of ids for ever."""

    async def interrupted() -> AsyncIterator[bytes]:
        yield bytes(1 << 20)
        raise Unavailable("the dump has ended")

    index = SnapshotIndex(DirectoryLocation(tmp_path))
    with pytest.raises(Unavailable):
        await index.location.write(CHUNK, interrupted())
    await index.discard_failed(SNAPSHOT_ID)
    assert await index.ids() == []


async def test_the_clock_of_the_location_does_not_affect_removal(tmp_path: Path) -> None:
    """A server removed chunks that another one was writing, because the bucket's clock was late."""
    location, clock = DirectoryWithLateClock(tmp_path), ManualClock()
    unfinished = UnfinishedChunks(SnapshotIndex(location), clock, ABANDONED_AFTER_S)
    await location.write(CHUNK, stream(b"x"))
    assert await unfinished.remove_abandoned(tuple) == []
    await clock.advance(ABANDONED_AFTER_S - 1)
    assert await unfinished.remove_abandoned(tuple) == []
    await clock.advance(1)
    assert await unfinished.remove_abandoned(tuple) == [SNAPSHOT_ID]
    assert await location.list_objects("snapshots") == []


@pytest.mark.parametrize("key", [CHUNK, f"snapshots/{SNAPSHOT_ID}/chunk-1"])
async def test_a_snapshot_that_still_changes_is_not_abandoned(tmp_path: Path, key: str) -> None:
    location, clock = DirectoryLocation(tmp_path), ManualClock()
    unfinished = UnfinishedChunks(SnapshotIndex(location), clock, ABANDONED_AFTER_S)
    await location.write(CHUNK, stream(b"x"))
    assert await unfinished.remove_abandoned(tuple) == []
    await clock.advance(ABANDONED_AFTER_S)
    await location.write(key, stream(b"more"))
    assert await unfinished.remove_abandoned(tuple) == []
    await clock.advance(ABANDONED_AFTER_S)
    assert await unfinished.remove_abandoned(lambda: {SNAPSHOT_ID}) == []
    assert await unfinished.remove_abandoned(tuple) == [SNAPSHOT_ID]


async def test_finished_snapshots_and_other_files_stay(tmp_path: Path) -> None:
    location = DirectoryLocation(tmp_path)
    unfinished = UnfinishedChunks(SnapshotIndex(location), ManualClock(), 0.0)
    kept = [CHUNK, f"snapshots/{SNAPSHOT_ID}/manifest.json", "snapshots/notes/chunk-0"]
    for key in kept:
        await location.write(key, stream(b"x"))
    assert await unfinished.remove_abandoned(tuple) == []
    assert sorted(stored.key for stored in await location.list_objects("snapshots")) == sorted(kept)


async def test_a_snapshot_that_a_user_copies_to_the_data_directory_stays(tmp_path: Path) -> None:
    """Its chunks were removed if they arrived before the manifest."""
    location, clock = DirectoryLocation(tmp_path), ManualClock()
    await location.write(CHUNK, stream(b"of a server that was killed"))
    unfinished = UnfinishedChunks(SnapshotIndex(location), clock, ABANDONED_AFTER_S, exclusive=True)
    assert await unfinished.remove_abandoned(tuple) == [SNAPSHOT_ID]
    await location.write(CHUNK, stream(b"of a copy"))
    assert await unfinished.remove_abandoned(tuple) == []
    await clock.advance(ABANDONED_AFTER_S)
    assert await unfinished.remove_abandoned(tuple) == [SNAPSHOT_ID]


async def test_a_snapshot_whose_chunks_disappear_is_not_created(tmp_path: Path) -> None:
    """It was reported as created although another server had removed its chunks."""
    async with embedded() as store:
        await store.txn(Txn(success=(Put(b"key", noise(1000)),)))
        service = service_with_small_chunks(store, DirectoryThatLosesChunks(tmp_path))
        with pytest.raises(Unavailable, match=r"is incomplete: another program removed chunk-0"):
            await service.create(SnapshotDraft())
        assert [found.status for found in (await service.list()).snapshots] == ["failed"]
        await service.close()
    assert not await asyncio.to_thread(os.listdir, tmp_path / "snapshots")
