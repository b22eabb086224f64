"""Tracks the addresses of a cluster's API servers, like upstream's lease endpoint reconciler.

Each server publishes its address under an etcd-style lease. Pods and agents find all servers
through the endpoints of the Service `kubernetes`, and a lost server disappears within seconds.
A second key on the same lease has the address of DeCube's REST API, for job executors and the CLI:

    /decube/kubernetes/servers/HOST/PORT        HOST PORT
    /decube/kubernetes/servers/HOST/PORT/info   a `ServerInfo` in JSON
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.client.destination import ServerAddress
from decube.kit.errors import DecubeError, NotFound
from decube.kit.net.addresses import Address
from decube.model.servers import ServerInfo
from decube.store.types import NO_LEASE, KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.store.protocol import Store

_ROOT: Final = b"/decube/kubernetes/servers/"
_INFO: Final = b"/info"
_TTL_S: Final = 15
_RENEWAL_S: Final = 5.0
_log = structlog.get_logger("decube.kubernetes")


class ApiServerDiscovery:
    """Publishes this server's address, and lists the addresses of all API servers."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self.own: ServerAddress | None = None
        """Where pods reach this server, once it listens."""
        self._store = store
        self._clock = clock
        self._lease = NO_LEASE
        self._is_published = False
        self._addresses: tuple[ServerAddress, ...] = ()
        self._own_info: ServerInfo | None = None
        self._servers: tuple[ServerInfo, ...] = ()

    def set_own_addresses(self, own: ServerAddress, name: str, rest_url: str) -> None:
        """Set this server's name and addresses, for `run` to publish in the store."""
        self.own = own
        self._is_published = False
        self._own_info = ServerInfo(
            name=name, address=rest_url, kubernetes_address=str(Address(*own))
        )

    def cached_running_servers(self) -> tuple[ServerInfo, ...]:
        """Return the names and addresses of all running API servers, the local server first."""
        own = self._own_info
        if own is None:
            return ()
        # An earlier process of this server can still have a key.
        others = (
            peer for peer in self._servers if peer.kubernetes_address != own.kubernetes_address
        )
        return own, *others

    def all_addresses(self) -> tuple[ServerAddress, ...]:
        """Return the addresses of all API servers."""
        if self.own is None or self.own in self._addresses:
            return self._addresses
        return self.own, *self._addresses

    async def run(self) -> None:
        """Keep this API server's address published in the store until cancelled."""
        while True:
            if self.own is not None:
                try:
                    await self._renew_lease_and_read_addresses(self.own)
                except DecubeError as error:
                    _log.debug("other servers cannot be found now", error=error.message)
            await self._clock.sleep(_RENEWAL_S)

    async def _renew_lease_and_read_addresses(self, own: ServerAddress) -> None:
        """Renew this server's lease, and read the addresses of all servers."""
        try:
            if self._lease != NO_LEASE and not self._is_published:  # The address has changed.
                await self._store.lease_revoke(self._lease)
                self._lease = NO_LEASE
            if self._lease != NO_LEASE:
                await self._store.lease_keep_alive(self._lease)
        except NotFound:
            self._lease = NO_LEASE
        if self._lease == NO_LEASE:
            lease = (await self._store.lease_grant(_TTL_S)).id
            address = f"{own.host} {own.port}".encode()
            key, info = _ROOT + address.replace(b" ", b"/"), msgspec.json.encode(self._own_info)
            rows = (Put(key, address, lease=lease), Put(key + _INFO, info, lease=lease))
            await self._store.txn(Txn(success=rows))
            self._lease, self._is_published = lease, own == self.own
        published = await self._store.range(RangeRequest(range=KeyRange.prefix(_ROOT)))
        addresses = (row.value.decode(errors="replace").partition(" ") for row in published.kvs)
        self._addresses = tuple(
            ServerAddress(host, int(port)) for host, _, port in addresses if port.isdecimal()
        )
        servers = []
        for row in published.kvs:
            if row.key.endswith(_INFO):
                with suppress(msgspec.DecodeError, UnicodeDecodeError):
                    servers.append(msgspec.json.decode(row.value, type=ServerInfo))
        self._servers = tuple(servers)
