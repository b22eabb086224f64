"""Changes many objects of a kind with few transactions.

For the scheduler and for agents, which write the same small change to thousands of pods. They know
the stored form of an object, so defaults and checks are left out. A transaction either writes all
of its objects or none; after a conflict, it is repeated with their current versions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Generic, NamedTuple

from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import ObjectT
from decube.parts.orchestrator.registry.deletion import is_finished
from decube.parts.orchestrator.registry.storage.rows import decode, encode, encode_change
from decube.parts.orchestrator.registry.storage.transactions import revision_equals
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
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.storage.transactions import Namespaces
    from decube.store.protocol import Store
    from decube.store.types import LeaseId

BATCH_SIZE_MAX: Final = 127
"""The operations in a transaction that every etcd allows, without one for the caller."""
_CREATED_AT_ONCE: Final = BATCH_SIZE_MAX // 2
"""Each may need a condition for its namespace too."""
_ATTEMPTS_MAX: Final = 8


class BatchUpdate(NamedTuple, Generic[ObjectT]):
    """A change of an object from its last known row.

    `change` returns None to leave the object as it is. An object that is marked for deletion goes
    if nothing keeps it any more.
    """

    row: KeyValue
    change: Callable[[ObjectT], ObjectT | None]


async def update_many(
    store: Store, kind: ResourceKind, updates: Sequence[BatchUpdate], *, atomic: bool = False
) -> list[int]:
    """Change objects, and return the new revision of each; 0 for those that were not changed.

    With `atomic`, either all of them change or none. Raises `StatusError` if there are too many for
    that, or if others change the objects all the time.
    """
    if atomic and len(updates) > BATCH_SIZE_MAX:
        text = f"{len(updates)} objects cannot change together, at most {BATCH_SIZE_MAX} can"
        raise StatusError("BadRequest", text)
    revisions: list[int] = []
    for start in range(0, len(updates), BATCH_SIZE_MAX):
        part = updates[start : start + BATCH_SIZE_MAX]
        revisions += await _change_part(store, kind, part, atomic=atomic)
    return revisions


async def _change_part(
    store: Store, kind: ResourceKind, updates: Sequence[BatchUpdate], *, atomic: bool
) -> list[int]:
    """Change the objects of one transaction."""
    rows: dict[int, KeyValue] = {place: update.row for place, update in enumerate(updates)}
    for _ in range(_ATTEMPTS_MAX):
        writes: dict[int, Put | Delete] = {}
        for place, row in rows.items():
            after = updates[place].change(decode(kind, row.value, row.mod_revision))
            if after is not None:
                put = Put(row.key, encode_change(kind, after, row), row.lease)
                writes[place] = Delete(KeyRange(row.key)) if is_finished(after) else put
        if not writes or (atomic and len(writes) < len(updates)):
            return [0] * len(updates)
        reads = tuple(RangeRequest(range=KeyRange(rows[place].key)) for place in writes)
        compares = tuple(
            revision_equals(rows[place].key, rows[place].mod_revision) for place in writes
        )
        answer = await store.txn(
            Txn(compares=compares, success=tuple(writes.values()), failure=reads)
        )
        if answer.succeeded:
            return [answer.revision if place in writes else 0 for place in range(len(updates))]
        rows = {
            place: found.kvs[0]
            for place, found in zip(writes, answer.results, strict=True)
            if isinstance(found, RangeResult) and found.kvs and not unreadable_reason(found.kvs[0])
        }
    raise StatusError(
        "Conflict", f"the {kind.group_resource} are changed by others all the time: try again"
    )


async def create_many(
    store: Store,
    namespaces: Namespaces,
    kind: ResourceKind,
    items: Sequence[Object],
    lease: LeaseId = NO_LEASE,
) -> int:
    """Create objects with new names, and return how many. Those without a namespace are left out.

    The objects have the stored form.
    """
    created = 0
    for start in range(0, len(items), _CREATED_AT_ONCE):
        part = items[start : start + _CREATED_AT_ONCE]
        for _ in range(_ATTEMPTS_MAX):
            puts: list[Put] = []
            compares: dict[bytes, Compare] = {}
            for item in part:
                metadata = item["metadata"]
                try:
                    exists = await namespaces.condition(kind, metadata)
                except StatusError:
                    continue
                key = kind.key(metadata.get("namespace", ""), metadata["name"])
                compares |= {one.range.key: one for one in (revision_equals(key, 0), *exists)}
                puts.append(Put(key, encode(kind, item), lease))
            if not puts:
                break
            answer = await store.txn(Txn(compares=tuple(compares.values()), success=tuple(puts)))
            if answer.succeeded:
                created += len(puts)
                break
            for item in part:
                namespaces.forget(item["metadata"].get("namespace", ""))
    return created
