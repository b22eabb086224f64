"""Orders the writes of one server that the quotas of a namespace limit.

Each transaction stores an object with its charged quotas, and requires that these are unchanged. So
a write starts from the quotas of its predecessor. A pipelined write does not wait for that one's
commit, and compares their values because their revisions are still unknown. Such writes share a
sync. If one fails, those behind it fail too, and are repeated one at a time.

Under load a quota changes all the time, so whoever else wants to write it must pause the queue.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.tasks import wait_at_most
from decube.kube.errors import StatusError
from decube.kube.kinds import RESOURCE_QUOTAS
from decube.kube.metadata import key_of, name_of, with_metadata
from decube.registry.storage.rows import encode_for_storage
from decube.store.types import Put, has_revision, has_value

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

    from decube.kube.api import ResourceQuota
    from decube.registry.cache.listers import ObjectLister
    from decube.store.protocol import Store
    from decube.store.types import Compare, Txn, TxnResult

    Charge = Callable[[], Awaitable[Sequence["QuotaUpdate"]]]

_UNCOMMITTED: Final = "0"
"""The `resourceVersion` of a quota whose transaction is in flight."""
_PAUSE_S_MAX: Final = 1.0
"""Then writes continue: the pause may wait for a webhook, which can write to the same namespace."""


class QuotaUpdate(NamedTuple):
    """A ResourceQuota before and after a write's usage is added to its `status.used`."""

    old: ResourceQuota
    new: ResourceQuota


class QuotaWriteQueue:
    """Orders the writes that update one namespace's ResourceQuotas. Exists only while in use."""

    def __init__(self, listers: ObjectLister) -> None:
        self._listers = listers
        self._lock = asyncio.Lock()
        self._write_count = 0
        self._in_flight_count = 0
        self._is_drained = asyncio.Event()
        self._is_drained.set()
        self._pause_ends: set[asyncio.Event] = set()
        self._charged: dict[str, ResourceQuota] = {}
        """The quotas as these writes store them, by name. The watch cache gets them later."""

    def latest_quota_version(self, cached: ResourceQuota) -> ResourceQuota:
        """Return the newer of the cached quota and this queue's last, maybe uncommitted, update."""
        own = self._charged.get(name_of(cached), cached)
        return (
            own
            if _is_quota_update_uncommitted(own)
            else max(cached, own, key=_quota_resource_version)
        )

    async def commit_with_quota_updates(
        self, store: Store, txn: Txn, charge: Charge, *, is_pipelined: bool
    ) -> TxnResult:
        """Commit a transaction together with the ResourceQuota updates that `charge` computes."""
        self._write_count += 1
        try:
            if is_pipelined and (
                result := await self._try_commit_with_writes_in_flight(store, txn, charge)
            ):
                return result
            async with self._lock:
                await self._is_drained.wait()
                return await self._commit_transaction(
                    store, txn, await self._compute_quota_updates_when_unpaused(charge)
                )
        finally:
            self._write_count -= 1

    @asynccontextmanager
    async def pause_quota_updates(self) -> AsyncIterator[None]:
        """Let the transactions in flight finish, and hold back further ones. Can be nested."""
        end = asyncio.Event()
        self._pause_ends.add(end)
        expiry = asyncio.get_running_loop().call_later(_PAUSE_S_MAX, end.set)
        try:
            await wait_at_most(self._is_drained.wait(), _PAUSE_S_MAX)
            yield
        finally:
            expiry.cancel()
            end.set()
            self._pause_ends.remove(end)

    async def _compute_quota_updates_when_unpaused(self, charge: Charge) -> Sequence[QuotaUpdate]:
        for end in tuple(self._pause_ends):
            await end.wait()
        return await charge()

    async def _try_commit_with_writes_in_flight(
        self, store: Store, txn: Txn, charge: Charge
    ) -> TxnResult | None:
        """Commit without waiting for the writes in flight.

        Returns None on a denial or conflict, which one of those uncommitted writes may have caused.
        """
        try:
            async with self._lock:
                updates = await self._compute_quota_updates_when_unpaused(charge)
        except StatusError:
            return None
        result = await self._commit_transaction(store, txn, updates)
        return result if result.succeeded else None

    async def _commit_transaction(
        self, store: Store, txn: Txn, updates: Sequence[QuotaUpdate]
    ) -> TxnResult:
        if not updates:
            return await store.txn(txn)
        quotas = [with_metadata(new, {"resourceVersion": _UNCOMMITTED}) for _, new in updates]
        self._charged |= {name_of(quota): quota for quota in quotas}
        self._in_flight_count += 1
        self._is_drained.clear()
        try:
            result = await store.txn(_with_quota_updates(txn, updates))
        except BaseException:
            self._charged.clear()
            raise
        finally:
            self._in_flight_count -= 1
            if not self._in_flight_count:
                self._is_drained.set()
        if result.succeeded:
            for quota in quotas:  # In place, because a later write may have replaced it.
                quota["metadata"]["resourceVersion"] = str(result.revision)
        else:
            self._charged.clear()
        # Reads wait for a recorded revision. The next write need not, if `_charged` has its quotas.
        if self._write_count == 1 or not self._charged:
            self._listers.record_write_revision(RESOURCE_QUOTAS, result.revision)
        return result


def _with_quota_updates(txn: Txn, updates: Sequence[QuotaUpdate]) -> Txn:
    compares, writes = list(txn.compares), list(txn.success)
    for old, new in updates:
        key = RESOURCE_QUOTAS.key(*key_of(old))
        compares.append(_quota_unchanged_precondition(key, old))
        writes.append(Put(key, encode_for_storage(RESOURCE_QUOTAS, new)))
    return msgspec.structs.replace(txn, compares=tuple(compares), success=tuple(writes))


def _quota_unchanged_precondition(key: bytes, quota: ResourceQuota) -> Compare:
    if _is_quota_update_uncommitted(quota):
        return has_value(key, encode_for_storage(RESOURCE_QUOTAS, quota))
    return has_revision(key, _quota_resource_version(quota))


def _is_quota_update_uncommitted(quota: ResourceQuota) -> bool:
    return quota["metadata"]["resourceVersion"] == _UNCOMMITTED


def _quota_resource_version(quota: ResourceQuota) -> int:
    return int(quota["metadata"]["resourceVersion"])
