"""Reads snapshots for commands that restore without a server."""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from decube.archives.encryption import DecryptionKeys
from decube.archives.location.credentials import allows_metadata
from decube.archives.location.directory import DirectoryLocation
from decube.kit.errors import Closed, Invalid, NotFound
from decube.parts.snapshots.locations import SnapshotIndex, open_location, parse_snapshot_url
from decube.parts.snapshots.reader import SnapshotReader

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator

    from decube.archives.location.protocol import Location
    from decube.kit.errors import DecubeError
    from decube.parts.snapshots.manifest import Manifest


class OpenSnapshot(NamedTuple):
    """A snapshot that is being read, with its dump."""

    manifest: Manifest
    dump: AsyncGenerator[bytes, None]


async def find_snapshots(
    place: str, wanted: Callable[[Manifest], bool] | None = None
) -> tuple[SnapshotIndex, list[Manifest]]:
    """Find the snapshot that a place names, otherwise the newest, or all `wanted` ones.

    The list has at least one snapshot, the newest first. If the newest cannot be read, that is an
    error: an older one would silently lose the writes since. With `wanted`, unreadable ones are
    skipped, because the log that is applied afterwards contains those writes.

    Raises `Invalid`, `NotFound`, `Damaged`, `Unimplemented` and what the location raises.
    """
    location, snapshot_id = parse_snapshot_url(place)
    allowed = allows_metadata(os.environ)
    index = SnapshotIndex(open_location(location, os.environ, metadata_allowed=allowed))
    await asyncio.to_thread(_check_is_there, index.location)
    if snapshot_id:
        return index, [await index.get(snapshot_id)]
    if wanted is None:
        return index, [await _newest(index, place)]
    known = await index.page(limit=sys.maxsize)
    found = [manifest for manifest in known.manifests if wanted(manifest)]
    if not found:
        count, unreadable = len(known.manifests), known.unreadable
        what = f"no snapshot early enough among {count}" if count else "no snapshot"
        rest = f"; {unreadable} cannot be read" if unreadable else ""
        oldest = _age_of(known.manifests[-1]) if count else ""
        raise NotFound(f"there is {what} in {place}{oldest}{rest}")
    return index, found


def _age_of(oldest: Manifest) -> str:
    return f": the oldest, {oldest.id}, has revision {oldest.etcd_revision}, {oldest.created_at}"


def _check_is_there(location: Location) -> None:
    """Raise `Invalid` for a directory that does not exist, instead of `NotFound` for a snapshot."""
    if isinstance(location, DirectoryLocation):
        with suppress(OSError):  # the first read reports it
            if not Path(location.url).exists():
                raise Invalid(
                    f"the directory {location.url} does not exist",
                    field="from",
                    hint="--from takes LOCATION or LOCATION/ID; if the name of a snapshot contains "
                    "a slash, use its id",
                )


async def _newest(index: SnapshotIndex, place: str) -> Manifest:
    found = await index.newest()
    if found.unreadable is not None:
        other = found.manifest.id if found.manifest else None
        raise _newest_is_unreadable(index, found.unreadable, other) from found.unreadable
    if found.manifest is None:
        raise NotFound(f"there is no snapshot in {place}")
    return found.manifest


def _newest_is_unreadable(
    index: SnapshotIndex, error: DecubeError, other: str | None
) -> DecubeError:
    """Return the error for the newest snapshot, with a hint how to restore the one before it."""
    url = index.location.url
    hint = "no other snapshot there can be read"
    if other is not None:
        hint = f"to restore the one before it, without later writes: --from {url}/{other}"
    failed = type(error)(f"cannot restore the newest snapshot in {url}: {error.message}")
    failed.details = {**error.details, "hint": hint}
    return failed


@asynccontextmanager
async def open_snapshot(
    index: SnapshotIndex,
    manifest: Manifest,
    identity_file: Path | None,
    on_progress: Callable[[int, int], None],
) -> AsyncIterator[OpenSnapshot]:
    """Read a snapshot's dump with all checks."""
    keys = None
    if identity_file is not None:
        keys = await asyncio.to_thread(DecryptionKeys.load, identity_file)
    reader = SnapshotReader(index, manifest, keys=keys)
    async with aclosing(reader.content(on_progress=on_progress)) as dump:
        yield OpenSnapshot(manifest, dump)


@contextmanager
def blocking_iterator(pieces: AsyncGenerator[bytes, None]) -> Iterator[Iterator[bytes]]:
    """Let a thread read a stream of the event loop; after the block, its next read fails."""
    loop = asyncio.get_running_loop()
    ended = False

    def read() -> Iterator[bytes]:
        while not ended:
            coming = asyncio.run_coroutine_threadsafe(_next(pieces), loop)
            if (piece := coming.result()) is None:
                return
            yield piece
        raise Closed("the restore was cancelled")

    try:
        yield read()
    finally:
        ended = True


async def _next(pieces: AsyncGenerator[bytes, None]) -> bytes | None:
    return await anext(pieces, None)
