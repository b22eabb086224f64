"""Writes many complete objects of one kind, without defaulting, validation or admission.

The scheduler makes the same small change to thousands of pods. Each gets its own transaction and
its own `resourceVersion`: a client resumes a watch after the version of its last event, and would
miss other objects with that version. The transactions start together and share the store's sync.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Generic, NamedTuple

from decube.kit.tasks import run_all
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import ObjectT, ResourceKind
from decube.parts.orchestrator.registry.deletion import should_delete_during_update
from decube.parts.orchestrator.registry.storage.rows import (
    decode_stored_object,
    encode_for_storage,
    encode_update_for_storage,
)
from decube.parts.orchestrator.registry.storage.unreadable import unreadable_reason
from decube.store.types import (
    NO_LEASE,
    Compare,
    Delete,
    KeyRange,
    KeyValue,
    Put,
    RangeRequest,
    RangeResult,
    Txn,
    has_revision,
    is_absent,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.storage.transactions import NamespaceLifecycle
    from decube.store.protocol import Store
    from decube.store.types import LeaseId

BATCH_SIZE_MAX: Final = 127
"""etcd's limit of 128 operations per transaction, minus one that a store wrapper may add."""
_CREATE_BATCH_SIZE: Final = BATCH_SIZE_MAX // 2
"""Half a batch, because each object may also need a condition on its namespace."""
_ATTEMPTS_MAX: Final = 8


class BatchUpdateItem(NamedTuple, Generic[ObjectT]):
    """A stored object, and a function that returns its updated version, or None to skip it.

    A terminating object is removed if the update drops its last finalizer.
    """

    row: KeyValue
    change: Callable[[ObjectT], ObjectT | None]


async def update_many(
    store: Store, kind: ResourceKind, updates: Sequence[BatchUpdateItem], *, atomic: bool = False
) -> list[int]:
    """Update objects and return the new revision of each, or 0 for an unchanged one.

    With `atomic`, all objects are written in one transaction. Raises `StatusError` if that
    transaction is too large, or if conflicts persist.
    """
    if atomic and len(updates) > BATCH_SIZE_MAX:
        message = f"{len(updates)} objects cannot change together, at most {BATCH_SIZE_MAX} can"
        raise StatusError("BadRequest", message)
    if atomic or len(updates) == 1:
        return await _update_in_one_transaction(store, kind, updates)
    revisions: list[int] = []
    for start in range(0, len(updates), BATCH_SIZE_MAX):
        batch = updates[start : start + BATCH_SIZE_MAX]
        results = await run_all(
            *(_update_in_one_transaction(store, kind, [update]) for update in batch)
        )
        revisions += [revision for (revision,) in results]
    return revisions


async def _update_in_one_transaction(
    store: Store, kind: ResourceKind, updates: Sequence[BatchUpdateItem]
) -> list[int]:
    """Update all of the objects or none, retrying with the current ones after a conflict."""
    rows: dict[int, KeyValue] = {index: update.row for index, update in enumerate(updates)}
    for _ in range(_ATTEMPTS_MAX):
        writes: dict[int, Put | Delete] = {}
        for index, row in rows.items():
            new = updates[index].change(decode_stored_object(kind, row.value, row.mod_revision))
            if new is not None:
                put = Put(row.key, encode_update_for_storage(kind, new, row), row.lease)
                writes[index] = (
                    Delete(KeyRange(row.key)) if should_delete_during_update(new) else put
                )
        if not writes or len(writes) < len(updates):
            return [0] * len(updates)
        reads = tuple(RangeRequest(range=KeyRange(rows[index].key)) for index in writes)
        compares = tuple(
            has_revision(rows[index].key, rows[index].mod_revision) for index in writes
        )
        result = await store.txn(
            Txn(compares=compares, success=tuple(writes.values()), failure=reads)
        )
        if result.succeeded:
            return [result.revision] * len(updates)
        rows = {
            index: read.kvs[0]
            for index, read in zip(writes, result.results, strict=True)
            if isinstance(read, RangeResult) and read.kvs and not unreadable_reason(read.kvs[0])
        }
    raise StatusError(
        "Conflict", f"the {kind.group_resource} are changed by others all the time: try again"
    )


async def create_many(
    store: Store,
    namespaces: NamespaceLifecycle,
    kind: ResourceKind,
    items: Sequence[Object],
    lease: LeaseId = NO_LEASE,
) -> int:
    """Create already defaulted objects in batches, and return how many were created.

    A batch shares one `resourceVersion`, so this is only for Events and default objects.
    Objects whose namespace is missing or terminating are skipped.
    """
    created = 0
    for start in range(0, len(items), _CREATE_BATCH_SIZE):
        batch = items[start : start + _CREATE_BATCH_SIZE]
        for _ in range(_ATTEMPTS_MAX):
            puts: list[Put] = []
            compares: dict[bytes, Compare] = {}
            for item in batch:
                metadata = item["metadata"]
                try:
                    namespace_conditions = await namespaces.active_namespace_preconditions(
                        kind, metadata
                    )
                except StatusError:
                    continue
                key = kind.key(metadata.get("namespace", ""), metadata["name"])
                compares |= {
                    compare.range.key: compare
                    for compare in (is_absent(key), *namespace_conditions)
                }
                puts.append(Put(key, encode_for_storage(kind, item), lease))
            if not puts:
                break
            result = await store.txn(Txn(compares=tuple(compares.values()), success=tuple(puts)))
            if result.succeeded:
                created += len(puts)
                break
            for item in batch:
                namespaces.invalidate_cached_namespace(item["metadata"].get("namespace", ""))
    return created
