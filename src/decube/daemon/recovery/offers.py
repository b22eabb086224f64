"""Lets the server with the newest snapshot correct the data of a restored etcd.

Without a shared `snapshot.location`, each server has only its own snapshots, and so knows other
revocations. Each one offers the revision of its newest snapshot, in a key that expires:

    /decube/timeline-offers/CLUSTER_ID/SERVER    REVISION
"""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Conflict
from decube.model.reserved_keys import API_SERVERS_PREFIX
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.store.protocol import Store
    from decube.store.types import Compare

_OFFERS_WAIT_S: Final = 10.0
"""How long to wait for the offers of servers that may be down."""
_OFFER_TTL_S: Final = 60
"""How long the server with the best offer has for the correction."""
_POLL_S: Final = 0.2
_COUNT_SERVERS: Final = RangeRequest(range=KeyRange.prefix(API_SERVERS_PREFIX), count_only=True)


class SnapshotOffers:
    """One server's part in choosing who corrects the data."""

    def __init__(self, store: Store, configured_server_count: int, clock: Clock) -> None:
        self._store = store
        self._configured_server_count = configured_server_count
        self._clock = clock
        self._server_id = secrets.token_hex(8).encode()

    async def wait_for_turn(self, cluster_id: int, revision: int, uncorrected: Compare) -> None:
        """Offer a snapshot's revision, or 0, and return when no other server has a newer one.

        Raises `Conflict` when `uncorrected` fails, because another server has corrected the data.
        """
        store, started_s = self._store, self._clock.monotonic_s()
        prefix = b"/decube/timeline-offers/%016x/" % cluster_id
        lease = await store.lease_grant(_OFFER_TTL_S)
        own_offer = Put(prefix + self._server_id, b"%d" % revision, lease=lease.id)
        await store.txn(Txn(success=(own_offer,)))
        # 0 means unknown: only the orchestrator records the servers.
        server_count = max(self._configured_server_count, (await store.range(_COUNT_SERVERS)).count)
        while (waited_s := self._clock.monotonic_s() - started_s) < _OFFER_TTL_S:
            offers = (await store.range(RangeRequest(range=KeyRange.prefix(prefix)))).kvs
            if not (await store.txn(Txn(compares=(uncorrected,)))).succeeded:
                raise Conflict("another server has recovered the store")
            has_all_offers = 0 < server_count <= len(offers) or waited_s >= _OFFERS_WAIT_S
            if has_all_offers and all(int(offer.value) <= revision for offer in offers):
                return
            await self._clock.sleep(_POLL_S)
