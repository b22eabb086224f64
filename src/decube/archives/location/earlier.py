"""Keeps objects readable and deletable after a setting has changed their location.

Nothing is moved: a mistyped location must not swallow the backups. An earlier location gets only
requests for the folders that it has, so it costs one listing a minute. One that fails is left out
and reported, because the new location is often the replacement of a broken one.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from decube.archives.location.distributed import DistributedLocation
from decube.archives.location.protocol import PEER_UNREACHABLE
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError, NotFound, Unavailable
from decube.kit.tasks import wait_at_most

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
    from datetime import datetime

    from decube.archives.location.distributed import PeerDirectory, Peers
    from decube.archives.location.protocol import Location, StoredObject
    from decube.kit.clock import Clock


LISTING_AGE_S_MAX: Final = 60.0
_LISTING_S_MAX: Final = 50.0
_RETRY_AFTER_S: Final = 5.0
_WAIT_S_MAX: Final = 3.0
"""Requests wait for a listing only in its first seconds, and then use the one before."""
CHANGE_DURATION: Final = timedelta(days=1)
"""The servers of a cluster get a new setting one after the other."""
_CLOCK: Final = SystemClock()


class _Listing:
    """The last known folders below one top folder, and the request that renews them."""

    def __init__(self) -> None:
        self.folders: frozenset[str] = frozenset()
        self.expires_s = self.wait_until_s = -math.inf
        self.request: asyncio.Future[None] | None = None
        self.is_settled = asyncio.Event()
        """Set when the request has ended, or is overdue."""
        self.error = "it has not responded yet"


class EarlierLocation:
    """A location that a setting named until `left_at`, or a data directory.

    Keys are `TOP/FOLDER/...`. `list_error` and `delete_error` are the last failures, or "".
    """

    def __init__(
        self,
        source: Location | PeerDirectory,
        name: str,
        left_at: datetime | None = None,
        clock: Clock = _CLOCK,
    ) -> None:
        self.source = source
        self.name = name
        self.list_error = self.delete_error = ""
        self._left_at = left_at
        self._clock = clock
        self._listings: dict[str, _Listing] = {}

    async def has_folder_of(self, key: str) -> bool:
        """Return whether a key or prefix can have objects here."""
        top, _, rest = key.partition("/")

        def is_among(folders: frozenset[str]) -> bool:
            return rest.partition("/")[0] in folders if rest else bool(folders)

        if not is_among(await self.folders(top)):
            return False
        # A file server that is switched off would block a thread with each further request.
        await self._listings[top].is_settled.wait()
        return is_among(self._listings[top].folders)

    async def folders(self, top: str) -> frozenset[str]:
        """Return the names below a top folder, as of the last minute; none after a failure."""
        listing, now_s = self._listings.setdefault(top, _Listing()), self._clock.monotonic_s()
        if now_s >= listing.expires_s:
            listing.expires_s, listing.wait_until_s = math.inf, now_s + _WAIT_S_MAX
            listing.is_settled.clear()
            listing.request = asyncio.ensure_future(self._renew(listing, top))
        if not listing.is_settled.is_set() and listing.wait_until_s > now_s:
            await wait_at_most(listing.is_settled.wait(), listing.wait_until_s - now_s)
        return listing.folders

    async def require_listing(self, top: str) -> frozenset[str]:
        """Like `folders`, but raises `Unavailable` after a failure."""
        folders = await self.folders(top)
        if error := self._listings[top].error:
            raise Unavailable(f"cannot read the earlier location {self.name}: {error}")
        return folders

    async def _renew(self, listing: _Listing, top: str) -> None:
        def settle(folders: Sequence[str], error: str) -> None:
            listing.folders = frozenset(folders)
            listing.error = self.list_error = error
            listing.is_settled.set()

        age_s_max, loop = LISTING_AGE_S_MAX, asyncio.get_running_loop()
        # Not a timeout, because a call to a file system cannot be cancelled.
        overdue = loop.call_later(_LISTING_S_MAX, settle, (), "it does not respond")
        try:
            settle(await self.source.list_folders(top), "")
        except DecubeError as error:
            settle((), error.message)
            if self._clock.monotonic_s() < listing.wait_until_s - _WAIT_S_MAX / 2:
                age_s_max = _RETRY_AFTER_S  # A quick failure, such as of a server that restarts.
        finally:
            overdue.cancel()
            listing.is_settled.set()
            listing.expires_s = self._clock.monotonic_s() + age_s_max

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete objects. Raises `Conflict` if some stay, which must not stop other deletions.

        Those written after `left_at` stay: they belong to the original of a copied machine, which
        has the same identity.
        """
        try:
            foreign = await self._written_since_leaving(keys)
            await self.source.delete([key for key in keys if key not in foreign])
        except DecubeError as error:
            self.delete_error = error.message
            raise Conflict(f"{keys[0]} stays in {self.name}: {error.message}") from error
        self.delete_error = ""
        if foreign:
            raise Conflict(f"{min(foreign)} stays in {self.name}, where another server wrote it")

    async def _written_since_leaving(self, keys: Sequence[str]) -> set[str]:
        if self._left_at is None:
            return set()
        return {
            stored.key
            for folder in {key.rpartition("/")[0] for key in keys}
            for stored in await self.source.list_objects(folder)
            if stored.modified_at > self._left_at + CHANGE_DURATION
        }.intersection(keys)


