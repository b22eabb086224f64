"""Reads the dump of a snapshot for a store.

`Store.restore` uses the dump only after the stream has ended without an error.
"""

from __future__ import annotations

from contextlib import aclosing, asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING

from decube.archives.read_ahead import read_ahead
from decube.archives.reader import ChunkReader
from decube.parts.snapshots.chunk_files import ChunkFile

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable

    from decube.archives.location.protocol import LocalFiles
    from decube.parts.snapshots.dependencies import Rewrite
    from decube.store.dump_files import DumpPiece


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
        """Read the dump for a store: as files if its chunks are unchanged parts in local files."""
        local = self._location.files
        if self.is_plain and local is not None and rewrite is None:
            async with aclosing(self._files(local, on_progress, digested=check_hashes)) as files:
                yield files
            return
        dump = self.content(check_hashes=check_hashes, on_progress=on_progress)
        wanted = dump if rewrite is None else rewrite(dump)
        async with aclosing(dump), aclosing(wanted), read_ahead(wanted) as ahead:
            yield ahead

    async def _files(
        self, local: LocalFiles, on_progress: Callable[[int, int], None], *, digested: bool
    ) -> AsyncGenerator[ChunkFile, None]:
        size_bytes = 0
        for number, entry in enumerate(self._manifest.chunks, start=1):
            path = local.path(f"{self._folder}/{entry.name}")
            size_bytes += entry.plain_bytes
            on_read = partial(on_progress, size_bytes, number)
            yield ChunkFile(self.called(entry), entry, path, digested, on_read)
