"""Charges the Roles and RoleBindings that DeCube's own REST API writes without the registry."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.access.users import ANONYMOUS
from decube.kit.errors import Denied, Exhausted, Unavailable
from decube.kube.errors import StatusError
from decube.kube.kinds import ROLE_BINDINGS, ROLES
from decube.registry.quotas.enforcer import QuotaWrite
from decube.registry.storage.transactions import stored_object_after_conflict
from decube.store.types import KeyRange, Put, RangeRequest, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.registry.quotas.enforcer import QuotaEnforcer
    from decube.store.protocol import Store
    from decube.store.types import TxnResult
    from decube.store.wrappers import Pending

_ATTEMPTS_MAX: Final = 32


class QuotaEnforcingRoleStore(DelegatingStore):
    """A store for transactions with one write. Raises `Denied` and `Exhausted` for a quota."""

    def __init__(self, store: Store, quotas: QuotaEnforcer) -> None:
        super().__init__(store)
        self._quotas = quotas

    def txn(self, request: Txn) -> Pending[TxnResult]:
        """Evaluate a transaction, and charge the Role or RoleBinding that it puts."""
        for put in request.success:
            for kind in (ROLES, ROLE_BINDINGS):
                if isinstance(put, Put) and put.key.startswith(kind.key_prefix.encode()):
                    return self._commit(request, kind, put)
        return self._store.txn(request)

    async def _commit(self, request: Txn, kind: ResourceKind, put: Put) -> TxnResult:
        namespace, name = kind.parse_key(put.key)
        item = {"metadata": {"namespace": namespace, "name": name}}
        if not self._quotas.storage_allowance(namespace).is_limited:
            return await self._store.txn(request)
        read = (RangeRequest(range=KeyRange(put.key)),)
        for _ in range(_ATTEMPTS_MAX):
            # The caller must not take a changed quota for a failure of its own conditions.
            probe = Txn(compares=request.compares, success=read, failure=request.failure)
            if not (result := await self._store.txn(probe)).succeeded:
                return result
            old = stored_object_after_conflict(result.results[0])
            if old and len(put.value) < old.value_size:
                return await self._store.txn(request)  # No limit delays a revocation.
            stored, old_size_bytes = (item, old.value_size) if old else (None, 0)
            # The user only says that this is neither a controller nor a node.
            write = QuotaWrite(kind, item, stored, len(put.value), old_size_bytes, ANONYMOUS)
            try:
                result = await self._quotas.commit_with_quota_usage(self._store, request, [write])
            except StatusError as error:
                if wait_s := error.details.get("retryAfterSeconds"):
                    raise Exhausted(error.message, retry_after_s=wait_s) from error
                raise Denied(error.message) from error
            if result.succeeded:
                return result
        raise Unavailable(f"the quotas of the namespace {namespace} keep changing: try again")
