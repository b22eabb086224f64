"""Lists, commits and deletes the snapshots or backups ("items") in a location.

The location itself is the index, so it survives the loss of the store, and servers can share it. An
item is immutable. It exists while its manifest does, which is written last and deleted first.
"""

from __future__ import annotations

import asyncio
import sys
from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import structlog

from decube.archives.location.protocol import IN_ARCHIVE_TIER, PEER_UNREACHABLE
from decube.archives.manifest import MANIFEST_BYTES_MAX, MANIFEST_NAME, Manifest
from decube.kit.errors import (
    Conflict,
    Damaged,
    DecubeError,
    Denied,
    NotFound,
    Unavailable,
    Unimplemented,
)
from decube.kit.tasks import wait_at_most

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence

    from decube.archives.location.protocol import Location, StoredObject
    from decube.archives.manifest import ManifestFormat
    from decube.kit.clock import Clock

MANIFESTS_IN_FLIGHT: Final = 8
COMMIT_S_MAX: Final = 10.0
DISCARD_S_MAX: Final = 10.0

_log = structlog.get_logger("decube.archives")


class IndexPage[ManifestT: Manifest](NamedTuple):
    """Manifests, newest first. `next_id` is the first id of the next page, "" on the last page.

    `unreadable` has the errors, by id, of manifests that are damaged, archived, of a newer format
    or of another user.
    """

    manifests: tuple[ManifestT, ...]
    next_id: str
    unreadable: Mapping[str, DecubeError]


class NewestManifest[ManifestT: Manifest](NamedTuple):
    """The newest readable manifest, and the error of a newer one that is unreadable."""

    manifest: ManifestT | None
    unreadable: DecubeError | None


