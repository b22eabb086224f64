"""Applies the quota of etcd to nested transactions, which its older releases do not charge.

Every transaction of a leader is nested in its fence. Without this check, controllers would keep
filling a full store, and would evict the pods of nodes whose heartbeats it rejects.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import Exhausted
from decube.store.delegating import DelegatingStore
from decube.store.limits import QUOTA, QUOTA_HINT
from decube.store.types import has_put

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.store.protocol import Store
    from decube.store.types import Txn, TxnResult


class QuotaCheckedStore(DelegatingStore):
    """A store that rejects puts while `is_full`."""

    def __init__(self, store: Store, is_full: Callable[[], bool]) -> None:
        super().__init__(store)
        self._is_full = is_full

    async def txn(self, request: Txn) -> TxnResult:
        """Evaluate a transaction; see `Store.txn`."""
        if self._is_full() and has_put(request):
            raise Exhausted("database space exceeded", reason=QUOTA, hint=QUOTA_HINT)
        return await self._store.txn(request)
