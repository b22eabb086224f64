"""Tests that servers can write to a location, and can read and delete each other's objects.

Each server writes `TOP/probe-ID/NUMBER`, below the folder that has the real objects: its owner may
differ from the location's. Listings of snapshots, logs and files ignore such a name.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.archives.location.directory import sharing_remedy
from decube.kit.errors import DecubeError, Denied, NotFound
from decube.model.locations import LocationFault

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Iterable

    from decube.archives.location.protocol import Location

PROBE_S_MAX: Final = 4.0
_CONTENT: Final = b"Written by DeCube to test this location, and safe to delete.\n"


class Probe(NamedTuple):
    """One top folder of a setting's location, as `server` sees it. The methods return faults."""

    server: str
    setting: str
    location: Location
    top: str
    timeout_s: float = 0.0
    """By default `PROBE_S_MAX`."""

    async def write(self, probe_id: str, writer: int) -> list[LocationFault]:
        """Write the object of a server, and list it."""

        async def content() -> AsyncIterator[bytes]:
            yield _CONTENT

        async def write_and_list() -> None:
            await self.location.write(self._key(probe_id, writer), content())
            await self.location.list_objects(f"{self.top}/probe-{probe_id}")

        return await self._attempt(write_and_list())

    async def read(self, probe_id: str, writer: int, name: str) -> list[LocationFault]:
        """Read the object that the server `name` has written."""
        try:
            return await self._attempt(self.location.read(self._key(probe_id, writer), 0, 1))
        except NotFound:
            return self._faults(
                f"{self.location.url} lacks a file that server {name} has just written there",
                "mount the same directory on all servers, and give them the same location",
            )

    async def delete(self, probe_id: str, writers: Iterable[int]) -> list[LocationFault]:
        """Delete the objects of servers. A bucket may forbid that, and expire objects itself."""
        faults = await self.require_deletion(probe_id, writers)
        return faults if self.location.files is not None else []

    async def require_deletion(self, probe_id: str, writers: Iterable[int]) -> list[LocationFault]:
        """Like `delete`, but also a bucket must allow it."""
        keys = dict.fromkeys(self._key(probe_id, writer) for writer in writers)
        return await self._attempt(self.location.delete(list(keys)))

    def _key(self, probe_id: str, writer: int) -> str:
        return f"{self.top}/probe-{probe_id}/{writer}"

    async def _attempt(self, request: Awaitable[object]) -> list[LocationFault]:
        try:
            async with asyncio.timeout(self.timeout_s or PROBE_S_MAX):
                await request
        except TimeoutError:
            return self._faults(f"{self.location.url} does not respond", "")
        except NotFound:
            raise
        except DecubeError as error:
            is_directory = self.location.files is not None
            if is_directory and isinstance(error, Denied):
                return self._faults(error.message, sharing_remedy(self.location.url))
            return self._faults(error.message, str(error.details.get("hint", "")))
        return []

    def _faults(self, message: str, next_step: str) -> list[LocationFault]:
        next_step = next_step or f"check {self.setting}, its credentials and the network"
        return [
            LocationFault(
                server=self.server, setting=self.setting, message=message, next_step=next_step
            )
        ]
