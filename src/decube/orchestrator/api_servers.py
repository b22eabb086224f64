"""Tracks the addresses of a cluster's API servers, like upstream's lease endpoint reconciler.

Each server publishes its address under an etcd-style lease. Pods and agents find all servers
through the endpoints of the Service `kubernetes`, and a lost server disappears within seconds.
A second key on the same lease has the address of DeCube's REST API, for job executors and the CLI.
It also tells the others that the server reads forwarded renewals of node Leases:

    /decube/kubernetes/servers/HOST/PORT        HOST PORT
    /decube/kubernetes/servers-info/HOST/PORT   a `_ApiServerInfoAndLeaderStatus` in JSON

Release a9347073 publishes only the first key, and fails on any other value below `servers/`.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.client.destination import ServerAddress
from decube.kit.errors import DecubeError, NotFound
from decube.kit.net.addresses import Address
from decube.model.reserved_addresses import ReservedAddressFields
from decube.model.reserved_keys import API_SERVERS_PREFIX
from decube.model.servers import ServerInfo
from decube.store.types import NO_LEASE, KeyRange, Put, RangeRequest, RangeResult, Txn

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kit.clock import Clock
    from decube.store.protocol import Store
    from decube.store.types import LeaseId

_RECORDS: Final = b"/decube/kubernetes/servers-info/"
# Two ranges, because the objects of an API group such as `servers.example.com` lie between them.
_READ_SERVERS: Final = Txn(
    success=tuple(
        RangeRequest(range=KeyRange.prefix(prefix)) for prefix in (API_SERVERS_PREFIX, _RECORDS)
    )
)
_TTL_S: Final = 15
_RENEWAL_S: Final = 5.0
_log = structlog.get_logger("decube.kubernetes")


class _ApiServerInfoAndLeaderStatus(msgspec.Struct, frozen=True):
    """The record that an API server publishes for its peers: its addresses and leader status."""

    info: ServerInfo
    is_leader: bool
    reserved: ReservedAddressFields = ReservedAddressFields()
    """What Services must leave to this server. Older releases publish none."""
    rejects_retired: bool = False
    """Whether it locks retired machines out. Older releases do not."""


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
        self._servers: tuple[ServerInfo, ...] = ()
        self._own_reserved = reserved
        self._rejecting_retired: set[str] = set()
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
        others = (
            peer for peer in self._servers if peer.kubernetes_address != own.kubernetes_address
        )
        return own, *others

    def servers_accepting_retired(self) -> list[str]:
        """Return the running servers of releases that lock nobody out, by name or address."""
        names = {server.kubernetes_address: server.name for server in self._servers}
        others = (str(Address(*address)) for address in self._addresses if address != self.own)
        return [names.get(other, other) for other in others if other not in self._rejecting_retired]

    def reserved_addresses(self) -> list[ReservedAddressFields]:
        """Return what each running server reserves, in the same order on all of them."""
        own = self._own_info.kubernetes_address if self._own_info else ""
        by_server = self._reserved_by_server | {own: self._own_reserved}
        hosts = {host for host, _ in self.all_addresses() if not Address(host, 0).is_loopback}
        return [
            *(by_server[address] for address in sorted(by_server)),
            ReservedAddressFields(machines=tuple(sorted(hosts))),
        ]

    def all_addresses(self) -> tuple[ServerAddress, ...]:
        """Return the addresses of all API servers."""
        if self.own is None or self.own in self._addresses:
            return self._addresses
        return self.own, *self._addresses

    def can_forward_node_lease_renewals(self) -> bool:
        """Return whether API servers may batch node Lease renewals and send them to each other.

        This requires other running API servers, none of them too old to support forwarding.
        """
        return self.lease != NO_LEASE and self._clock.monotonic_s() < self._can_forward_until_s

    async def run(self) -> None:
        """Keep this API server's address published in the store until cancelled."""
        while True:
            if self.own is not None and self._own_info is not None:
                try:
                    record = _ApiServerInfoAndLeaderStatus(
                        self._own_info, self._is_leader(), self._own_reserved, rejects_retired=True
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
        name = f"{own.host}/{own.port}".encode()
        rows = (
            Put(API_SERVERS_PREFIX + name, f"{own.host} {own.port}".encode(), lease=lease),
            Put(_RECORDS + name, msgspec.json.encode(record), lease=lease),
        )
        await self._store.txn(Txn(success=rows))
        self.lease, self._published = lease, record

    async def refresh_cached_server_list(self) -> None:
        """Refresh the cached list of API servers from what they have published in the store."""
        started_s = self._clock.monotonic_s()
        results = (await self._store.txn(_READ_SERVERS)).results
        rows = [row for result in results if isinstance(result, RangeResult) for row in result.kvs]
        addresses: list[ServerAddress] = []
        records: dict[LeaseId, _ApiServerInfoAndLeaderStatus] = {}
        for row in rows:
            with suppress(msgspec.DecodeError, ValueError):  # A damaged row fails alone.
                if row.key.startswith(_RECORDS):
                    records[row.lease] = msgspec.json.decode(
                        row.value, type=_ApiServerInfoAndLeaderStatus
                    )
                else:
                    host, port = row.value.decode().split()
                    addresses.append(ServerAddress(host, int(port)))
        self._addresses = tuple(addresses)
        self._servers = tuple(record.info for record in records.values())
        self._reserved_by_server = {
            record.info.kubernetes_address: record.reserved for record in records.values()
        }
        self._rejecting_retired = {
            record.info.kubernetes_address for record in records.values() if record.rejects_retired
        }
        can_forward = (
            any(lease != self.lease for lease in records)
            and all(row.lease in records for row in rows)
            # An older leader can be unlisted: servers with the same address share their keys.
            and any(record.is_leader for record in records.values())
        )
        self._can_forward_until_s = started_s + _TTL_S if can_forward else -math.inf
