"""Copies the store's snapshots to a node, encrypted for the cluster secret.

A server's deletions do not reach the copy, since they look like a loss. The copy applies the
retention itself, to what the server no longer has: only newer snapshots displace older ones.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING, cast

from msgspec.structs import replace

from decube.archives.manifest import MANIFEST_NAME
from decube.archives.secret_keys import recipients_of
from decube.keyring.row import secret_id
from decube.kit.errors import Corrupt, DecubeError, NotFound, Unavailable
from decube.snapshots.locations import FOLDER, SnapshotIndex
from decube.snapshots.manifest import SNAPSHOT_FORMAT
from decube.snapshots.retention import expired_ids

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.archives.location.protocol import Location
    from decube.backups.copies.holder import Files, RemoteCopy
    from decube.config.sections.snapshot import SnapshotSettings
    from decube.keyring.snapshots import SnapshotKeys
    from decube.snapshots.manifest import Manifest


class EncryptingSnapshotCopier:
    """The `SnapshotCopier` of a server."""

    def __init__(self, keys: SnapshotKeys, settings: SnapshotSettings) -> None:
        self._keys, self._settings = keys, settings

    async def ids(self, files: Files) -> set[str]:
        """Return the ids of the complete snapshots in a directory."""
        paths = (file.key.split("/") for file in await files.list_objects(FOLDER))
        return {p[1] for p in paths if p[2:] == [MANIFEST_NAME] and SNAPSHOT_FORMAT.is_id(p[1])}

    async def copy(self, source: Files, target: RemoteCopy) -> None:
        """Add the snapshots that the target lacks, the newest first, and expire old ones."""
        originals, failures = await self.ids(source), list[DecubeError]()
        for snapshot_id in sorted(originals - await self._whole_ids(target), reverse=True):
            try:
                await self._copy(await _index(source).get(snapshot_id), source, target)
            except NotFound as error:
                if snapshot_id in await self.ids(source):  # Otherwise it has just expired.
                    failures.append(error)
            except DecubeError as error:
                failures.append(error)
        await self._expire(target, originals)
        if failures:
            raise failures[0]

    async def _whole_ids(self, target: RemoteCopy) -> set[str]:
        sizes = {file.key: file.size_bytes for file in await target.list_objects(FOLDER)}
        return {
            manifest.id
            for manifest in await _index(target).all()
            if all(
                sizes.get(f"{FOLDER}/{manifest.id}/{chunk.name}") == chunk.stored_bytes
                for chunk in manifest.chunks
            )
        }

    async def _copy(self, manifest: Manifest, source: Files, target: RemoteCopy) -> None:
        folder = f"{FOLDER}/{manifest.id}"
        await target.require_room(f"the copy of {manifest.id}", manifest.stored_bytes)
        if manifest.encryption == "none":
            manifest = await self._copy_encrypted(manifest, source, target)
        else:
            for chunk in manifest.chunks:
                key = f"{folder}/{chunk.name}"
                await target.fetch(source, key, chunk.stored_bytes, chunk.sha256)
        content = SNAPSHOT_FORMAT.encode(manifest)
        await target.write(f"{folder}/{MANIFEST_NAME}", content, _sha256(content))

    async def _copy_encrypted(
        self, manifest: Manifest, source: Files, target: RemoteCopy
    ) -> Manifest:
        """Write the encrypted chunks of a plain snapshot, and return their manifest."""
        if not (secrets := self._keys.encrypting_secrets(manifest.keyring)):
            raise Unavailable("this server has no cluster secret to encrypt the copy with")
        recipients, chunks = recipients_of(secrets), []
        for chunk in manifest.chunks:
            key = f"{FOLDER}/{manifest.id}/{chunk.name}"
            plain = await source.read(key, 0, chunk.stored_bytes)
            if await asyncio.to_thread(_sha256, plain) != chunk.sha256:
                raise Corrupt(f"the original of {key} is damaged: its SHA-256 is wrong")
            content = b"".join(await asyncio.to_thread(recipients.encrypt, [plain]))
            sha256 = await asyncio.to_thread(_sha256, content)
            await target.write(key, content, sha256)
            chunks.append(replace(chunk, stored_bytes=len(content), sha256=sha256))
        return replace(
            manifest,
            encryption="age",
            encryption_secret_id=secret_id(secrets[0]),
            chunks=tuple(chunks),
            stored_bytes=sum(chunk.stored_bytes for chunk in chunks),
        )

    async def _expire(self, target: RemoteCopy, originals: Collection[str]) -> None:
        index = _index(target)
        alike: defaultdict[object, list[Manifest]] = defaultdict(list)
        for manifest in await index.all():
            alike[manifest.cluster_id, manifest.kind].append(manifest)
        count, periods = self._settings.retention_count, self._settings.periods
        expired = {id_ for group in alike.values() for id_ in expired_ids(group, count, periods)}
        unfinished = set(await index.ids()) - await self.ids(target)
        for snapshot_id in sorted((expired | unfinished) - set(originals)):
            with suppress(NotFound):
                await index.discard(snapshot_id)


def _index(files: Files) -> SnapshotIndex:
    """Return an index that only reads and deletes, which the files of other machines can do."""
    return SnapshotIndex(cast("Location", files))


def _sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
