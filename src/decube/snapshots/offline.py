"""Reads snapshots for commands that restore without a server."""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from decube.archives.location.credentials import allows_metadata_credentials
from decube.archives.location.directory import DirectoryLocation
from decube.kit.errors import Closed, DecubeError, Invalid, NotFound
from decube.kit.presence import path_exists
from decube.snapshots.locations import SnapshotIndex, open_location, parse_snapshot_url
from decube.snapshots.reader import SnapshotReader

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator

    from decube.archives.location.protocol import Location
    from decube.archives.secret_keys import ArchiveKeys
    from decube.snapshots.manifest import Manifest


class OpenSnapshot(NamedTuple):
    """A snapshot that is being read, with its dump."""

    manifest: Manifest
    dump: AsyncGenerator[bytes]


async def find_snapshots(
    source: str, matches: Callable[[Manifest], bool] | None = None
) -> tuple[SnapshotIndex, list[Manifest]]:
    """Find the snapshot that `source` names, else the newest, or all that satisfy `matches`.

    The list has at least one snapshot, the newest first. If the newest cannot be read, that is an
    error: an older one would silently lose the writes since. With `matches`, unreadable ones are
    skipped, because the log that is applied afterwards contains those writes.

    Raises `Invalid`, `NotFound`, `Damaged`, `Unimplemented` and what the location raises.
    """
    location, snapshot_id = parse_snapshot_url(source)
    allowed = allows_metadata_credentials(os.environ)
    index = SnapshotIndex(open_location(location, os.environ, metadata_allowed=allowed))
    await asyncio.to_thread(_validate_directory_exists, index.location)
    if snapshot_id:
        return index, [await index.get(snapshot_id)]
    if matches is None:
        return index, [await _newest_snapshot(index, source)]
    page = await index.page(limit=sys.maxsize)
    manifests = [manifest for manifest in page.manifests if matches(manifest)]
    if not manifests:
        count, unreadable = len(page.manifests), len(page.unreadable)
        subject = f"no snapshot early enough among {count}" if count else "no snapshot"
        suffix = f"; {unreadable} cannot be read" if unreadable else ""
        oldest = _describe_oldest_snapshot(page.manifests[-1]) if count else ""
        raise NotFound(f"there is {subject} in {source}{oldest}{suffix}")
    return index, manifests


def _describe_oldest_snapshot(oldest: Manifest) -> str:
    return f": the oldest, {oldest.id}, has revision {oldest.etcd_revision}, {oldest.created_at}"


def _validate_directory_exists(location: Location) -> None:
    """Raise `Invalid` for a directory that does not exist, instead of `NotFound` for a snapshot."""
    if isinstance(location, DirectoryLocation):
        with suppress(OSError):  # the first read reports it
            if not path_exists(Path(location.url)):
                raise Invalid(
                    f"the directory {location.url} does not exist",
                    field="from",
                    hint="--from takes LOCATION or LOCATION/ID, and a location has the folders "
                    "`snapshots/snap-...`. For a name, check that a snapshot there has it; if it "
                    "contains a slash, use its id",
                )


async def _newest_snapshot(index: SnapshotIndex, source: str) -> Manifest:
    newest = await index.newest()
    if newest.unreadable is not None:
        previous_id = newest.manifest.id if newest.manifest else None
        raise _unreadable_newest_error(index, newest.unreadable, previous_id) from newest.unreadable
    if newest.manifest is None:
        raise NotFound(
            f"there is no snapshot in {source}",
            hint="a location has the folders `snapshots/snap-...`: name it, or one snapshot in it",
        )
    return newest.manifest


def _unreadable_newest_error(
    index: SnapshotIndex, error: DecubeError, previous_id: str | None
) -> DecubeError:
    """Return the error for the newest snapshot, with a hint how to restore the one before it."""
    url = index.location.url
    hint = "no other snapshot there can be read"
    if previous_id is not None:
        hint = f"to restore the one before it, without later writes: --from {url}/{previous_id}"
    translated = type(error)(f"cannot restore the newest snapshot in {url}: {error.message}")
    translated.details = {**error.details, "hint": hint}
    return translated


@asynccontextmanager
async def open_snapshot(
    index: SnapshotIndex,
    manifest: Manifest,
    keys: ArchiveKeys,
    on_progress: Callable[[int, int], None],
) -> AsyncIterator[OpenSnapshot]:
    """Read a snapshot's dump with all checks."""
    loaded = await asyncio.to_thread(keys.load, manifest.encryption_secret_id)
    reader = SnapshotReader(index, manifest, keys=loaded)
    async with aclosing(reader.content(on_progress=on_progress)) as dump:
        yield OpenSnapshot(manifest, dump)


async def consume_in_thread[T](
    consume: Callable[[Iterator[bytes]], T], pieces: AsyncGenerator[bytes]
) -> T:
    """Run a blocking function on an async stream.

    A cancelled call fails the function's read and waits for it to return, so that the caller can
    close the stream and remove what the function has written.
    """
    loop = asyncio.get_running_loop()
    reading: asyncio.Task[object] | None = None
    is_cancelled = False

    async def read() -> bytes | None:
        nonlocal reading
        if is_cancelled:
            raise Closed("the restore was cancelled")
        reading = asyncio.current_task()
        return await anext(pieces, None)

    def read_all() -> Iterator[bytes]:
        while (piece := asyncio.run_coroutine_threadsafe(read(), loop).result()) is not None:
            yield piece

    consuming = loop.run_in_executor(None, consume, read_all())
    try:
        return await asyncio.shield(consuming)
    except asyncio.CancelledError:
        is_cancelled = True
        if reading is not None:
            reading.cancel()
        await asyncio.gather(consuming, return_exceptions=True)
        raise
