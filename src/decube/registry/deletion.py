"""Prepares and commits deletions, like `rest.BeforeDelete` and `Store.Delete`.

A terminating object has a `deletionTimestamp`. It is removed when it has no finalizers and its
grace period is zero; the node's agent (kubelet) deletes a pod with a zero grace period once its
containers have stopped. An object that cannot be decoded is removed at once. See `full_store.py`
for deletions when the store is full.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec

from decube.access.users import User
from decube.kit.errors import Exhausted
from decube.kube.errors import StatusError, bad_request, conflict, ignore_status
from decube.kube.finalizers import FOREGROUND, ORPHAN
from decube.kube.kinds import ResourceKind
from decube.kube.metadata import Object, ObjectKey
from decube.model.timestamps import rfc3339
from decube.registry.full_store import is_store_full_error
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.prepared import PreparedWrite
from decube.registry.storage.rows import decode_stored_object, read_possibly_unreadable_object
from decube.registry.storage.stored_versions import require_defined_version
from decube.registry.storage.unreadable import (
    resource_and_name_from_key,
    unreadable_object_message,
    unreadable_reason,
)
from decube.registry.storage.versioned_store import row_in_request_version
from decube.registry.strategies.lookup import strategy_for_kind
from decube.store.types import KeyValue, Revision

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kit.clock import Clock
    from decube.kube.metadata import AnyObject
    from decube.registry.commit import Committer
    from decube.registry.prepared import CommittedWrite, Effect
    from decube.registry.webhooks.conversion import CustomResourceConverter
    from decube.store.protocol import Store

_GRACE_S_MAX: Final = 2**63 // 10**9
"""The longest duration in Go, 292 years. A timestamp cannot hold the end of every longer one."""


class DeleteAdmissionCallback(Protocol):
    """Runs admission for a DELETE. For an undecodable object, `item` has only metadata."""

    async def __call__(self, item: Object, *, is_readable: bool = True) -> None:
        """Raise `StatusError` to reject the deletion."""
        ...


class DeleteRequest(msgspec.Struct, frozen=True):
    """A request to delete one object.

    `admit` runs admission before each attempt. If `prepare_removal` is set and etcd is too full to
    write `deletionTimestamp`, it is called, and the object is then removed without a grace period.
    """

    kind: ResourceKind
    key: ObjectKey
    options: DeleteOptions
    admit: DeleteAdmissionCallback
    prepare_removal: Callable[[Object], Awaitable[None]] | None = None
    cached: KeyValue | None = None
    """The object in the watch cache, which has checked that it is readable."""
    is_best_effort: bool = False
    user: User | None = None
    """These two are as in `WriteOptions`."""


class ObjectDeleter:
    """Deletes objects for the `Registry`, honoring finalizers and grace periods."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        committer: Committer,
        converter: CustomResourceConverter | None,
    ) -> None:
        self._store = store
        self._committer = committer
        self._converter = converter
        self._clock = clock

    async def delete(self, request: DeleteRequest, row: KeyValue) -> CommittedWrite:
        """Remove a stored object or mark it as terminating. Raises `StatusError`."""
        write = await self._prepare(request, row)
        try:
            (committed,) = await self._committer.commit([write])
        except Exhausted as error:
            if write.effect != "store" or not is_store_full_error(error):
                raise
            return await self._remove_from_full_store(request, write, error)
        if committed.write.effect == "store" and should_delete_during_update(committed.obj):
            return await self._remove_after_grace_period(committed, row)
        return committed

    async def _prepare(self, request: DeleteRequest, row: KeyValue) -> PreparedWrite:
        """Check the preconditions, run admission, and decide what happens to the object."""
        kind, options = request.kind, request.options
        effect: Effect
        if row is not request.cached and (reason := unreadable_reason(row)):
            old, new = None, _stub_for_undecodable_object(kind, row, reason, options)
            await request.admit(new, is_readable=False)
            effect = "remove"
        else:
            require_defined_version(kind, row)
            readable = await row_in_request_version(kind, row, self._converter)
            old = decode_stored_object(kind, readable.value, row.mod_revision)
            check_preconditions(kind, old, options)
            await request.admit(old)
            effect, new = _plan_deletion(kind, old, options, self._clock.now())
        return PreparedWrite(
            kind=kind,
            key=row.key,
            operation="DELETE",
            effect=effect,
            options=WriteOptions(
                user=request.user,
                is_dry_run=bool(options.dry_run),
                is_best_effort=request.is_best_effort,
            ),
            new=new,
            old=old,
            row=row,
            prepare_again=partial(self._prepare, request),
        )

    async def _remove_after_grace_period(
        self, marked: CommittedWrite, earlier: KeyValue
    ) -> CommittedWrite:
        """Remove an object whose grace period was just set to zero."""
        item, revision = marked.obj, Revision(marked.revision)
        row = msgspec.structs.replace(earlier, value=marked.stored_json, mod_revision=revision)
        removal = msgspec.structs.replace(
            marked.write, effect="remove", new=item, old=item, row=row
        )
        with ignore_status("NotFound"):  # From now on, any update removes it too.
            (committed,) = await self._committer.commit([removal])
            return committed
        return msgspec.structs.replace(marked, write=removal)

    async def _remove_from_full_store(
        self, request: DeleteRequest, write: PreparedWrite, error: Exhausted
    ) -> CommittedWrite:
        """Remove an object that a full etcd cannot mark as terminating, or raise `error`."""
        # A full etcd has checked no condition, and `prepare_removal` cannot be undone.
        row = await read_possibly_unreadable_object(self._store, request.kind, *request.key)
        if write.row is None or row.mod_revision != write.row.mod_revision:
            write = await self._prepare(request, row)
        if write.effect == "store":
            if not should_delete_during_update(write.new):
                if request.prepare_removal is None:
                    raise error
                await request.prepare_removal(write.new)
            write = msgspec.structs.replace(write, effect="remove")
        (committed,) = await self._committer.commit([write])
        return committed


