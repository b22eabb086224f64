"""The files of a plan on the servers' disks, each chunk as `releases/SHA256/INDEX`.

A chunk stays on the server that has received it, and the others read it from there. One copy is
enough: all machines download the release before the first one restarts, and verify it themselves.
"""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress
from typing import TYPE_CHECKING

from decube.kit.errors import Exhausted, Invalid, NotFound, Unavailable, system_reason
from decube.kit.files import replace_file
from decube.model.reserved_keys import RELEASES_FOLDER

if TYPE_CHECKING:
    from collections.abc import Collection
    from pathlib import Path

    from decube.archives.location.distributed import Peers
    from decube.machine_updates.types import ReleaseFile

_RESERVE_BYTES = 512 << 20
"""The space that an upload leaves to the store."""


class ReleaseChunks:
    """Stores and finds the chunks of releases."""

    def __init__(self, data_directory: Path, peers: Peers) -> None:
        self._directory = data_directory / RELEASES_FOLDER
        self._peers = peers

    async def write(self, file: ReleaseFile, index: int, content: bytes) -> None:
        """Store a chunk. Raises `Invalid`, `Exhausted` and `Unavailable`."""
        if len(content) != (expected := file.chunk_bytes(index)):
            raise Invalid(f"chunk {index} must have {expected} bytes, but has {len(content)}")
        try:
            await asyncio.to_thread(self._write, self._directory / file.sha256, index, content)
        except OSError as error:
            reason = system_reason(error)
            raise Unavailable(f"the server cannot write to {self._directory}: {reason}") from error

    def _write(self, folder: Path, index: int, content: bytes) -> None:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if shutil.disk_usage(folder).free < _RESERVE_BYTES:
            raise Exhausted(f"the server has no room for the release in {self._directory}")
        replace_file(folder / str(index), content)

    async def read(self, file: ReleaseFile, index: int) -> bytes:
        """Return a chunk from any server. Raises `NotFound`."""
        with suppress(OSError):
            return await asyncio.to_thread((self._directory / file.sha256 / str(index)).read_bytes)
        for peer in self._peers():
            with suppress(NotFound, Unavailable):
                key = f"{RELEASES_FOLDER}/{file.sha256}/{index}"
                return await peer.read(key, 0, file.chunk_bytes(index))
        raise NotFound("no running server has the release: give the command its file again")

    def list_digests(self) -> set[str]:
        """Return the files of which this server has chunks."""
        return {folder.name for folder in self._directory.glob("*")}

    async def remove(self, digests: Collection[str]) -> None:
        """Delete this server's chunks of some files, and their directory with the last one."""
        for digest in digests:
            await asyncio.to_thread(shutil.rmtree, self._directory / digest, ignore_errors=True)
        with suppress(OSError):
            self._directory.rmdir()
