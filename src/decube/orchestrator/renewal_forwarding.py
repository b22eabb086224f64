"""Forwards the in-memory renewals of node Leases between servers, in batches through the store.

So the leader's node monitor sees all heartbeats, and every server returns a recent `renewTime`.
Each server overwrites one key, which is deleted with the server's store lease:

    /decube/kubernetes/lease-renewals/LEASE_ID   {"renewals": [[NODE, REVISION, RENEW_TIME], ...]}

A batch is a message, not state: servers watch for new ones, and never read a stored one. So a
batch from before a restart, or in a snapshot, is no heartbeat. A lost batch needs no repair either,
because the nodes renew again. `NodeLeaseStore` stores renewals while forwarding fails or is off.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.kit.backoff import Backoff
from decube.kit.errors import Closed, DecubeError
from decube.registry.storage.node_leases import PeerLeaseRenewal
from decube.store.table import RowDamaged, Table, TableRow
from decube.store.types import WatchRequest, format_lease_id

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.orchestrator.api_servers import PeerApiServerTracker
    from decube.registry.storage.node_leases import NodeLeaseStore
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_INTERVAL_S: Final = 2.0
_BATCH_RENEWALS_MAX: Final = 2_000
"""With the longest node names, a batch is below half of the store's request limit."""
_log = structlog.get_logger("decube.kubernetes")


class _LeaseRenewalBatch(msgspec.Struct, frozen=True):
    """Node Lease renewals that one API server sends to the others through a single etcd write.

    The list is wrapped because the garbage collector expects the stored value to be an object.
    """

    renewals: list[PeerLeaseRenewal]


BATCHES: Final = Table(b"/decube/kubernetes/lease-renewals/", _LeaseRenewalBatch, "heartbeats")


class LeaseRenewalForwarder:
    """Exchanges node Lease renewals (heartbeats) between this API server and its peers."""

    def __init__(
        self, store: Store, leases: NodeLeaseStore, servers: PeerApiServerTracker, clock: Clock
    ) -> None:
        self._store = store
        self._leases = leases
        self._servers = servers
        self._clock = clock

    @property
    def _own_row(self) -> TableRow[_LeaseRenewalBatch]:
        return BATCHES.row(format_lease_id(self._servers.lease))

    async def run_sender(self) -> None:
        """Periodically send new node Lease renewals to the other API servers, until cancelled."""
        while True:
            await self._clock.sleep(_INTERVAL_S)
            if self._servers.can_forward_node_lease_renewals():
                try:
                    await self._write_renewal_batches(self._leases.renewals_to_forward_to_peers())
                except DecubeError as error:
                    _log.debug("renewals of node leases cannot be sent now", error=error.message)

    async def _write_renewal_batches(self, renewals: list[PeerLeaseRenewal]) -> None:
        row, lease = self._own_row, self._servers.lease
        for start in range(0, len(renewals), _BATCH_RENEWALS_MAX):
            batch = _LeaseRenewalBatch(renewals[start : start + _BATCH_RENEWALS_MAX])
            await row.overwrite(self._store, batch, lease=lease)
            self._leases.mark_renewals_forwarded(batch.renewals)

    async def run_receiver(self) -> None:
        """Merge the node Lease renewals that other servers forward, until cancelled."""
        backoff = Backoff(clock=self._clock)
        request = WatchRequest(range=BATCHES.keys())
        while True:
            try:
                async with self._store.watch(request) as changes:
                    async for change in changes:
                        backoff.reset()
                        for event in change.events:
                            if not event.deleted and event.kv.key != self._own_row.key:
                                self._merge_renewals_received_from_peer(event.kv)
            except Closed:
                return
            except DecubeError as error:
                _log.debug("renewals of node leases cannot be received now", error=error.message)
            await backoff.pause()

    def _merge_renewals_received_from_peer(self, row: KeyValue) -> None:
        with suppress(RowDamaged):  # The nodes renew again.
            self._leases.merge_renewals_from_peer(BATCHES.decode(row).value.renewals)