class CombinedLocation:
    """A `Location` that writes to `current`, and also reads and deletes in `earlier` ones.

    The data directories of `peers` count as earlier locations. `prefix` begins all keys of
    `current`, but not those of the others. `files` are those of `current`.
    """

    def __init__(
        self,
        current: Location,
        earlier: Sequence[EarlierLocation],
        peers: Peers = tuple,
        prefix: str = "",
    ) -> None:
        self.current = current
        self.earlier = earlier
        self.url = current.url
        self.range_bytes = current.range_bytes
        self.files = current.files
        self._peers = peers
        self._prefix = prefix
        self._of_peers: dict[PeerDirectory, EarlierLocation] = {}

    async def read(self, key: str, offset: int, length: int) -> bytes:
        """Read from the location that has an object; see `Location.read`."""
        return await self._ask_holder(key, lambda source, name: source.read(name, offset, length))

    async def find(self, key: str) -> StoredObject:
        """Find an object in any location; see `Location.find`."""
        found = await self._ask_holder(key, lambda source, name: source.find(name))
        return found._replace(key=key)

    async def write(self, key: str, pieces: AsyncIterator[bytes]) -> None:
        """Write an object to the current location; see `Location.write`."""
        await self.current.write(key, pieces)

    async def list_folders(self, prefix: str) -> Sequence[str]:
        """List the folders below a top folder in all locations; see `Location.list_folders`."""
        names = set(await self.current.list_folders(prefix))
        for earlier in await self._holders(prefix):
            names |= await earlier.folders(prefix.removeprefix(self._prefix))
        return list(names)

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        """List the objects of all locations that respond; see `Location.list_objects`."""
        objects = {stored.key: stored for stored in await self.current.list_objects(prefix)}
        for earlier in await self._holders(prefix):
            try:
                listed = await earlier.source.list_objects(prefix.removeprefix(self._prefix))
            except DecubeError as error:
                earlier.list_error = error.message
                continue
            for stored in listed:
                key = self._prefix + stored.key
                objects.setdefault(key, stored._replace(key=key))
        return list(objects.values())

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete objects in all locations, first in the current one; see `Location.delete`."""
        await self.current.delete(keys)
        names = [key.removeprefix(self._prefix) for key in keys]
        failures: list[DecubeError] = []
        for earlier in self._all_earlier():
            if held := [name for name in names if await earlier.has_folder_of(name)]:
                try:
                    await earlier.delete(held)
                except DecubeError as error:
                    failures.append(error)
        if failures:
            raise failures[0]

    async def earlier_url_of(self, key: str) -> str:
        """Return the path or URL of an object if only an earlier location has it, or else ""."""
        if not (holders := await self._holders(key)):
            return ""
        with suppress(NotFound):  # It may be a copy, or the same directory under another path.
            await self.current.find(key)
            return ""
        return f"{holders[0].name}/{key.removeprefix(self._prefix)}"

    async def _ask_holder[T](
        self, key: str, ask: Callable[[Location | PeerDirectory, str], Awaitable[T]]
    ) -> T:
        try:
            return await ask(self.current, key)
        except NotFound as error:
            failure: DecubeError = error
        for earlier in await self._holders(key):
            try:
                return await ask(earlier.source, key.removeprefix(self._prefix))
            except NotFound:
                continue
            except DecubeError as error:
                earlier.list_error = error.message
                # Like a server that is down, it must not fail the listing of the other locations.
                failure = Unavailable(error.message, reason=PEER_UNREACHABLE)
        raise failure

    async def _holders(self, key: str) -> list[EarlierLocation]:
        candidates, name = self._all_earlier(), key.removeprefix(self._prefix)
        verdicts = await asyncio.gather(*(earlier.has_folder_of(name) for earlier in candidates))
        return [earlier for earlier, has_it in zip(candidates, verdicts, strict=True) if has_it]

    def _all_earlier(self) -> list[EarlierLocation]:
        self._of_peers = {
            peer: self._of_peers.get(peer) or EarlierLocation(peer, f"server {peer.name}")
            for peer in self._peers()
        }
        return [*self.earlier, *self._of_peers.values()]


async def find_earlier_url(location: Location, key: str) -> str:
    """Like `CombinedLocation.earlier_url_of`, for any location."""
    own = location.local if isinstance(location, DistributedLocation) else location
    return await own.earlier_url_of(key) if isinstance(own, CombinedLocation) else ""
