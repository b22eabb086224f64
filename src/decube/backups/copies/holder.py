"""Reads and writes the copies on a node, through its agent. All methods raise `DecubeError`."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.archives.location.protocol import StoredObject
from decube.backups.copies import protocol
from decube.backups.copies.protocol import PIECE_BYTES, Frames, Holdings, Reply
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

    from decube.archives.location.distributed import PeerDirectory
    from decube.archives.location.protocol import Location
    from decube.backups.agent_link import AgentLink
    from decube.kit.clock import Clock

    Files = Location | PeerDirectory

_OPEN_S_MAX: Final = 10.0
_IDLE_S_MAX: Final = 2.0
"""A link is reused only within one run of requests, so that it is rarely a restarted agent's."""
_RETRY_AFTER_S: Final = 5.0
_KEYS_MAX: Final = 500


class _IdleLink(NamedTuple):
    link: AgentLink
    frames: Frames
    since_s: float


class Holder:
    """A node that holds copies, or could."""

    def __init__(
        self, node: str, dial: Callable[[str], Awaitable[AgentLink | None]], clock: Clock
    ) -> None:
        self.node = node
        self._dial, self._clock = dial, clock
        self._idle: list[_IdleLink] = []
        self._retry_at_s = 0.0

    @property
    def is_reachable(self) -> bool:
        """False for a few seconds after its link has failed."""
        return self._clock.monotonic_s() >= self._retry_at_s

    async def survey(self) -> Holdings:
        """Return what the node has."""
        return await self.ask(protocol.Survey(), Holdings)

    async def ask[T](self, request: protocol.Request, result: type[T]) -> T:
        """Send a request, and decode its result."""
        try:
            return msgspec.msgpack.decode(await self.send(request), type=result)
        except ValueError as error:
            raise Unavailable(f"node {self.node} has sent an invalid result: {error}") from error

    async def send(
        self, request: protocol.Request, content: AsyncIterator[bytes] | None = None
    ) -> bytes:
        """Send a request, with the `content` of a write, and return the body of the reply."""
        async with self._link() as frames:
            await frames.send(msgspec.msgpack.encode(request))
            reply = msgspec.msgpack.decode(await frames.receive(), type=Reply)
            if content is not None and not reply.error:
                async for piece in content:
                    if piece:
                        await frames.send(piece)
                await frames.send(b"")
                reply = msgspec.msgpack.decode(await frames.receive(), type=Reply)
        return reply.result(self.node)

    def close(self) -> None:
        """Close the idle links."""
        while self._idle:
            self._idle.pop().link.close()

    @asynccontextmanager
    async def _link(self) -> AsyncIterator[Frames]:
        if self._idle and self._clock.monotonic_s() - self._idle[-1].since_s > _IDLE_S_MAX:
            self.close()
        link, frames, _ = self._idle.pop() if self._idle else await self._open()
        try:
            yield frames
        except (OSError, ValueError) as error:
            link.close()
            raise self._failure(
                f"the connection to the agent of node {self.node} was lost"
            ) from error
        except BaseException:
            link.close()
            raise
        self._idle.append(_IdleLink(link, frames, self._clock.monotonic_s()))

    async def _open(self) -> _IdleLink:
        if not self.is_reachable:
            raise Unavailable(f"the agent of node {self.node} does not respond")
        if (link := await self._dial(self.node)) is None:
            raise self._failure(f"the agent of node {self.node} is not connected")
        status = 0
        try:
            with suppress(Exception):  # a timeout, a closed link, or whatever an older agent says
                async with asyncio.timeout(_OPEN_S_MAX):
                    status = (await link.read_response_headers())[0]
        finally:
            if status != protocol.ACCEPTED:
                link.close()
        if status != protocol.ACCEPTED:
            raise self._failure(f"the agent of node {self.node} holds no copies: is it upgraded?")
        return _IdleLink(link, Frames(link.read, link.write), 0.0)

    def _failure(self, message: str) -> Unavailable:
        self.close()
        self._retry_at_s = self._clock.monotonic_s() + _RETRY_AFTER_S
        return Unavailable(message)


class RemoteCopy:
    """The copy of the server `origin` on a node, as a `PeerDirectory` that can be written."""

    def __init__(self, holder: Holder, origin: str) -> None:
        self.holder, self.origin = holder, origin
        self.name = f"{holder.node}:{origin}"

    @property
    def is_reachable(self) -> bool:
        """False for a few seconds after a request has failed."""
        return self.holder.is_reachable

    async def read(self, key: str, offset: int, length: int) -> bytes:
        """Read a part of a file."""
        content = bytearray()
        while (size := min(length - len(content), 4 * PIECE_BYTES)) > 0:
            request = protocol.Read(self._key(key), offset + len(content), size)
            content += (part := await self.holder.send(request))
            if len(part) < size:
                break
        return bytes(content)

    async def find(self, key: str) -> StoredObject:
        """Return the size and time of a file."""
        found = await self.holder.ask(protocol.Find(self._key(key)), StoredObject)
        return found._replace(key=key)

    async def digest(self, key: str) -> str:
        """Return the SHA-256 of a file, as its node reads it now."""
        return await self.holder.ask(protocol.Digest(self._key(key)), str)

    async def list_folders(self, prefix: str) -> Sequence[str]:
        """Return the names of the folders in a folder."""
        return await self.holder.ask(protocol.ListFolders(self._key(prefix)), list[str])

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        """List all files below a folder."""
        files = await self.holder.ask(protocol.ListObjects(self._key(prefix)), list[StoredObject])
        return [file._replace(key=file.key.removeprefix(self._key(""))) for file in files]

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete files."""
        for start in range(0, len(keys), _KEYS_MAX):
            batch = keys[start : start + _KEYS_MAX]
            await self.holder.send(protocol.Delete(tuple(map(self._key, batch))))

    async def require_room(self, what: str, size_bytes: int) -> None:
        """Raise `Exhausted` unless this much fits beside the disk's reserve."""
        await self.holder.send(protocol.RequireRoom(what, size_bytes))

    async def write(self, key: str, content: bytes, sha256: str) -> None:
        """Write a file. Raises `Corrupt` unless what arrives has this hash."""

        async def pieces() -> AsyncIterator[bytes]:
            for start in range(0, len(content), PIECE_BYTES):
                yield content[start : start + PIECE_BYTES]

        await self.holder.send(protocol.Write(self._key(key), len(content), sha256), pieces())

    async def fetch(self, source: Files, key: str, size_bytes: int, sha256: str) -> None:
        """Like `write`, with the content of the same file in another directory."""

        async def pieces() -> AsyncIterator[bytes]:
            for start in range(0, size_bytes, PIECE_BYTES):
                yield await source.read(key, start, min(PIECE_BYTES, size_bytes - start))

        await self.holder.send(protocol.Write(self._key(key), size_bytes, sha256), pieces())

    async def set_aside(self, prefix: str, origin: str) -> None:
        """Move a folder to the node's copy with another name."""
        await self.holder.send(protocol.SetAside(self._key(prefix), origin))

    def _key(self, key: str) -> str:
        return f"{self.origin}/{key}"
