"""Writes many complete objects of one kind, without defaulting, validation or admission.

The scheduler makes the same small change to thousands of pods. Each gets its own transaction and
its own `resourceVersion`: a client resumes a watch after the version of its last event, and would
miss other objects with that version. The transactions start together and share the store's sync.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Generic, NamedTuple

from decube.kit.errors import DecubeError
from decube.kit.tasks import run_all
from decube.kube.errors import StatusError
from decube.kube.kinds import ObjectT, ResourceKind
from decube.registry.deletion import should_delete_during_update
from decube.registry.storage.rows import (
    decode_stored_object,
    encode_for_storage,
    encode_update_for_storage,
)
from decube.registry.storage.unreadable import unreadable_reason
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

    from decube.kube.metadata import Object
    from decube.registry.storage.transactions import NamespaceLifecycle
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
    """Update objects and return the new revision of each, or 0 if it was skipped or failed.

    With `atomic`, all objects are written in one transaction. An error is raised only if none was
    written: the store's, or `StatusError` for a transaction that is too large or keeps conflicting.
    """
    if atomic and len(updates) > BATCH_SIZE_MAX:
        message = f"{len(updates)} objects cannot change together, at most {BATCH_SIZE_MAX} can"
        raise StatusError("BadRequest", message)
    if atomic or len(updates) == 1:
        return [await _update_in_one_transaction(store, kind, updates)] * len(updates)
    revisions: list[int] = []
    errors: list[Exception] = []

    async def update_one(update: BatchUpdateItem) -> int:
        try:
            return await _update_in_one_transaction(store, kind, [update])
        except (StatusError, DecubeError) as error:
            errors.append(error)
            return 0

    while len(revisions) < len(updates) and not errors:
        batch = updates[len(revisions) : len(revisions) + BATCH_SIZE_MAX]
        revisions += await run_all(*map(update_one, batch))
    if errors and not any(revisions):
        raise errors[0]
    return revisions + [0] * (len(updates) - len(revisions))


async def _update_in_one_transaction(
    store: Store, kind: ResourceKind, updates: Sequence[BatchUpdateItem]
) -> int:
    """Update all objects and return the revision, or none and return 0. Retries conflicts."""
    rows = [update.row for update in updates]
    for _ in range(_ATTEMPTS_MAX):
        if not rows or len(rows) < len(updates):
            return 0
        writes: list[Put | Delete] = []
        for row, update in zip(rows, updates, strict=True):
            new = update.change(decode_stored_object(kind, row.value, row.mod_revision))
            if new is None:
                return 0
            put = Put(row.key, encode_update_for_storage(kind, new, row), row.lease)
            writes.append(Delete(KeyRange(row.key)) if should_delete_during_update(new) else put)
        compares = tuple(has_revision(row.key, row.mod_revision) for row in rows)
        reads = tuple(RangeRequest(range=KeyRange(row.key)) for row in rows)
        result = await store.txn(Txn(compares=compares, success=tuple(writes), failure=reads))
        if result.succeeded:
            return result.revision
        rows = [
            read.kvs[0]
            for read in result.results
            if isinstance(read, RangeResult) and read.kvs and not unreadable_reason(read.kvs[0])
        ]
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

    The objects of a batch share one `resourceVersion`, so this is only for Events and the objects
    that the server creates by default. Objects that exist, or whose namespace is missing or
    terminating, are skipped. Raises `StatusError` if others keep conflicting, after the rest.
    """
    created = conflicting = 0

    async def create(batch: Sequence[Object]) -> int | None:
        return await _create_in_one_transaction(store, namespaces, kind, batch, lease)

    for start in range(0, len(items), _CREATE_BATCH_SIZE):
        batch = items[start : start + _CREATE_BATCH_SIZE]
        counts = [await create(batch)]
        if counts == [None]:  # One busy namespace must not cost the objects of the others.
            counts = await run_all(*(create([item]) for item in batch))
        created += sum(count or 0 for count in counts)
        conflicting += counts.count(None)
    if conflicting:
        raise StatusError(
            "Conflict",
            f"{conflicting} of {len(items)} {kind.group_resource} were not created, because others "
            "change their namespaces all the time: try again",
        )
    return created


async def _create_in_one_transaction(
    store: Store,
    namespaces: NamespaceLifecycle,
    kind: ResourceKind,
    items: Sequence[Object],
    lease: LeaseId,
) -> int | None:
    """Create the objects that are absent, and return how many; None if conflicts persist."""
    existing: set[bytes] = set()
    for _ in range(_ATTEMPTS_MAX):
        puts: dict[bytes, Put] = {}
        compares: dict[bytes, Compare] = {}
        for item in items:
            metadata = item["metadata"]
            key = kind.key(metadata.get("namespace", ""), metadata["name"])
            if key in existing:
                continue
            try:
                conditions = await namespaces.active_namespace_preconditions(kind, metadata)
            except StatusError:
                continue
            compares |= {compare.range.key: compare for compare in (is_absent(key), *conditions)}
            puts[key] = Put(key, encode_for_storage(kind, item), lease)
        if not puts:
            return 0
        reads = tuple(RangeRequest(range=KeyRange(key), keys_only=True) for key in puts)
        result = await store.txn(
            Txn(compares=tuple(compares.values()), success=tuple(puts.values()), failure=reads)
        )
        if result.succeeded:
            return len(puts)
        existing.update(
            row.key for read in result.results if isinstance(read, RangeResult) for row in read.kvs
        )
        for item in items:
            namespaces.invalidate_cached_namespace(item["metadata"].get("namespace", ""))
    return None
