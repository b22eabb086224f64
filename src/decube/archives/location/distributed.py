"""A location that consists of this server's directory and those of the other servers.

An object stays on the server that wrote it: this is no replication. Listings leave out servers that
do not respond, so that one failed machine does not hide the objects of the others. But an object is
reported as absent only if all living servers have said so.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Protocol

from decube.kit.errors import DecubeError, NotFound, Unavailable
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

    from decube.archives.location.protocol import LocalFiles, Location, StoredObject

    Peers = Callable[[], Sequence["PeerDirectory"]]


class PeerDirectory(Protocol):
    """The directory of another server. Its methods are those of `Location`."""

    @property
    def name(self) -> str:
        """The `node.id` of the server."""
        ...

    @property
    def is_reachable(self) -> bool:
        """False for a few seconds after a request has failed."""
        ...

    async def read(self, key: str, offset: int, length: int) -> bytes:
        """Read a part of an object."""
        ...

    async def find(self, key: str) -> StoredObject:
        """Return the size and time of an object."""
        ...

    async def list_folders(self, prefix: str) -> Sequence[str]:
        """Return the names directly below a prefix."""
        ...

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        """List all objects below a prefix."""
        ...

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete objects."""
        ...


class DistributedLocation:
    """A `Location` that writes to `local`, and also reads and deletes on the living `peers`."""

    files = None

    def __init__(self, local: Location, peers: Peers) -> None:
        self.local = local
        self._peers = peers
        self.url = local.url
        self.range_bytes = local.range_bytes

    def reaches(self, server: str) -> bool:
        """Return whether the objects of another server can be read now."""
        return any(peer.name == server and peer.is_reachable for peer in self._peers())

    def unreachable_servers(self) -> list[str]:
        """Return the names of the living servers that listings leave out now."""
        return [peer.name for peer in self._peers() if not peer.is_reachable]

    async def read(self, key: str, offset: int, length: int) -> bytes:
        """Read from the server that has an object; see `Location.read`."""
        return await self._ask_holder(lambda source: source.read(key, offset, length))

    async def find(self, key: str) -> StoredObject:
        """Find an object on any server; see `Location.find`."""
        return await self._ask_holder(lambda source: source.find(key))

    async def write(self, key: str, pieces: AsyncIterator[bytes]) -> None:
        """Write an object on this server; see `Location.write`."""
        await self.local.write(key, pieces)

    async def list_folders(self, prefix: str) -> Sequence[str]:
        """List the folders of all servers that respond; see `Location.list_folders`."""
        listings = await self._ask_all(lambda source: source.list_folders(prefix))
        return list({name for listing in listings for name in listing})

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        """List the objects of all servers that respond; see `Location.list_objects`."""
        listings = await self._ask_all(lambda source: source.list_objects(prefix))
        return list({stored.key: stored for listing in listings for stored in listing}.values())

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete objects on all servers that respond; see `Location.delete`."""
        await self._ask_all(lambda source: source.delete(keys))

    async def _ask_holder[T](self, ask: Callable[[Location | PeerDirectory], Awaitable[T]]) -> T:
        """Return the response of the first server that has an object."""
        try:
            return await ask(self.local)
        except NotFound as error:
            failure: DecubeError = error
        requests = [asyncio.ensure_future(ask(peer)) for peer in self._peers()]
        try:
            for request in asyncio.as_completed(requests):
                try:
                    return await request
                except NotFound:
                    continue
                except Unavailable as error:
                    failure = error
        finally:
            await cancel_and_wait(*requests)
        raise failure

    async def _ask_all[T](self, ask: Callable[[Location | PeerDirectory], Awaitable[T]]) -> list[T]:
        """Return the responses of this server and of the reachable others."""

        async def ask_peer(peer: PeerDirectory) -> list[T]:
            try:
                return [await ask(peer)]
            except Unavailable:
                return []

        own = await ask(self.local)
        others = await asyncio.gather(*map(ask_peer, self._peers()))
        return [own, *(response for responses in others for response in responses)]


def local_files_of(location: Location) -> LocalFiles | None:
    """Return the directory to which a location writes; None for a bucket."""
    return location.local.files if isinstance(location, DistributedLocation) else location.files
