"""Lets the server with the newest snapshot correct the data of a restored etcd.

Without a shared `snapshot.location`, each server has only its own snapshots, and so knows other
revocations. Each one offers the revision of its newest snapshot, in a key that expires:

    /decube/timeline-offers/CLUSTER_ID/SERVER    REVISION

Reading a snapshot takes time. For a minute, a server that has not done so beats every revision.
"""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Conflict
from decube.model.reserved_keys import API_SERVERS_PREFIX
from decube.store.table import Table, commit, provided
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.store.protocol import Store
    from decube.store.types import Compare

OFFERS: Final = Table(b"/decube/timeline-offers/", int, "the offers of snapshots")
_OFFERS_WAIT_S: Final = 10.0
"""How long to wait for the offers of servers that may be down."""
READING_S_MAX: Final = 60
"""How long a server has to read its snapshot."""
_OFFER_TTL_S: Final = READING_S_MAX + 60
"""The server with the best offer may have to wait for one that reads, and then corrects."""
_STILL_READING: Final = 2**63
_POLL_S: Final = 0.2
_COUNT_SERVERS: Final = RangeRequest(range=KeyRange.prefix(API_SERVERS_PREFIX), count_only=True)


class SnapshotOffers:
    """One server's part in choosing who corrects the data."""

    def __init__(self, store: Store, configured_server_count: int, clock: Clock) -> None:
        self._store = store
        self._configured_server_count = configured_server_count
        self._clock = clock
        self._server_id = secrets.token_hex(8)

    async def announce(self, cluster_id: int) -> None:
        """Make the other servers wait while this one reads its snapshot."""
        await self._offer(cluster_id, _STILL_READING, READING_S_MAX)

    async def wait_for_turn(self, cluster_id: int, revision: int, uncorrected: Compare) -> None:
        """Offer a snapshot's revision, or 0, and return when no other server has a newer one.

        Raises `Conflict` when `uncorrected` fails, because another server has corrected the data.
        """
        store, started_s = self._store, self._clock.monotonic_s()
        await self._offer(cluster_id, revision, _OFFER_TTL_S)
        # 0 means unknown: only the orchestrator records the servers.
        server_count = max(self._configured_server_count, (await store.range(_COUNT_SERVERS)).count)
        while (waited_s := self._clock.monotonic_s() - started_s) < _OFFER_TTL_S:
            listing = await OFFERS.list(store, f"{cluster_id:016x}/")
            # A damaged offer may be the best one.
            offers = [*listing.readable.values(), *(_STILL_READING for _ in listing.damaged)]
            if not await commit(store, provided(uncorrected)):
                raise Conflict("another server has recovered the store")
            has_all_offers = 0 < server_count <= len(offers) or waited_s >= _OFFERS_WAIT_S
            better = {offer for offer in offers if offer > revision}
            if waited_s >= READING_S_MAX:  # A server that keeps failing renews its announcement.
                better.discard(_STILL_READING)
            if has_all_offers and not better:
                return
            await self._clock.sleep(_POLL_S)

    async def _offer(self, cluster_id: int, revision: int, ttl_s: int) -> None:
        row = OFFERS.row(f"{cluster_id:016x}/{self._server_id}")
        lease = await self._store.lease_grant(ttl_s)
        await row.overwrite(self._store, revision, lease=lease.id)
