"""Streams, scans and installs dumps of the embedded store, in worker threads."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Literal, Self

from decube import _native
from decube.kit.errors import Corrupt
from decube.store.dumps import DumpFilePart
from decube.store.embedded.errors import translate
from decube.store.embedded.users import EtcdPermission, EtcdUser, EtcdUsers
from decube.store.types import CancelledTooLate, Revision

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterable, Callable, Coroutine
    from pathlib import Path

    from decube.store.dumps import DumpFile, DumpPiece


PIECE_BYTES = 2 * 1024 * 1024
_ETCD_ACCESS: Final = ("auth", "user", "role")


class EmbeddedDump:
    """A `StoreDump` of the embedded engine."""

    def __init__(self, native: _native.Dump) -> None:
        self._native = native
        self.revision = Revision(native.revision)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        try:
            piece = await asyncio.to_thread(self._native.take, PIECE_BYTES)
        except _native.StoreError as error:
            raise translate(error) from None
        if not piece:
            raise StopAsyncIteration
        return piece

    async def write_file(self, path: Path, bytes_max: int) -> DumpFilePart:
        """Write the next bytes to a file; see `FileWritableDump.write_file`."""
        writing = asyncio.ensure_future(asyncio.to_thread(self._native.write_file, path, bytes_max))
        try:
            return DumpFilePart(*await asyncio.shield(writing))
        except asyncio.CancelledError:
            await self.close()
            await asyncio.gather(writing, return_exceptions=True)
            raise
        except _native.StoreError as error:
            raise translate(error) from None

    async def sha256(self) -> str:
        """Return the digest of the written files; see `FileWritableDump.sha256`."""
        try:
            return await asyncio.to_thread(self._native.sha256)
        except _native.StoreError as error:
            raise translate(error) from None

    async def close(self) -> None:
        """Release the data that the engine keeps for the dump."""
        await asyncio.to_thread(self._native.close)


async def install_dump(
    engine: _native.Engine, mode: Literal["restore", "reseed"], pieces: AsyncIterable[DumpPiece]
) -> Revision:
    """Install a dump, reading ahead by one file. Raises `_native.StoreError`."""
    installer = await asyncio.to_thread(engine.open_installer, mode)
    expected: DumpFile | None = None
    try:
        async for piece in pieces:
            if not isinstance(piece, bytes):
                await _announce_dump_file(installer, piece)
            if expected is not None:
                await _install_dump_file(installer, expected)
                expected = None
            if isinstance(piece, bytes):
                await asyncio.to_thread(installer.push, piece)
            else:
                expected = piece
        if expected is not None:
            await _install_dump_file(installer, expected)
        return await await_uninterrupted(asyncio.to_thread(lambda: Revision(installer.commit()[0])))
    finally:
        await asyncio.to_thread(installer.close)


async def _announce_dump_file(installer: _native.DumpInstaller, file: DumpFile) -> None:
    try:
        await asyncio.to_thread(installer.expect_file, file.path, file.size_bytes, file.digested)
    except OSError as error:
        raise file.unreadable(error) from error


async def _install_dump_file(installer: _native.DumpInstaller, file: DumpFile) -> None:
    try:
        read = await asyncio.to_thread(installer.push_file)
    except OSError as error:
        raise file.unreadable(error) from error
    file.finish(*read)


async def await_uninterrupted[T](call: Coroutine[None, None, T]) -> T:
    """Await a call that cannot be undone, deferring any cancellation until it ends.

    The cancellation is raised as `CancelledTooLate` if the call succeeded. So the caller neither
    assumes that nothing happened, nor closes the store during the call.
    """
    task = asyncio.ensure_future(call)
    cancelled: asyncio.CancelledError | None = None
    while not task.done():
        try:
            await asyncio.wait((task,))
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is None:
        return task.result()
    if task.exception() is not None:
        raise cancelled
    raise CancelledTooLate(task.result()) from None


async def scan_dump(
    pieces: AsyncIterable[bytes], on_key: Callable[[bytes, bytes], None], end: bytes
) -> EtcdUsers | None:
    """Call `on_key` in a worker thread for each key of a dump before `end`, in order.

    Returns etcd's users and roles, or None if the dump has none. Raises `Corrupt`,
    and `Unimplemented` for a newer format.
    """
    decoder = _native.DumpDecoder()
    users: EtcdUsers | None = None

    def feed(piece: bytes) -> bool:
        nonlocal users
        for item in _decode_dump_piece(decoder, piece):
            if item[0] == "put":
                if item[1][0] >= end:
                    return False
                on_key(item[1][0], item[1][1])
            elif item[0] in _ETCD_ACCESS:
                users = users or EtcdUsers()
                _add_users_item(users, item)
        return True

    async for piece in pieces:
        if not await asyncio.to_thread(feed, piece):
            break
    return users


def _add_users_item(users: EtcdUsers, item: _native._DumpItem) -> None:
    if item[0] == "auth":
        users.is_enabled, users.revision = item[1:]
    elif item[0] == "user":
        users.users[item[1]] = EtcdUser(*item[1:])
    elif item[0] == "role":
        users.roles[item[1]] = [EtcdPermission(*permission) for permission in item[2]]


async def strip_users_from_dump(pieces: AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
    """Strip etcd's users and roles from a dump, so that the restored store keeps its own."""
    decoder = _native.DumpDecoder()
    encoder: _native.DumpEncoder | None = None

    def convert(piece: bytes) -> bytes:
        nonlocal encoder
        for item in _decode_dump_piece(decoder, piece):
            if item[0] == "head" and (origin := decoder.origin()) is not None:
                encoder = _native.DumpEncoder(item[3], item[4], origin[0], origin[1])
            elif item[0] == "lease" and encoder is not None:
                encoder.lease(*item[1:])
            elif item[0] == "put" and encoder is not None:
                encoder.put(*item[1])
        return b"" if encoder is None else encoder.take()

    async for piece in pieces:
        if converted := await asyncio.to_thread(convert, piece):
            yield converted
    try:
        decoder.finish()
    except _native.StoreError as error:
        raise translate(error) from None
    if encoder is None:
        raise Corrupt("the dump has no head")
    yield encoder.finish()


def _decode_dump_piece(decoder: _native.DumpDecoder, piece: bytes) -> list[_native._DumpItem]:
    try:
        return decoder.feed(piece)
    except _native.StoreError as error:
        raise translate(error) from None
