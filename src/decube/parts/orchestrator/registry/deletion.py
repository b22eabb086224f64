"""Deletes objects, or marks them while something has to happen first.

A marked object has a `deletionTimestamp`. It goes when its finalizers are gone and its grace period
is over, which the agent of a pod confirms by a deletion without one. An unreadable row is removed
at once. `full_store.py` describes deletions on a full store.
"""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, Protocol

from decube.kit.errors import Exhausted
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model.errors import StatusError, bad_request, conflict, not_found
from decube.parts.orchestrator.model.finalizers import FOREGROUND, ORPHAN
from decube.parts.orchestrator.registry.full_store import is_full
from decube.parts.orchestrator.registry.reservations import released, released_by_name
from decube.parts.orchestrator.registry.storage.rows import (
    decode,
    encode_change,
    read_unchecked_row,
)
from decube.parts.orchestrator.registry.storage.transactions import NO_EXTRA_OPERATIONS, swap
from decube.parts.orchestrator.registry.storage.unreadable import (
    object_name,
    unreadable_message,
    unreadable_reason,
)
from decube.parts.orchestrator.registry.storage.versioned_store import store_for
from decube.parts.orchestrator.registry.strategies.lookup import strategy_of
from decube.store.types import Delete, KeyRange, Put

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.options import DeleteOptions
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Operation

_ATTEMPTS_MAX: Final = 8


class Review(Protocol):
    """The admission of a deletion. Of an unreadable row, it only gets the name and namespace."""

    async def __call__(self, item: Object, *, is_readable: bool = True) -> None:
        """Raise `StatusError` to reject the deletion."""
        ...


class Deletion:
    """Deletes the objects of a store."""

    def __init__(self, store: Store, clock: Clock, known: Listers | None = None) -> None:
        self._store = store
        self._known = known
        self._clock = clock

    async def delete(
        self,
        kind: ResourceKind,
        place: tuple[str, str],
        options: DeleteOptions,
        review: Review,
        prepare_removal: Callable[[Object], Awaitable[None]] | None = None,
    ) -> tuple[Object, bool]:
        """Delete an object, or mark it while something has to happen first. Raises `StatusError`.

        `review` gets the object before each try. Returns the last state, and whether the object is
        gone. With `prepare_removal`, an object that a full store cannot mark is removed after it.
        """
        store = store_for(self._store, kind, self._known and self._known.converter)
        row = await read_unchecked_row(store, kind, *place)
        for _ in range(_ATTEMPTS_MAX):
            write: Operation | None
            if reason := unreadable_reason(row):
                item = _placeholder(kind, row, reason, options)
                await review(item, is_readable=False)
                write = Delete(KeyRange(row.key))
                besides = await released_by_name(self._store, kind, place)
            else:
                item = decode(kind, row.value, row.mod_revision)
                check_preconditions(kind, item, options)
                await review(item)
                write = self._deletion(kind, row, item, options)
                besides = released(kind, item) if isinstance(write, Delete) else NO_EXTRA_OPERATIONS
            is_gone = isinstance(write, Delete)
            if write is None or options.dry_run:
                return item, is_gone
            try:
                found = await swap(store, row, write, besides, frees_space=True)
            except Exhausted as error:
                if is_gone or prepare_removal is None or not is_full(error):
                    raise
                await prepare_removal(item)
                is_gone = True
                found = await swap(store, row, Delete(KeyRange(row.key)), released(kind, item))
            if isinstance(found, int):
                item["metadata"]["resourceVersion"] = str(found)
                return item, is_gone
            if found is None:
                raise not_found(kind, place[1])
            row = found
        raise conflict(kind, place[1])

    def _deletion(
        self, kind: ResourceKind, row: KeyValue, item: Object, options: DeleteOptions
    ) -> Operation | None:
        """Return the write that deletes or marks an object; None if it is marked already."""
        metadata = item["metadata"]
        finalizers = _finalizers(kind, metadata, options)
        grace_s = strategy_of(kind).grace_period_s(item, options.grace_period_seconds)
        before = metadata.get("deletionGracePeriodSeconds")
        if before is not None:
            grace_s = min(grace_s, before)
        if not grace_s and not finalizers and not _waits_for_content(item):
            return Delete(KeyRange(row.key))
        if before == grace_s and finalizers == metadata.get("finalizers", []):
            return None
        if before is None and "generation" in metadata:
            metadata["generation"] += 1
        ends = self._clock.now() + timedelta(seconds=grace_s)
        metadata |= {
            "deletionTimestamp": rfc3339(ends),
            "deletionGracePeriodSeconds": grace_s,
            "finalizers": finalizers,
        }
        if not finalizers:
            del metadata["finalizers"]
        if _waits_for_content(item):
            item["status"] = {**item.get("status", {}), "phase": "Terminating"}
        return Put(row.key, encode_change(kind, item, row), row.lease)


