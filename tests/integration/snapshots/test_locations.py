"""Directories and buckets of an S3 server fulfil one contract of locations."""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

import pytest
from tests.support.store.snapshots import gathered, noise, stream

from decube.kit.errors import Corrupt, NotFound
from decube.snapshots.locations import open_location

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.archives.location.protocol import Location

MIB = 1 << 20
KEY = "snapshots/a/chunk-0"


@pytest.fixture(params=["folder", "s3"])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> Location:
    if request.param == "folder":
        return open_location(str(tmp_path / "a" / "new" / "directory"), os.environ)
    request.getfixturevalue("s3")
    return open_location("s3://backups/a/prefix", os.environ)


async def test_an_object_is_read_as_it_was_written(location: Location) -> None:
    # The upload has three parts, and the last one is small.
    content = noise(17 * MIB)
    await location.write(KEY, stream(content, MIB))
    assert await location.read(KEY, 0, len(content)) == content
    assert await location.read(KEY, 9 * MIB + 1, 1000) == content[9 * MIB + 1 :][:1000]


async def test_a_read_ends_at_the_end_of_the_object(location: Location) -> None:
    await location.write(KEY, stream(b"0123456789"))
    assert await location.read(KEY, 8, 100) == b"89"
    assert await location.read(KEY, 10, 100) == b""
    assert await location.read(KEY, 1000, 100) == b""


async def test_an_object_is_found_with_its_size_and_time(location: Location) -> None:
    with pytest.raises(NotFound, match=r"chunk-0 does not exist"):
        await location.find(KEY)
    await location.write(KEY, stream(b"0123456789"))
    assert [await location.find(KEY)] == list(await location.list_objects("snapshots"))


async def test_an_object_can_be_empty(location: Location) -> None:
    await location.write(KEY, stream(b""))
    assert await location.read(KEY, 0, 100) == b""


async def test_an_object_is_replaced_completely(location: Location) -> None:
    await location.write(KEY, stream(b"longer than the other"))
    await location.write(KEY, stream(b"short"))
    assert await location.read(KEY, 0, 100) == b"short"


async def test_a_missing_object_is_not_found(location: Location) -> None:
    with pytest.raises(NotFound, match=r"chunk-0 does not exist"):
        await location.read(KEY, 0, 1)
    await location.delete([KEY])
    assert list(await location.list_folders("snapshots")) == []
    assert list(await location.list_objects("snapshots")) == []


async def test_an_error_of_the_pieces_leaves_no_object(location: Location) -> None:
    async def failing() -> AsyncIterator[bytes]:
        yield noise(9 * MIB)
        raise Corrupt("the dump is damaged")

    with pytest.raises(Corrupt, match="the dump is damaged"):
        await location.write(KEY, failing())
    assert list(await location.list_objects("snapshots")) == []


async def test_an_object_that_is_being_written_is_not_read(location: Location) -> None:
    is_writing, may_finish = asyncio.Event(), asyncio.Event()

    async def slow_content() -> AsyncIterator[bytes]:
        yield noise(9 * MIB)
        is_writing.set()
        await may_finish.wait()

    writing = asyncio.create_task(location.write(KEY, slow_content()))
    await is_writing.wait()
    with pytest.raises(NotFound):
        await location.read(KEY, 0, 1)
    may_finish.set()
    await writing
    assert len(await location.read(KEY, 0, 1)) == 1


async def test_folders_and_objects_are_listed(location: Location) -> None:
    for key in ("snapshots/a/chunk-0", "snapshots/a/manifest.json", "snapshots/b/chunk-0"):
        await location.write(key, stream(b"content"))
    assert set(await location.list_folders("snapshots")) == {"a", "b"}
    found = await location.list_objects("snapshots/a")
    assert {entry.key for entry in found} == {"snapshots/a/chunk-0", "snapshots/a/manifest.json"}
    assert {entry.size_bytes for entry in found} == {7}


async def test_deleting_the_last_object_of_a_folder_deletes_the_folder(location: Location) -> None:
    await location.write("snapshots/a/chunk-0", stream(b"content"))
    await location.write("snapshots/a/chunk-1", stream(b"content"))
    await location.delete(["snapshots/a/chunk-0"])
    assert list(await location.list_folders("snapshots")) == ["a"]
    await location.delete(["snapshots/a/chunk-1", "snapshots/a/never-was"])
    assert list(await location.list_folders("snapshots")) == []


async def test_objects_can_be_written_concurrently(location: Location) -> None:
    keys = [f"snapshots/{number}/chunk-0" for number in range(8)]
    await asyncio.gather(*(location.write(key, stream(key.encode())) for key in keys))
    for key in keys:
        assert await location.read(key, 0, 100) == key.encode()


async def test_the_streams_of_these_tests_yield_all_bytes() -> None:
    assert await gathered(stream(b"0123456789", 3)) == b"0123456789"
