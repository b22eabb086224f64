"""Stores that wrap another store and change part of its behaviour."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.errors import Exhausted
from decube.store.types import QUOTA, QUOTA_HINT, has_put

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine
    from contextlib import AbstractAsyncContextManager

    from decube.store.protocol import Store, StoreDump, Watch
    from decube.store.types import (
        LeaseGrant,
        LeaseId,
        LeaseStatus,
        RangeRequest,
        RangeResult,
        Revision,
        StoreStatus,
        Txn,
        TxnResult,
        WatchRequest,
    )

type Pending[Result] = Coroutine[Any, Any, Result]
"""A coroutine that is returned without being awaited, which saves a frame per wrapper."""

WRITES: Final = frozenset({"txn", "lease_grant", "lease_keep_alive", "lease_revoke", "compact"})
"""The operations that can change the store."""


class DelegatingStore:
    """A `Store` that passes every call to another one, which its creator closes.

    Subclasses override `_call`, through which all calls go except `watch`, `dump` and `close`.
    """

    def __init__(self, store: Store) -> None:
        self._store = store

    def _call[Result](
        self,
        operation: str,  # noqa: ARG002
        call: Callable[[Store], Pending[Result]],
    ) -> Pending[Result]:
        """Run a call on the wrapped store. `operation` is the name of the method."""
        return call(self._store)

    def range(self, request: RangeRequest) -> Pending[RangeResult]:
        """Read keys; see `Store.range`."""
        return self._call("range", lambda store: store.range(request))

    def txn(self, request: Txn) -> Pending[TxnResult]:
        """Evaluate a transaction; see `Store.txn`."""
        return self._call("txn", lambda store: store.txn(request))

    def watch(self, request: WatchRequest) -> AbstractAsyncContextManager[Watch]:
        """Open a watch; see `Store.watch`."""
        return self._store.watch(request)

    def lease_grant(self, ttl_s: int, lease_id: LeaseId | None = None) -> Pending[LeaseGrant]:
        """Grant a lease; see `Store.lease_grant`."""
        return self._call("lease_grant", lambda store: store.lease_grant(ttl_s, lease_id))

    def lease_keep_alive(self, lease_id: LeaseId) -> Pending[int]:
        """Renew a lease; see `Store.lease_keep_alive`."""
        return self._call("lease_keep_alive", lambda store: store.lease_keep_alive(lease_id))

    def lease_revoke(self, lease_id: LeaseId) -> Pending[Revision]:
        """End a lease; see `Store.lease_revoke`."""
        return self._call("lease_revoke", lambda store: store.lease_revoke(lease_id))

    def lease_status(self, lease_id: LeaseId, *, with_keys: bool = False) -> Pending[LeaseStatus]:
        """Read the state of a lease; see `Store.lease_status`."""
        return self._call(
            "lease_status", lambda store: store.lease_status(lease_id, with_keys=with_keys)
        )

    def leases(self) -> Pending[tuple[LeaseId, ...]]:
        """List all live leases; see `Store.leases`."""
        return self._call("leases", lambda store: store.leases())

    def compact(self, revision: Revision) -> Pending[None]:
        """Delete history; see `Store.compact`."""
        return self._call("compact", lambda store: store.compact(revision))

    def dump(self, *, history: bool = False) -> AbstractAsyncContextManager[StoreDump]:
        """Open a dump; see `Store.dump`."""
        return self._store.dump(history=history)

    def status(self) -> Pending[StoreStatus]:
        """Return the status; see `Store.status`."""
        return self._call("status", lambda store: store.status())

    async def close(self) -> None:
        """Do nothing: the wrapped store is closed by its owner."""


class LocalReads(DelegatingStore):
    """A `Store` whose reads are all serializable, for `?consistency=local`."""

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read keys from the server's own copy; see `Store.range`."""
        return await self._store.range(msgspec.structs.replace(request, serializable=True))


class QuotaCheckedStore(DelegatingStore):
    """Rejects puts while `is_full`: older etcd releases exempt nested transactions from the quota.

    Every transaction of a leader is nested in its fence. Without this check, controllers would keep
    filling a full store, and would evict the pods of nodes whose heartbeats it rejects.
    """

    def __init__(self, store: Store, is_full: Callable[[], bool]) -> None:
        super().__init__(store)
        self._is_full = is_full

    async def txn(self, request: Txn) -> TxnResult:
        """Evaluate a transaction; see `Store.txn`."""
        if self._is_full() and has_put(request):
            raise Exhausted("database space exceeded", reason=QUOTA, hint=QUOTA_HINT)
        return await self._store.txn(request)
