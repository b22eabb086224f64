"""The parts from which `commit.py` builds a transaction, and the caches behind two of them."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kube.errors import forbidden, not_found
from decube.kube.kinds import EVENTS, NAMESPACES, ResourceKind
from decube.kube.metadata import is_terminating, name_or_generate_name
from decube.registry.storage.rows import decode_stored_object
from decube.registry.storage.unreadable import require_readable_object
from decube.store.types import (
    NO_LEASE,
    Compare,
    KeyRange,
    Operation,
    RangeRequest,
    RangeResult,
    has_revision,
)

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, LeaseId, OperationResult

_NAMESPACES_MAX: Final = 10_000
_EVENT_TTL_S: Final = 3600
_LEASE_REUSE_S: Final = 60


class ExtraTxnOperations(msgspec.Struct, frozen=True):
    """Preconditions and writes, such as IP allocations, committed atomically with an object."""

    compares: tuple[Compare, ...] = ()
    writes: tuple[Operation, ...] = ()

    def __add__(self, other: ExtraTxnOperations) -> ExtraTxnOperations:
        """Return the operations of both."""
        if other is NO_EXTRA_OPERATIONS:
            return self
        return ExtraTxnOperations(self.compares + other.compares, self.writes + other.writes)


NO_EXTRA_OPERATIONS: Final = ExtraTxnOperations()


def stored_object_after_conflict(read: OperationResult) -> KeyValue | None:
    """Return the key-value pair that a transaction has read, None if the key does not exist."""
    return read.kvs[0] if isinstance(read, RangeResult) and read.kvs else None


class NamespaceLifecycle:
    """Rejects new objects in missing or terminating namespaces, like the admission plugin."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._preconditions: dict[str, tuple[Compare]] = {}

    async def active_namespace_preconditions(
        self, kind: ResourceKind, metadata: dict[str, Any]
    ) -> tuple[Compare, ...]:
        """Return the transaction condition that the object's namespace is unchanged and active.

        Raises `StatusError` if the namespace is missing or terminating.
        """
        if not kind.is_namespaced:
            return ()
        name = metadata["namespace"]
        if name not in self._preconditions:
            key = NAMESPACES.key("", name)
            result = await self._store.range(RangeRequest(range=KeyRange(key)))
            if not result.kvs:
                raise not_found(NAMESPACES, name)
            row = require_readable_object(NAMESPACES, result.kvs[0])
            if is_terminating(decode_stored_object(NAMESPACES, row.value, 0)):
                error = forbidden(
                    kind,
                    name_or_generate_name({"metadata": metadata}),
                    f"unable to create new content in namespace {name} because it is being "
                    "terminated",
                )
                # Controllers stop trying when they see this cause.
                message = f"namespace {name} is being terminated"
                cause = {"reason": "NamespaceTerminating", "field": "metadata.namespace"}
                error.details["causes"] = [{**cause, "message": message}]
                raise error
            if len(self._preconditions) >= _NAMESPACES_MAX:
                self._preconditions.clear()
            self._preconditions[name] = (has_revision(key, row.mod_revision),)
        return self._preconditions[name]

    def is_active_at_revision(self, name: str, revision: int) -> bool:
        """Return whether the namespace is cached as active at exactly this `resourceVersion`."""
        return any(compare.operand == revision for compare in self._preconditions.get(name, ()))

    def invalidate_cached_namespace(self, name: str) -> None:
        """Forget that a namespace is active, so that the next create reads it from the store."""
        self._preconditions.pop(name, None)


def is_event_kind(kind: ResourceKind) -> bool:
    """Return whether a kind is Event, in either of its API groups."""
    return kind.resource == EVENTS.resource and kind.group in ("", "events.k8s.io")


class EventTtlLeaseManager:
    """Provides the etcd leases that expire Events after an hour, one new lease per minute."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._lease = NO_LEASE
        self._granted_s = 0.0
        self._granting = asyncio.Lock()

    async def get_or_grant_etcd_lease_if_event(self, kind: ResourceKind) -> LeaseId:
        """Return the etcd-style lease that expires an Event, or `NO_LEASE` for other kinds."""
        if not is_event_kind(kind):
            return NO_LEASE
        async with self._granting:  # Concurrent commits would grant one each.
            now_s = self._clock.monotonic_s()
            if self._lease == NO_LEASE or now_s - self._granted_s >= _LEASE_REUSE_S:
                self._lease = (await self._store.lease_grant(_EVENT_TTL_S + _LEASE_REUSE_S)).id
                self._granted_s = now_s
            return self._lease
