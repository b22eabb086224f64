"""Tracks the addresses of a cluster's API servers, like upstream's lease endpoint reconciler.

Each server publishes its address under an etcd-style lease. Pods and agents find all servers
through the endpoints of the Service `kubernetes`, and a lost server disappears within seconds.
A second key on the same lease has the address of DeCube's REST API, for job executors and the CLI.
It also tells the others that the server reads forwarded renewals of node Leases:

    /decube/kubernetes/servers/HOST/PORT        HOST PORT
    /decube/kubernetes/servers-info/HOST/PORT   a `_ApiServerInfoAndLeaderStatus` in JSON
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, Literal, get_args

import msgspec
import structlog

from decube.client.destination import ServerAddress
from decube.kit.errors import DecubeError, NotFound
from decube.kit.net.addresses import Address
from decube.model.reserved_addresses import ReservedAddressFields
from decube.model.reserved_keys import API_SERVERS_PREFIX, SERVER_RECORDS_PREFIX
from decube.model.servers import ServerInfo
from decube.store.pages import read_ranges
from decube.store.row_format import RowFormat
from decube.store.table import Table, commit
from decube.store.types import NO_LEASE, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kit.clock import Clock
    from decube.store.protocol import Store

Capability = Literal["deployments", "drains"]
_TTL_S: Final = 15
_RENEWAL_S: Final = 5.0
_log = structlog.get_logger("decube.kubernetes")


class _ApiServerInfoAndLeaderStatus(msgspec.Struct, frozen=True):
    """The record that an API server publishes for its peers: its addresses and leader status."""

    info: ServerInfo
    is_leader: bool
    reserved: ReservedAddressFields = ReservedAddressFields()
    """What Services must leave to this server."""
    rejects_retired: bool = True
    """Without this, servers before 0.9.0 warn at the retirement of a machine."""
    capabilities: tuple[str, ...] = ()
    """What it does when it leads, as far as earlier releases do not."""
    runs_drains: bool = False
    """The capability `drains`, as servers of 0.9.0 read and write it."""

    def has(self, capability: Capability) -> bool:
        """Return whether the server has a capability."""
        return capability in self.capabilities or (capability == "drains" and self.runs_drains)


def _parse_address(value: bytes) -> ServerAddress:
    host, port = value.decode().split()
    return ServerAddress(host, int(port))


_ADDRESS: Final = RowFormat[ServerAddress](
    lambda address: f"{address.host} {address.port}".encode(), _parse_address
)
SERVER_ADDRESSES: Final = Table(API_SERVERS_PREFIX, _ADDRESS, "servers")
SERVER_RECORDS: Final = Table(SERVER_RECORDS_PREFIX, _ApiServerInfoAndLeaderStatus, "servers")
# Two ranges, because the objects of an API group such as `servers.example.com` lie between them.
_READS: Final = [RangeRequest(range=table.keys()) for table in (SERVER_ADDRESSES, SERVER_RECORDS)]


class PeerApiServerTracker:
    """Publishes this server's address, and lists the addresses of all API servers."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        is_leader: Callable[[], bool],
        reserved: ReservedAddressFields = ReservedAddressFields(),  # noqa: B008 - immutable
    ) -> None:
        self.own: ServerAddress | None = None
        """Where pods reach this server, once it listens."""
        self.lease = NO_LEASE
        """The store lease of this server's keys, which ends soon after the server."""
        self._store = store
        self._clock = clock
        self._is_leader = is_leader
        self._published: _ApiServerInfoAndLeaderStatus | None = None
        self._can_forward_until_s = -math.inf
        self._addresses: tuple[ServerAddress, ...] = ()
        self._own_info: ServerInfo | None = None
        self._records: tuple[_ApiServerInfoAndLeaderStatus, ...] = ()
        self._own_reserved = reserved
        self._reserved_by_server: dict[str, ReservedAddressFields] = {}

    def set_own_addresses(self, own: ServerAddress, name: str, rest_url: str) -> None:
        """Set this server's name and addresses, for `run` to publish in the store."""
        self.own = own
        self._own_info = ServerInfo(
            name=name, address=rest_url, kubernetes_address=str(Address(*own))
        )

    def cached_running_servers(self) -> tuple[ServerInfo, ...]:
        """Return the names and addresses of all running API servers, the local server first."""
        own = self._own_info
        if own is None:
            return ()
        # An earlier process of this server can still have a key.
        peers = (record.info for record in self._records)
        others = (peer for peer in peers if peer.kubernetes_address != own.kubernetes_address)
        return own, *others

    def reserved_addresses(self) -> list[ReservedAddressFields]:
        """Return what each running server reserves, in the same order on all of them."""
        own = self._own_info.kubernetes_address if self._own_info else ""
        by_server = self._reserved_by_server | {own: self._own_reserved}
        hosts = {host for host, _ in self.all_addresses() if not Address(host, 0).is_loopback}
        return [
            *(by_server[address] for address in sorted(by_server)),
            ReservedAddressFields(machines=tuple(sorted(hosts))),
        ]

    def servers_without(self, capability: Capability) -> list[str]:
        """Return the names of the running servers that would lack a capability as the leader."""
        lacking = [record.info for record in self._records if not record.has(capability)]
        return [server.name for server in self.cached_running_servers()[1:] if server in lacking]

    def all_addresses(self) -> tuple[ServerAddress, ...]:
        """Return the addresses of all API servers."""
        if self.own is None or self.own in self._addresses:
            return self._addresses
        return self.own, *self._addresses

    def can_forward_node_lease_renewals(self) -> bool:
        """Return whether API servers may batch node Lease renewals and send them to each other.

        This requires other running API servers, each with its record.
        """
        return self.lease != NO_LEASE and self._clock.monotonic_s() < self._can_forward_until_s

    async def run(self) -> None:
        """Keep this API server's address published in the store until cancelled."""
        while True:
            if self.own is not None and self._own_info is not None:
                try:
                    record = _ApiServerInfoAndLeaderStatus(
                        self._own_info,
                        self._is_leader(),
                        self._own_reserved,
                        capabilities=get_args(Capability),
                        runs_drains=True,
                    )
                    await self._publish_own_address(self.own, record)
                    await self.refresh_cached_server_list()
                except DecubeError as error:
                    _log.debug("other servers cannot be found now", error=error.message)
            await self._clock.sleep(_RENEWAL_S)

    async def _publish_own_address(
        self, own: ServerAddress, record: _ApiServerInfoAndLeaderStatus
    ) -> None:
        """Write this API server's address to etcd under an etcd lease, and keep the lease alive."""
        try:
            if self._published is not None and self._published.info != record.info:
                await self._store.lease_revoke(self.lease)  # Deletes the previous address.
                self.lease, self._published = NO_LEASE, None
            if self.lease != NO_LEASE:
                await self._store.lease_keep_alive(self.lease)
        except NotFound:
            self.lease, self._published = NO_LEASE, None
        if record == self._published:
            return
        lease = self.lease or (await self._store.lease_grant(_TTL_S)).id
        name = _key_name(own)
        await commit(
            self._store,
            SERVER_ADDRESSES.row(name).overwriting(own, lease=lease),
            SERVER_RECORDS.row(name).overwriting(record, lease=lease),
        )
        self.lease, self._published = lease, record

    async def refresh_cached_server_list(self) -> None:
        """Refresh the cached list of API servers from what they have published in the store."""
        started_s = self._clock.monotonic_s()
        rows = [row for result in await read_ranges(self._store, _READS) for row in result.kvs]
        addresses, listing = SERVER_ADDRESSES.decode_all(rows), SERVER_RECORDS.decode_all(rows)
        if self.own is not None and _key_name(self.own) in addresses.damaged | listing.damaged:
            self._published = None  # So this server writes its rows again.
        records = {row.lease: row.value for row in listing.rows.values()}
        self._addresses = tuple(addresses.readable.values())
        self._records = tuple(records.values())
        self._reserved_by_server = {
            record.info.kubernetes_address: record.reserved for record in records.values()
        }
        can_forward = (
            any(lease != self.lease for lease in records)
            and all(row.lease in records for row in rows)
            # The leader can be unlisted: servers with the same address share their keys.
            and any(record.is_leader for record in records.values())
        )
        self._can_forward_until_s = started_s + _TTL_S if can_forward else -math.inf


def _key_name(server: ServerAddress) -> str:
    return f"{server.host}/{server.port}"
