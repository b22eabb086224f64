"""Keeps two installations from sharing a PostgreSQL database.

A first server creates a peer secret. With the cluster secret it can continue the cluster in a used
database, but it and the earlier servers cannot forward writes to each other. So it starts only if
none of them runs, and then names itself in a row. Servers that know another founder stop.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.daemon.backends.postgres import wait_for_writer
from decube.keyring.row import read_keyring_row
from decube.kit.errors import Invalid
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from decube.daemon.growth.registry import ServerRegistry
    from decube.store.protocol import Store

_KEY: Final = b"/decube/servers/founder"


class _Row(msgspec.Struct, frozen=True):
    id: str
    name: str
    # A row of another store, as from a snapshot, says nothing about the servers of this one.
    cluster_id: int


class Founder:
    """The first server of the installation that uses a store. Methods raise `DecubeError`."""

    def __init__(self, registry: ServerRegistry, store: Store) -> None:
        self._registry = registry
        self._store = store

    async def check_start(self, *, is_first: bool) -> None:
        """Raise `Invalid` if the store belongs to other servers."""
        registry = self._registry
        if registry.state.founder:
            if name := await self.find_successor():
                raise Invalid(
                    f"{name} was installed on the database of store.url, and has replaced this "
                    "server",
                    hint="`decube join --as server` adds it again, and `decube uninstall` "
                    "removes it",
                )
        elif not is_first:
            row = await self._read()
            registry.save(founder=row.id if row else registry.peer_secret_id)
        elif await read_keyring_row(self._store) and not await wait_for_writer(self._store):
            raise Invalid(
                "the database of store.url has a cluster, and this server cannot write to it: "
                "probably another server is running",
                hint="to add this machine to that cluster, run `decube uninstall --purge`, then "
                "`decube join --as server`",
            )

    async def claim(self) -> None:
        """Record a first server, which has unlocked the keyring, as the founder. Repeatable."""
        registry = self._registry
        if not registry.state.founder:
            cluster_id = (await self._store.status()).cluster_id
            row = _Row(registry.peer_secret_id, registry.state.own.name, cluster_id)
            await self._store.txn(Txn(success=(Put(_KEY, msgspec.json.encode(row)),)))
            registry.save(founder=row.id)

    async def find_successor(self) -> str:
        """Return the name of a server that has founded another installation since, or ""."""
        row = await self._read()
        if row is None or row.id == self._registry.state.founder:
            return ""
        return row.name if row.cluster_id == (await self._store.status()).cluster_id else ""

    async def _read(self) -> _Row | None:
        for stored in (await self._store.range(RangeRequest(range=KeyRange(_KEY)))).kvs:
            with suppress(msgspec.DecodeError):
                return msgspec.json.decode(stored.value, type=_Row)
        return None