def _plan_deletion(
    kind: ResourceKind, item: Object, options: DeleteOptions, now: datetime
) -> tuple[Effect, Object]:
    """Return whether a deletion removes an object or stores it as terminating, and its state."""
    strategy, metadata = strategy_for_kind(kind), item["metadata"]
    finalizers = _finalizers_for_deletion(kind, metadata, options)
    old_grace_s = metadata.get("deletionGracePeriodSeconds")
    requested_s = options.grace_period_seconds
    grace_s = strategy.deletion_grace_period_s(
        item, old_grace_s if requested_s is None else requested_s
    )
    if old_grace_s is not None:
        grace_s = min(grace_s, old_grace_s)
    if not grace_s and not finalizers and not _has_namespace_finalizers(item):
        if not old_grace_s or options.dry_run:
            return "remove", item
        # As in Kubernetes, watches see the end of the grace period as MODIFIED before the removal.
        ended = {"deletionTimestamp": rfc3339(now), "deletionGracePeriodSeconds": 0}
        metadata = {name: value for name, value in metadata.items() if name != "finalizers"}
        return "store", {**item, "metadata": metadata | ended}
    # During a grace period, only a deletion that shortens it has an effect.
    if old_grace_s == grace_s and (grace_s or finalizers == metadata.get("finalizers", [])):
        return "none", item
    metadata = {**metadata}
    item = {**item, "metadata": metadata}
    if old_grace_s is None:
        if "generation" in metadata:
            metadata["generation"] += 1
        strategy.prepare_for_termination(item, rfc3339(now))
    deadline, grace_s = _deletion_timestamp_and_grace_s(metadata, grace_s, now)
    metadata |= {
        "deletionTimestamp": rfc3339(deadline),
        "deletionGracePeriodSeconds": grace_s,
        "finalizers": finalizers,
    }
    if not finalizers:
        del metadata["finalizers"]
    if _has_namespace_finalizers(item):
        item["status"] = {**item.get("status", {}), "phase": "Terminating"}
    return "store", item


