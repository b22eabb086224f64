"""Deletes objects, or marks them while something has to happen first.

A marked object has a `deletionTimestamp`. It goes when its finalizers are gone and its grace period
is over, which the agent of a pod confirms by a deletion without one.
"""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.resources.errors import conflict, not_found
from decube.parts.orchestrator.resources.metadata import FOREGROUND, ORPHAN
from decube.parts.orchestrator.resources.reservations import released
from decube.parts.orchestrator.resources.rows import decode, encode_change, read_row
from decube.parts.orchestrator.resources.rules.all import rules_of
from decube.parts.orchestrator.resources.swapping import NOTHING, swap
from decube.parts.orchestrator.resources.versioned_store import store_of
from decube.store.types import Delete, KeyRange, Put

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.resources.kinds import Object, ResourceKind
    from decube.parts.orchestrator.resources.known import Known
    from decube.parts.orchestrator.resources.options import DeleteOptions
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Operation

_ATTEMPTS_MAX: Final = 8


class Deletion:
    """Deletes the objects of a store."""

    def __init__(self, store: Store, clock: Clock, known: Known | None = None) -> None:
        self._store = store
        self._known = known
        self._clock = clock

    async def delete(
        self,
        kind: ResourceKind,
        place: tuple[str, str],
        options: DeleteOptions,
        review: Callable[[Object], Awaitable[None]],
    ) -> tuple[Object, bool]:
        """Delete an object, or mark it while something has to happen first. Raises `Refused`.

        `review` gets the object before each try. Returns the last state, and whether the object is
        gone.
        """
        store = store_of(self._store, kind, self._known)
        row = await read_row(store, kind, *place)
        for _ in range(_ATTEMPTS_MAX):
            item = decode(kind, row.value, row.mod_revision)
            check_preconditions(kind, item, options)
            await review(item)
            write = self._deletion(kind, row, item, options)
            is_gone = isinstance(write, Delete)
            if write is None or options.dry_run:
                return item, is_gone
            besides = released(kind, item) if is_gone else NOTHING
            found = await swap(store, row, write, besides)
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
        grace_s = rules_of(kind).grace_period_s(item, options.grace_period_seconds)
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


def _finalizers(kind: ResourceKind, metadata: dict[str, Any], options: DeleteOptions) -> list[str]:
    """Return the finalizers of a deleted object: one says what happens to those that it owns."""
    present, policy = list(metadata.get("finalizers", ())), options.propagation_policy
    own = rules_of(kind).finalizer
    if own and "deletionTimestamp" not in metadata and own not in present:
        present.append(own)
    others = [one for one in present if one not in (ORPHAN, FOREGROUND)]
    if not policy and options.orphan_dependents is None:
        orphans = rules_of(kind).orphans_by_default and others == present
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
    """Check that an object is the one that a client wants to delete. Raises `Refused`."""
    metadata, wanted = item["metadata"], options.preconditions
    for name, title in (("uid", "UID"), ("resourceVersion", "ResourceVersion")):
        if wanted.get(name) not in (None, metadata[name]):
            raise conflict(
                kind,
                metadata["name"],
                f"the {title} in the precondition ({wanted[name]}) does not match the {title} in "
                f"record ({metadata[name]})",
            )
