"""Reads the dump of a snapshot for a store.

`Store.restore` uses the dump only after the stream has ended without an error.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from decube.archives.location.directory import translate_os_error
from decube.archives.reader import ChunkReader, missing_chunk_error
from decube.archives.writer import read_ahead
from decube.kit.errors import Damaged, NotFound

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable
    from pathlib import Path

    from decube.archives.location.protocol import LocalFiles
    from decube.archives.manifest import ChunkEntry
    from decube.snapshots.dependencies import Rewrite
    from decube.store.dumps import DumpPiece


@dataclass(frozen=True, slots=True)
class ChunkFile:
    """An uncompressed, unencrypted chunk in a local file, which the engine reads directly."""

    description: str
    entry: ChunkEntry
    path: Path
    digested: bool
    on_read: Callable[[], None]

    @property
    def size_bytes(self) -> int:
        """The size of the chunk according to the snapshot's manifest."""
        return self.entry.stored_bytes

    def finish(self, size_bytes: int, sha256: str | None) -> None:
        """Compare a file that was read with the manifest. Raises `Damaged`."""
        if missing := self.entry.stored_bytes - size_bytes:
            raise Damaged(f"{self.description} is damaged: it is {missing} bytes short")
        if sha256 is not None and sha256 != self.entry.sha256:
            raise Damaged(f"{self.description} is damaged: its SHA-256 differs from the manifest's")
        if size_bytes != self.entry.plain_bytes:
            raise Damaged(f"{self.description} is damaged: its length differs from the manifest's")
        self.on_read()

    def unreadable(self, error: OSError) -> Exception:
        """Translate an `OSError`. A missing file means that the snapshot is damaged."""
        translated = translate_os_error("read", self.path, error)
        return (
            missing_chunk_error(self.description)
            if isinstance(translated, NotFound)
            else translated
        )


class SnapshotReader(ChunkReader):
    """Reads one snapshot of a location."""

    @asynccontextmanager
    async def pieces(
        self,
        *,
        check_hashes: bool,
        on_progress: Callable[[int, int], None],
        rewrite: Rewrite | None = None,
    ) -> AsyncIterator[AsyncIterator[DumpPiece]]:
        """Yield the dump for `Store.restore`: as file references if the chunks are plain files."""
        local = self._location.files
        if self.is_plain and local is not None and rewrite is None and await self._is_in(local):
            async with aclosing(self._files(local, on_progress, digested=check_hashes)) as files:
                yield files
            return
        dump = self.content(check_hashes=check_hashes, on_progress=on_progress)
        rewritten = dump if rewrite is None else rewrite(dump)
        async with aclosing(dump), aclosing(rewritten), read_ahead(rewritten) as ahead:
            yield ahead

    async def _is_in(self, local: LocalFiles) -> bool:
        """Return whether the snapshot is among these files, and not in an earlier location."""
        return await asyncio.to_thread(os.path.exists, local.path(self._folder))

    async def _files(
        self, local: LocalFiles, on_progress: Callable[[int, int], None], *, digested: bool
    ) -> AsyncGenerator[ChunkFile]:
        size_bytes = 0
        for chunk_count, entry in enumerate(self._manifest.chunks, start=1):
            path = local.path(f"{self._folder}/{entry.name}")
            size_bytes += entry.plain_bytes
            on_read = partial(on_progress, size_bytes, chunk_count)
            yield ChunkFile(self.chunk_title(entry), entry, path, digested, on_read)
