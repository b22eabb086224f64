"""Dumps outside of a store: decoding, hashing, and transfer to and from local files.

The Rust core reads and writes the files in its own threads, so the bytes bypass Python.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, runtime_checkable

from decube import _native
from decube.kit.errors import Corrupt

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterable
    from pathlib import Path


class DumpFilePart(NamedTuple):
    """The size and digest of the part of a dump that was written to one file."""

    size_bytes: int
    sha256: str
    last: bool


@runtime_checkable
class FileWritableDump(Protocol):
    """A `StoreDump` that can be written to files, instead of being iterated."""

    async def write_file(self, path: Path, bytes_max: int) -> DumpFilePart:
        """Write the next bytes to an existing file. The last of them may not be synced yet.

        Raises `OSError` and the errors of iterating. After a cancellation nothing more is written.
        """
        ...

    async def sha256(self) -> str:
        """Return the SHA-256 of all written bytes."""
        ...


class DumpFile(Protocol):
    """A file with the next bytes of a dump, and its expected content."""

    @property
    def path(self) -> Path:
        """The path of the file."""
        ...

    @property
    def size_bytes(self) -> int:
        """The number of bytes of the file that belong to the dump."""
        ...

    @property
    def digested(self) -> bool:
        """Whether `finish` needs the file's SHA-256."""
        ...

    def finish(self, size_bytes: int, sha256: str | None) -> None:
        """Compare the bytes that were read with the expected ones. Raises if they differ."""
        ...

    def unreadable(self, error: OSError) -> Exception:
        """Return the error for a file that cannot be read."""
        ...


type DumpPiece = bytes | DumpFile


async def decode_dump_items(pieces: AsyncIterable[bytes]) -> AsyncGenerator[Any]:
    """Decode a dump into items such as `("put", (key, value, ...))`. Raises `Corrupt`."""
    decoder = _native.DumpDecoder()
    try:
        async for piece in pieces:
            for item in await asyncio.to_thread(decoder.feed, piece):
                yield item
        decoder.finish()
    except _native.StoreError as error:
        raise Corrupt(f"the dump is damaged: {error.args[1]}") from None