class ManifestIndex[ManifestT: Manifest]:
    """Lists, reads and deletes the snapshots or backups ("items") below the prefix `root`."""

    def __init__(
        self, location: Location, manifest_format: ManifestFormat[ManifestT], root: str
    ) -> None:
        self.location = location
        self.format = manifest_format
        self.root = root
        self.absence_hint = ""
        """Says where else an item can be that the location does not have."""

    def absent_error(self, message: str, **details: object) -> NotFound:
        """Return the error for an item that the location does not have."""
        hint = {"hint": self.absence_hint} if self.absence_hint else {}
        return NotFound(message, **details, **hint)

    def folder(self, item_id: str) -> str:
        """Return the object key prefix of a snapshot or backup."""
        return f"{self.root}/{item_id}"

    def manifest_key(self, item_id: str) -> str:
        """Return the object key of the manifest of a snapshot or backup."""
        return f"{self.folder(item_id)}/{MANIFEST_NAME}"

    async def ids(self) -> list[str]:
        """List the ids of all snapshots or backups, also unfinished ones, newest first."""
        listed = await self.location.list_folders(self.root)
        return sorted(filter(self.format.is_id, listed), reverse=True)

    async def get(self, item_id: str) -> ManifestT:
        """Read a manifest. Raises `NotFound`, `Invalid`, `Damaged` and `Unimplemented`."""
        key = self.manifest_key(self.format.check_id(item_id))
        try:
            content = await self.location.read(key, 0, MANIFEST_BYTES_MAX)
        except NotFound as error:
            raise self.absent_error(
                f"there is no {self.format.noun} {item_id}", id=item_id
            ) from error
        return self.format.decode(item_id, content)

    async def has_manifest(self, item_id: str) -> bool:
        """Return whether a snapshot or backup has a manifest, readable or not."""
        try:
            await self.location.read(self.manifest_key(self.format.check_id(item_id)), 0, 1)
        except NotFound:
            return False
        except Unavailable as error:
            if not _is_in_archive_tier(error):
                raise
        return True

    async def page(self, limit: int, first_id: str = "") -> IndexPage[ManifestT]:
        """Read a page of manifests that begins at `first_id`."""
        remaining = [result for result in await self.ids() if not first_id or result <= first_id]
        manifests: list[ManifestT] = []
        unreadable: dict[str, DecubeError] = {}
        while remaining and len(manifests) < limit:
            batch = remaining[: min(MANIFESTS_IN_FLIGHT, limit - len(manifests))]
            remaining = remaining[len(batch) :]
            results = await asyncio.gather(*map(self._read_manifest, batch))
            for item_id, result in zip(batch, results, strict=True):
                if isinstance(result, DecubeError):
                    unreadable[item_id] = result
                elif result is not None:
                    manifests.append(result)
        return IndexPage(tuple(manifests), remaining[0] if remaining else "", unreadable)

    async def all(self) -> Sequence[ManifestT]:
        """Read all manifests, newest first."""
        return (await self.page(limit=sys.maxsize)).manifests

    async def newest(self) -> NewestManifest[ManifestT]:
        """Find the newest manifest. An older one would silently lose the writes since."""
        unreadable: DecubeError | None = None
        for item_id in await self.ids():
            try:
                return NewestManifest(await self.get(item_id), unreadable)
            except NotFound:
                continue  # unfinished
            except (Damaged, Unimplemented) as error:
                unreadable = unreadable or error
        return NewestManifest(None, unreadable)

    async def commit(self, manifest: ManifestT) -> None:
        """Write a manifest, which marks its snapshot or backup as complete.

        Raises `Unavailable` if a chunk is missing. A cancelled call waits until the write has
        ended: the caller then removes the chunks, and a manifest must not outlive them.
        """
        await self.check_chunks(manifest)
        content = self.format.encode(manifest)

        async def pieces() -> AsyncIterator[bytes]:
            yield content

        key = self.manifest_key(manifest.id)
        writing = asyncio.ensure_future(self.location.write(key, pieces()))
        try:
            await asyncio.shield(writing)
        except asyncio.CancelledError:
            await wait_at_most(asyncio.gather(writing, return_exceptions=True), COMMIT_S_MAX)
            raise

    async def delete(self, item_id: str) -> bool:
        """Delete an item; return whether it existed. Chunks without a manifest do not count."""
        if not await self.has_manifest(item_id):
            return False
        await self.discard(item_id)
        return True

    async def discard(self, item_id: str) -> None:
        """Delete all objects of a snapshot or backup, the manifest first."""
        objects = await self.location.list_objects(self.folder(item_id))
        manifest_key = self.manifest_key(item_id)
        # A first write that failed leaves an empty directory, which goes with any of its keys.
        if not objects or any(stored.key == manifest_key for stored in objects):
            await self.location.delete([manifest_key])
        chunks = [stored.key for stored in objects if stored.key != manifest_key]
        if chunks:
            await self.location.delete(chunks)

    async def discard_failed(self, item_id: str) -> None:
        """Delete the chunks of a failed item. If that fails, `UnfinishedChunks` does it later."""
        with suppress(TimeoutError):
            async with asyncio.timeout(DISCARD_S_MAX):
                try:
                    await self.discard(item_id)
                except DecubeError as error:
                    _log.warning(
                        f"chunks of a failed {self.format.noun} stay for some hours",
                        id=item_id,
                        error=error.message,
                    )

    async def check_chunks(self, manifest: ManifestT) -> None:
        """Raise `Unavailable` if a chunk of a manifest is not in the location."""
        folder = self.folder(manifest.id)
        listed = {stored.key for stored in await self.location.list_objects(folder)}
        # Some stores list a new object late, but all of them read it.
        unlisted = [chunk for chunk in manifest.chunks if f"{folder}/{chunk.name}" not in listed]
        missing = []
        for chunk in unlisted:
            try:
                await self.location.read(f"{folder}/{chunk.name}", 0, 1)
            except NotFound:
                missing.append(chunk.name)
        if missing:
            raise Unavailable(
                f"{self.format.noun} {manifest.id} is incomplete: another program removed "
                f"{', '.join(missing)} from {self.location.url}: try again"
            )

    async def _read_manifest(self, item_id: str) -> ManifestT | DecubeError | None:
        """Return a manifest, None if it is absent, or the error if it is unreadable."""
        try:
            return await self.get(item_id)
        except NotFound:
            return None
        except (Damaged, Unimplemented, Unavailable, Denied) as error:
            if error.details.get("reason") == PEER_UNREACHABLE:
                return None  # It is unfinished, or on a server that listings leave out.
            # Files have their own owners, but a bucket's credentials are wrong for all objects.
            if isinstance(error, Denied) and self.location.files is None:
                raise
            if isinstance(error, Unavailable) and not _is_in_archive_tier(error):
                raise
            _log.warning(f"a {self.format.noun} cannot be listed", id=item_id, error=error.message)
            return error