def _stub_for_undecodable_object(
    kind: ResourceKind, row: KeyValue, reason: str, options: DeleteOptions
) -> Object:
    """Return a metadata-only stand-in for an undecodable stored object. Raises `StatusError`."""
    if options.preconditions.get("uid"):
        # The uid of an unreadable row is unknown, so the precondition cannot be checked.
        raise StatusError("InternalError", unreadable_object_message(kind, row.key, reason))
    if options.propagation_policy == "Orphan" or options.orphan_dependents:
        raise bad_request(
            f"{resource_and_name_from_key(kind, row.key)} is unreadable, so its dependents cannot "
            "be orphaned: remove their ownerReferences, then delete it without --cascade=orphan"
        )
    namespace, name = kind.parse_key(row.key)
    metadata = {"name": name, "uid": "", "resourceVersion": str(row.mod_revision)}
    if namespace:
        metadata["namespace"] = namespace
    item = {"kind": kind.kind, "apiVersion": kind.api_version, "metadata": metadata}
    check_preconditions(kind, item, options)
    return item


def _deletion_timestamp_and_grace_s(
    metadata: Object, grace_s: int, now: datetime
) -> tuple[datetime, int]:
    """Return the new `deletionTimestamp` and `deletionGracePeriodSeconds`, like `BeforeDelete`."""
    old_grace_s = metadata.get("deletionGracePeriodSeconds")
    if old_grace_s is None or not metadata.get("deletionTimestamp"):
        grace_s = min(grace_s, _GRACE_S_MAX)
        return now + timedelta(seconds=grace_s), grace_s
    deadline = datetime.fromisoformat(metadata["deletionTimestamp"])
    deadline -= timedelta(seconds=old_grace_s - grace_s)
    if grace_s < old_grace_s and deadline < now:
        return now, min(grace_s, 1)  # Only a request for 0 may skip the node's confirmation.
    return deadline, grace_s


def _finalizers_for_deletion(
    kind: ResourceKind, metadata: dict[str, Any], options: DeleteOptions
) -> list[str]:
    """Return an object's finalizers, adjusted to the deletion's `propagationPolicy`."""
    present, policy = list(metadata.get("finalizers", ())), options.propagation_policy
    strategy = strategy_for_kind(kind)
    if "deletionTimestamp" not in metadata and strategy.finalizer not in ("", *present):
        present.append(strategy.finalizer)
    others = [name for name in present if name not in (ORPHAN, FOREGROUND)]
    if not policy and options.orphan_dependents is None:
        orphans = strategy.orphans_by_default and others == present
        return [*others, ORPHAN] if orphans else present
    if policy == "Orphan" or options.orphan_dependents:
        return [*others, ORPHAN]
    return [*others, FOREGROUND] if policy == "Foreground" else others


def should_delete_during_update(item: Object) -> bool:
    """Return whether a terminating object can be removed, like `ShouldDeleteDuringUpdate`."""
    metadata = item["metadata"]
    return (
        bool(metadata.get("deletionTimestamp"))
        and not metadata.get("finalizers")
        and not metadata["deletionGracePeriodSeconds"]
        and not _has_namespace_finalizers(item)
    )


def _has_namespace_finalizers(item: Object) -> bool:
    """Return whether an object is a Namespace whose `spec.finalizers` block its removal."""
    return item["kind"] == "Namespace" and bool(item.get("spec", {}).get("finalizers"))


def check_preconditions(kind: ResourceKind, item: AnyObject, options: DeleteOptions) -> None:
    """Raise a 409 `StatusError` unless the `uid` and `resourceVersion` preconditions hold."""
    metadata: Mapping[str, Any] = item["metadata"]
    preconditions = options.preconditions
    for name, label, hint in (
        ("uid", "UID", "deleted and then recreated"),
        ("resourceVersion", "ResourceVersion", "modified"),
    ):
        if preconditions.get(name) not in (None, metadata[name]):
            raise conflict(
                replace(kind, resource=kind.kind),  # Here Kubernetes names the kind.
                metadata["name"],
                f"the {label} in the precondition ({preconditions[name]}) does not match the "
                f"{label} in record ({metadata[name]}). The object might have been {hint}",
            )
