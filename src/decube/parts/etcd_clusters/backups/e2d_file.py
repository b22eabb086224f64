"""e2d's own snapshot file as a backup that is only read."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.kit.errors import NotFound, Unavailable
from decube.parts.etcd_clusters.backups.e2d_format import E2D_SNAPSHOT, decode_e2d_snapshot
from decube.parts.etcd_clusters.backups.manifest import Backup

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterator

    from decube.archives.location.protocol import Location, StoredObject

E2D_ID: Final = "e2d"


class E2dFile:
    """e2d's snapshot file `name` as a read-only backup. `key` is derived from the CA's key."""

    def __init__(self, location: Location, name: str, key: bytes | None) -> None:
        self._location = location
        self._name = name
        self._key = key

    async def find(self) -> Backup | None:
        """Return the file as a backup, None if there is none."""
        try:
            return self._backup(await self._location.find(self._name))
        except NotFound:
            return None

    def _backup(self, stored: StoredObject) -> Backup:
        return Backup(
            id=E2D_ID,
            created_at=stored.modified_at,
            revision=0,
            cluster_id="",
            etcd_version="",
            size_bytes=stored.size_bytes,
            checksum="",
            location=f"{self._location.url}/{self._name}",
        )

    async def database(self, backup: Backup) -> AsyncGenerator[bytes, None]:
        """Stream the decoded database and its trailer. Raises `Unavailable` if the file changes.

        The bytes must not be used before the end of the stream.
        """
        loop = asyncio.get_running_loop()

        def pieces() -> Iterator[bytes]:
            offset = 0
            length = self._location.range_bytes
            while True:
                reading = self._location.read(self._name, offset, length)
                piece = asyncio.run_coroutine_threadsafe(reading, loop).result()
                if not piece:
                    return
                offset += len(piece)
                yield piece

        decoded = decode_e2d_snapshot(pieces(), self._key)
        await self._check_unchanged(backup)
        while (piece := await asyncio.to_thread(next, decoded, None)) is not None:
            yield piece
        await self._check_unchanged(backup)

    async def _check_unchanged(self, backup: Backup) -> None:
        """Raise `Unavailable` if the file was replaced, since range reads could mix two versions."""
        if self._backup(await self._location.find(self._name)) != backup:
            raise Unavailable(f"{E2D_SNAPSHOT} in {backup.location} has changed: try again")
