"""Writes an object if it is still the version that the write was computed from."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.parts.orchestrator.model.errors import forbidden, not_found
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.registry.storage.rows import decode
from decube.parts.orchestrator.registry.storage.unreadable import require_readable
from decube.store.types import (
    NO_LEASE,
    Compare,
    CompareOperator,
    CompareTarget,
    KeyRange,
    RangeRequest,
    RangeResult,
    Txn,
)

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, LeaseId, Operation


class ExtraOperations(NamedTuple):
    """What else the transaction that writes an object requires and writes."""

    compares: tuple[Compare, ...] = ()
    writes: tuple[Operation, ...] = ()


NO_EXTRA_OPERATIONS: Final = ExtraOperations()


async def swap(
    store: Store,
    row: KeyValue,
    write: Operation,
    besides: ExtraOperations = NO_EXTRA_OPERATIONS,
    *,
    frees_space: bool = False,
) -> int | KeyValue | None:
    """Write if the row is unchanged, and return the revision; else return the current row.

    A write that `frees_space` is a step of a deletion, which a full store accepts too.
    """
    read = RangeRequest(range=KeyRange(row.key))
    compares = (revision_equals(row.key, row.mod_revision), *besides.compares)
    writes = (write, *besides.writes)
    request = Txn(compares=compares, success=writes, failure=(read,), beyond_quota=frees_space)
    answer = await store.txn(request)
    return answer.revision if answer.succeeded else row_in(answer.results)


def revision_equals(key: bytes, revision: int) -> Compare:
    """Return the condition that a key was last written at a revision; 0: it does not exist."""
    return Compare(KeyRange(key), CompareTarget.MOD_REVISION, CompareOperator.EQUAL, revision)


def row_in(results: tuple[object, ...]) -> KeyValue | None:
    """Return the row that a transaction read."""
    (read,) = results
    return read.kvs[0] if isinstance(read, RangeResult) and read.kvs else None


# MERGED Whether a namespace takes new objects, as a condition of the transaction that creates one.

_KNOWN_MAX: Final = 10_000


class Namespaces:
    """Remembers the revision at which each namespace took objects."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._open: dict[str, int] = {}

    async def condition(self, kind: ResourceKind, metadata: dict[str, Any]) -> tuple[Compare, ...]:
        """Return the condition for a new object. Raises `Refused`."""
        if not kind.is_namespaced:
            return ()
        name, namespaces = metadata["namespace"], kind_of("v1", "Namespace")
        key = namespaces.key("", name)
        if name not in self._open:
            found = await self._store.range(RangeRequest(range=KeyRange(key)))
            if not found.kvs:
                raise not_found(namespaces, name)
            row = require_readable(namespaces, found.kvs[0])
            if decode(namespaces, row.value, 0)["metadata"].get("deletionTimestamp"):
                refused = forbidden(
                    kind,
                    metadata["name"],
                    f"unable to create new content in namespace {name} because it is being "
                    "terminated",
                )
                # Controllers stop trying when they see this cause.
                text = f"namespace {name} is being terminated"
                cause = {"reason": "NamespaceTerminating", "field": "metadata.namespace"}
                refused.details["causes"] = [{**cause, "message": text}]
                raise refused
            if len(self._open) >= _KNOWN_MAX:
                self._open.clear()
            self._open[name] = row.mod_revision
        revision = self._open[name]
        target = CompareTarget.MOD_REVISION
        return (Compare(KeyRange(key), target, CompareOperator.EQUAL, revision),)

    def forget(self, name: str) -> None:
        """Read a namespace again, because it has changed."""
        self._open.pop(name, None)


# MERGED Lets events expire after an hour, with leases of the store.
# MERGED
# MERGED Events of one minute share a lease, so that each costs nothing more.

_KEPT_S: Final = 3600
_SHARED_S: Final = 60
_EVENTS: Final = "events"


class Expiry:
    """Grants the leases."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._lease = NO_LEASE
        self._granted_s = 0.0

    async def lease_for(self, kind: ResourceKind) -> LeaseId:
        """Return the lease for an object that is written now."""
        if kind.resource != _EVENTS or kind.group not in ("", "events.k8s.io"):
            return NO_LEASE
        now_s = self._clock.monotonic_s()
        if self._lease == NO_LEASE or now_s - self._granted_s >= _SHARED_S:
            self._lease = (await self._store.lease_grant(_KEPT_S + _SHARED_S)).id
            self._granted_s = now_s
        return self._lease
