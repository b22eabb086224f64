"""Keeps two installations from sharing a PostgreSQL database.

A first server creates a peer secret. With the cluster secret it can continue the cluster in a used
database, but it and the earlier servers cannot forward writes to each other. So it starts only if
none of them runs, and then names itself in a row. Servers that know another founder stop.

A server that has lost the database, as in a failover, looks dead there. So the servers also publish
the addresses of their etcd ports, and a first server asks those. They are part of the keys, which
need neither a secret nor an intact value.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec

from decube.daemon.backends.postgres import wait_for_writer
from decube.keyring.row import read_keyring_row
from decube.kit.errors import Corrupt, Invalid
from decube.kit.net.addresses import Address, parse_address
from decube.kit.tasks import cancel_and_wait
from decube.store.row_format import RAW
from decube.store.table import RowDamaged, Table, commit

if TYPE_CHECKING:
    from decube.daemon.growth.registry import ServerRegistry
    from decube.store.protocol import Store

_ADDRESSES: Final = Table(b"/decube/servers/addresses/", RAW, "the addresses of servers")
"""Named `CLUSTER_ID/HOST:PORT`, since those of a snapshot are another store's servers."""
_ASKING_S: Final = 5.0
"""Long enough for a lost packet, and for systemd to restart a server."""
_ASKING_INTERVAL_S: Final = 0.25
_JOIN_HINT: Final = (
    "to add this machine to that cluster, run `decube uninstall --purge`, then "
    "`decube join --as server`"
)


class _Row(msgspec.Struct, frozen=True):
    id: str
    name: str
    # A row of another store, as from a snapshot, says nothing about the servers of this one.
    cluster_id: int


FOUNDER: Final = Table(b"/decube/servers/founder", _Row, "the founder").row()


class Founder:
    """The first server of the installation that uses a store. Methods raise `DecubeError`."""

    def __init__(self, registry: ServerRegistry, store: Store, etcd_port: int) -> None:
        self._registry = registry
        self._store = store
        self._etcd_port = etcd_port
        self._published: tuple[str, ...] = ()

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
        elif await read_keyring_row(self._store):
            await self._reject_running_servers()

    async def publish_addresses(self) -> None:
        """Store the addresses of the listed servers, if they have changed."""
        if (hosts := self._registry.hosts) == self._published:
            return
        prefix = await self._address_prefix()
        listed = {f"{prefix}{Address(host, self._etcd_port)}" for host in hosts}
        stored = (await _ADDRESSES.list(self._store)).names
        if listed != stored:
            deletions = (_ADDRESSES.row(name).discarding() for name in stored - listed)
            puts = (_ADDRESSES.row(name).overwriting(b"") for name in listed - stored)
            await commit(self._store, *deletions, *puts)
        self._published = hosts

    async def claim(self) -> None:
        """Record a first server, which has unlocked the keyring, as the founder. Repeatable."""
        registry = self._registry
        if not registry.state.founder:
            await self._write(registry.peer_secret_id)
            registry.save(founder=registry.peer_secret_id)

    async def find_successor(self) -> str:
        """Return the name of a server that has founded another installation since, or ""."""
        try:
            row = await self._read()
        except Corrupt:
            # Only the installation that is running can write, so it repairs the row.
            if not await wait_for_writer(self._store):
                raise
            await self._write(self._registry.state.founder)
            return ""
        if row is None or row.id == self._registry.state.founder:
            return ""
        return row.name if row.cluster_id == (await self._store.status()).cluster_id else ""

    async def _reject_running_servers(self) -> None:
        if address := await _find_listener(await self._read_other_addresses()):
            raise Invalid(
                "the database of store.url has a cluster, and another server is running at "
                f"{address}",
                hint=_JOIN_HINT,
            )
        if not await wait_for_writer(self._store):
            raise Invalid(
                "the database of store.url has a cluster, and this server cannot write to it: "
                "probably another server is running",
                hint=_JOIN_HINT,
            )

    async def _read_other_addresses(self) -> list[Address]:
        prefix = await self._address_prefix()
        names = (await _ADDRESSES.list(self._store, prefix)).names
        addresses = (parse_address(name.removeprefix(prefix)) for name in names)
        # A new machine may have the address of a lost one.
        return [address for address in addresses if address.host != self._registry.state.own.host]

    async def _address_prefix(self) -> str:
        return f"{(await self._store.status()).cluster_id}/"

    async def _read(self) -> _Row | None:
        try:
            return await FOUNDER.get(self._store)
        except RowDamaged as error:
            raise Corrupt(
                f"{FOUNDER.key.decode()} is damaged, so this server cannot tell whether the "
                "database of store.url belongs to its installation",
                hint="a running server of its installation repairs it; otherwise run "
                "`decube join --as server`",
            ) from error

    async def _write(self, founder: str) -> None:
        cluster_id = (await self._store.status()).cluster_id
        row = _Row(founder, self._registry.state.own.name, cluster_id)
        await FOUNDER.overwrite(self._store, row)


async def _find_listener(addresses: list[Address]) -> Address | None:
    """Return an address that accepts a connection within `_ASKING_S`."""
    if not addresses:
        return None
    attempts = [asyncio.create_task(_connect_once_open(address)) for address in addresses]
    try:
        done, _ = await asyncio.wait(
            attempts, timeout=_ASKING_S, return_when=asyncio.FIRST_COMPLETED
        )
        return done.pop().result() if done else None
    finally:
        await cancel_and_wait(*attempts)


async def _connect_once_open(address: Address) -> Address:
    while True:
        try:
            _, writer = await asyncio.open_connection(address.host, address.port)
        except OSError:
            await asyncio.sleep(_ASKING_INTERVAL_S)
        else:
            writer.close()
            return address
