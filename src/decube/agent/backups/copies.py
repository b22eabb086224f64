"""Holds copies of the servers' backups and snapshots; see `backups/copies/protocol.py`.

The files are encrypted, and no key comes with them.
"""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from decube.archives.location.directory import PARTIAL, DirectoryLocation, translate_os_error
from decube.backups.copies import protocol
from decube.backups.copies.protocol import Frames, Holdings, Reply
from decube.kit.disk_reserve import claim_space, spare_bytes
from decube.kit.errors import Corrupt, DecubeError, Invalid
from decube.kit.files import sync_directory

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable
    from pathlib import Path

    from decube.kit.disk_reserve import SpaceClaim

_REMEDY: Final = "free space there, add a machine, or set a location"
_DECODER: Final = msgspec.msgpack.Decoder(protocol.Request)


class CopyStore:
    """The directory of a node's copies."""

    def __init__(self, data: Path) -> None:
        self._root = data.absolute() / protocol.FOLDER
        self._files = DirectoryLocation(self._root)
        self._is_clean = False
        self._cleaning = asyncio.Lock()

    async def serve(
        self, reader: asyncio.StreamReader, write: Callable[[bytes], Awaitable[None]]
    ) -> None:
        """Serve the requests of a link. Raises `OSError` when it ends."""
        async with self._cleaning:
            if not self._is_clean:
                await asyncio.to_thread(self._remove_partial_files)
                self._is_clean = True
        frames = Frames(partial(reader.read, protocol.PIECE_BYTES), write)
        while True:
            content = await frames.receive()
            try:
                reply = Reply(await self._execute(_decode(content), frames))
            except DecubeError as error:
                reply = Reply.of_error(error)
            await frames.send(msgspec.msgpack.encode(reply))

    async def _execute(self, request: protocol.Request, frames: Frames) -> bytes:
        files, result = self._files, object()
        match request:
            case protocol.Read(key, offset, length):
                return await files.read(key, offset, length)
            case protocol.Survey():
                names = [name for name in await files.list_folders("") if name[0].isalnum()]
                names = [name for name in sorted(names) if name != "lost+found"]
                result = Holdings(str(self._root), names, spare_bytes(self._root))
            case protocol.Find(key):
                result = await files.find(key)
            case protocol.Digest(key):
                result = await asyncio.to_thread(_digest_of, self._root / key)
            case protocol.ListFolders(prefix):
                result = await files.list_folders(prefix)
            case protocol.ListObjects(prefix):
                result = await files.list_objects(prefix)
            case _:
                await self._change(request, frames)
                result = None
        return msgspec.msgpack.encode(result)

    async def _change(self, request: protocol.Request, frames: Frames) -> None:
        match request:
            case protocol.Delete(keys):
                await self._files.delete(keys)
            case protocol.RequireRoom(what, size_bytes):
                async with claim_space(self._root, what, size_bytes, remedy=_REMEDY):
                    pass
            case protocol.Write():
                await self._write(request, frames)
            case protocol.SetAside(prefix, copy):
                source = self._root / prefix
                try:
                    await asyncio.to_thread(
                        _move, source, self._root / copy / prefix.split("/", 1)[1]
                    )
                except OSError as error:
                    raise translate_os_error("move", source, error) from error

    async def _write(self, request: protocol.Write, frames: Frames) -> None:
        async with claim_space(self._root, "a copy", request.size_bytes, remedy=_REMEDY) as claim:
            await frames.send(msgspec.msgpack.encode(Reply()))
            pieces = _receive_pieces(frames)
            try:
                await self._files.write(request.key, _checked(pieces, request, claim))
            finally:
                if not (task := asyncio.current_task()) or not task.cancelling():
                    async for _ in pieces:  # The server reads the error after its last piece.
                        pass

    def _remove_partial_files(self) -> None:
        with suppress(OSError):
            for file in self._root.rglob(f"*{PARTIAL}*"):
                file.unlink()


def _decode(content: bytes) -> protocol.Request:
    try:
        request: protocol.Request = _DECODER.decode(content)
    except ValueError as error:
        raise Invalid(f"this is not a request for copies: {error}") from error
    return request


async def _receive_pieces(frames: Frames) -> AsyncIterator[bytes]:
    while piece := await frames.receive():
        yield piece


async def _checked(
    pieces: AsyncIterator[bytes], request: protocol.Write, claim: SpaceClaim
) -> AsyncIterator[bytes]:
    """Yield the pieces, and raise at the end of a wrong content, so that no file is kept."""
    digest = hashlib.sha256()
    async for piece in pieces:
        claim.add_written(len(piece))
        digest.update(piece)
        yield piece
    if digest.hexdigest() != request.sha256:
        raise Corrupt(f"the original of {request.key} is damaged: its SHA-256 is wrong")


def _digest_of(path: Path) -> str:
    """Return the SHA-256 of a file; "" for one that cannot be read, so that it is replaced."""
    with suppress(OSError), path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
    return ""


def _move(source: Path, target: Path) -> None:
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    source.rename(target)
    for folder in (target.parent, *target.parents[1:3], source.parent):
        sync_directory(folder)
