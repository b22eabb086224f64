"""The client of the backend `cluster`, which holds requests while etcd's leadership is transferred.

`etcd_clusters/leader_transfer.py` announces a transfer, and gives the reason.
Only changes of its key count, and only briefly, so a key that a dead manager left is harmless.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.etcd_clusters.etcd_api.shared_keys import LEADER_TRANSFER
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError, Exhausted
from decube.store.remote import RemoteStore
from decube.store.types import KeyRange, WatchRequest

if TYPE_CHECKING:
    from decube.store.remote import RemoteOptions
    from decube.store.types import (
        LeaseGrant,
        LeaseId,
        RangeRequest,
        RangeResult,
        Revision,
        Txn,
        TxnResult,
    )

# Raft abandons a transfer after its election timeout, by default also one second.
HOLD_S_MAX: Final = 1.0
_RETRY_S: Final = 1.0
_WITHDRAWAL_DELAYS_S: Final = (1.0, 2.0, 4.0)
_FAIL_BACK_INTERVAL_S: Final = 1.0
"""Well below the lifetime of a virtual address, whose renewals would hang on a vanished member."""
_PROBE_TIMEOUT_S: Final = 2.0
_SYSTEM_CLOCK: Final = SystemClock()
_ANNOUNCEMENTS: Final = WatchRequest(range=KeyRange(LEADER_TRANSFER))


class ClusterStore(RemoteStore):
    """A `RemoteStore` that waits for announced transfers while `follow_transfers` runs."""

    def __init__(self, options: RemoteOptions, clock: Clock = _SYSTEM_CLOCK) -> None:
        super().__init__(options, clock)
        self._may_send = asyncio.Event()
        self._may_send.set()
        self._hold_limit: asyncio.TimerHandle | None = None

    async def prefer_local_member(self, probe: RangeRequest) -> None:
        """Return to the first endpoint after each failover: other machines can vanish silently."""
        while True:
            await self._clock.sleep(_FAIL_BACK_INTERVAL_S)
            await self.fail_back(probe, _PROBE_TIMEOUT_S)

    async def follow_transfers(self) -> None:
        """Watch the announcements until cancelled."""
        while True:
            with suppress(DecubeError):
                async with self.watch(_ANNOUNCEMENTS) as batches:
                    async for batch in batches:
                        for event in batch.events:
                            self._on_announcement(has_ended=event.deleted)
            await self._clock.sleep(_RETRY_S)

    def _on_announcement(self, *, has_ended: bool) -> None:
        if self._hold_limit is not None:
            self._hold_limit.cancel()
        # Also at a new announcement, so that no request waits for more than one.
        self._may_send.set()
        if not has_ended:
            self._may_send.clear()
            self._hold_limit = asyncio.get_running_loop().call_later(HOLD_S_MAX, self._may_send.set)

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read keys. A read that a transfer interrupts could fail over to the stopping member."""
        await self._may_send.wait()
        return await super().range(request)

    async def txn(self, request: Txn) -> TxnResult:
        """Evaluate a transaction; see `Store.txn`.

        The managers defragment a full etcd within seconds, which makes room to withdraw access.
        """
        await self._may_send.wait()
        for delay_s in _WITHDRAWAL_DELAYS_S if request.withdraws_access else ():
            with suppress(Exhausted):
                return await super().txn(request)
            await self._clock.sleep(delay_s)
        return await super().txn(request)

    async def lease_grant(self, ttl_s: int, lease_id: LeaseId | None = None) -> LeaseGrant:
        """Grant a lease; see `Store.lease_grant`."""
        await self._may_send.wait()
        return await super().lease_grant(ttl_s, lease_id)

    async def lease_revoke(self, lease_id: LeaseId) -> Revision:
        """End a lease; see `Store.lease_revoke`."""
        await self._may_send.wait()
        return await super().lease_revoke(lease_id)