def _is_in_archive_tier(error: Unavailable) -> bool:
    """Return whether an object exists, but a rule of the bucket has moved it to an archive tier."""
    return error.details.get("reason") == IN_ARCHIVE_TIER


class _UnfinishedItem(NamedTuple):
    """The objects of a snapshot or backup without a manifest, and when they last changed."""

    objects: frozenset[StoredObject]
    since_s: float


class UnfinishedChunks:
    """Garbage-collects the chunks of snapshots and backups that never got a manifest.

    In a shared location, an item being written looks like one that failed, and timestamps there can
    be wrong. So chunks are removed only after this server has seen them unchanged for
    `abandoned_after_s`. In an `exclusive` location, the first call removes them at once: they
    predate a restart. Later ones can be an item that a user is copying there.
    """

    def __init__(
        self,
        index: ManifestIndex[Any],
        clock: Clock,
        abandoned_after_s: float,
        *,
        exclusive: bool = False,
    ) -> None:
        self._index = index
        self._clock = clock
        self._abandoned_after_s = abandoned_after_s
        self._is_first_exclusive_pass = exclusive
        self._seen: dict[str, _UnfinishedItem] = {}

    async def remove_abandoned(self, own_ids: Callable[[], Collection[str]]) -> Sequence[str]:
        """Delete the chunks of abandoned snapshots or backups, and return their ids.

        `own_ids` returns the items that this server is writing.
        """
        unfinished = self._group_objects_without_manifest(
            await self._index.location.list_objects(self._index.root)
        )
        now_s = self._clock.monotonic_s()
        self._seen = {
            item_id: seen
            if (seen := self._seen.get(item_id)) and seen.objects == objects
            else _UnfinishedItem(objects, now_s)
            for item_id, objects in unfinished.items()
        }
        removed = []
        after_s = 0 if self._is_first_exclusive_pass else self._abandoned_after_s
        for item_id, seen in self._seen.items():
            if now_s - seen.since_s < after_s or item_id in own_ids():
                continue
            # The listing is old by now: the writer may have continued.
            current = await self._index.location.list_objects(self._index.folder(item_id))
            if frozenset(current) == seen.objects and item_id not in own_ids():
                with suppress(Conflict):  # They are in an earlier location, and must stay.
                    await self._index.location.delete([stored.key for stored in current])
                    removed.append(item_id)
        self._is_first_exclusive_pass = False
        return removed

    def _group_objects_without_manifest(
        self, stored: Sequence[StoredObject]
    ) -> dict[str, frozenset[StoredObject]]:
        """Group the objects of items that have no manifest by the item's id."""
        objects: dict[str, set[StoredObject]] = defaultdict(set)
        for obj in stored:
            item_id = obj.key.removeprefix(f"{self._index.root}/").partition("/")[0]
            if self._index.format.is_id(item_id):
                objects[item_id].add(obj)
        return {
            item_id: frozenset(group)
            for item_id, group in sorted(objects.items())
            if all(obj.key != self._index.manifest_key(item_id) for obj in group)
        }