def _placeholder(kind: ResourceKind, row: KeyValue, reason: str, options: DeleteOptions) -> Object:
    """Return what stands for an unreadable row that can be deleted. Raises `StatusError`."""
    if options.preconditions.get("uid"):
        # The caller means an object that it has read, and this row may be another one.
        raise StatusError("InternalError", unreadable_message(kind, row.key, reason))
    if options.propagation_policy == "Orphan" or options.orphan_dependents:
        raise bad_request(
            f"{object_name(kind, row.key)} is unreadable, so its dependents cannot be orphaned: "
            "remove their ownerReferences, then delete it without --cascade=orphan"
        )
    namespace, name = kind.parse_key(row.key)
    metadata = {"name": name, "uid": "", "resourceVersion": str(row.mod_revision)}
    if namespace:
        metadata["namespace"] = namespace
    item = {"kind": kind.kind, "apiVersion": kind.api_version, "metadata": metadata}
    check_preconditions(kind, item, options)
    return item


def _finalizers(kind: ResourceKind, metadata: dict[str, Any], options: DeleteOptions) -> list[str]:
    """Return the finalizers of a deleted object: one says what happens to those that it owns."""
    present, policy = list(metadata.get("finalizers", ())), options.propagation_policy
    own = strategy_of(kind).finalizer
    if own and "deletionTimestamp" not in metadata and own not in present:
        present.append(own)
    others = [one for one in present if one not in (ORPHAN, FOREGROUND)]
    if not policy and options.orphan_dependents is None:
        orphans = strategy_of(kind).orphans_by_default and others == present
        return [*others, ORPHAN] if orphans else present
    if policy == "Orphan" or options.orphan_dependents:
        return [*others, ORPHAN]
    return [*others, FOREGROUND] if policy == "Foreground" else others


def is_finished(item: Object) -> bool:
    """Return whether nothing keeps a deleted object any more."""
    metadata = item["metadata"]
    return (
        bool(metadata.get("deletionTimestamp"))
        and not metadata.get("finalizers")
        and not metadata["deletionGracePeriodSeconds"]
        and not _waits_for_content(item)
    )


def _waits_for_content(item: Object) -> bool:
    """Return whether an object is a namespace that is not empty yet."""
    return item["kind"] == "Namespace" and bool(item.get("spec", {}).get("finalizers"))


def check_preconditions(kind: ResourceKind, item: Object, options: DeleteOptions) -> None:
    """Check that an object is the one that a client wants to delete. Raises `StatusError`."""
    metadata, wanted = item["metadata"], options.preconditions
    for name, title in (("uid", "UID"), ("resourceVersion", "ResourceVersion")):
        if wanted.get(name) not in (None, metadata[name]):
            raise conflict(
                kind,
                metadata["name"],
                f"the {title} in the precondition ({wanted[name]}) does not match the {title} in "
                f"record ({metadata[name]})",
            )
