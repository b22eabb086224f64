"""Deletes objects, at once or gracefully, like `rest.BeforeDelete` and `Store.Delete`.

A terminating object has a `deletionTimestamp`. It is removed when it has no finalizers and its
grace period is zero; the node's agent (kubelet) deletes a pod with a zero grace period once its
containers have stopped. An object that cannot be decoded is removed at once. See `full_store.py`
for deletions when the store is full.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

import msgspec

from decube.kit.errors import Exhausted
from decube.kube.errors import StatusError, bad_request, conflict
from decube.kube.finalizers import FOREGROUND, ORPHAN
from decube.kube.kinds import ResourceKind
from decube.kube.metadata import Object, ObjectKey
from decube.model.timestamps import rfc3339
from decube.registry.full_store import is_store_full_error
from decube.registry.options import DeleteOptions
from decube.registry.reservations import (
    plan_ip_and_port_release,
    plan_ip_and_port_release_if_unreadable,
)
from decube.registry.storage.rows import (
    decode_stored_object,
    encode_update_for_storage,
    read_possibly_unreadable_object,
)
from decube.registry.storage.stored_versions import require_defined_version
from decube.registry.storage.transactions import compare_and_swap
from decube.registry.storage.unreadable import (
    resource_and_name_from_key,
    unreadable_object_message,
    unreadable_reason,
)
from decube.registry.storage.versioned_store import store_with_version_conversion
from decube.registry.strategies.lookup import strategy_for_kind
from decube.store.types import Delete, KeyRange, KeyValue, Operation, Put, Revision

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kit.clock import Clock
    from decube.kube.metadata import AnyObject
    from decube.registry.storage.conflicts import ConflictRetrier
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


class DeleteOutcome(NamedTuple):
    """The result of a DELETE: the object, and whether it is gone or only terminating."""

    obj: Object
    is_gone: bool
    stored_json: bytes = b""
    revision: int = 0
    """Of the write; 0 if there was none."""


class ObjectDeleter:
    """Deletes objects for the `Registry`, honoring finalizers and grace periods."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        retrier: ConflictRetrier,
        converter: CustomResourceConverter | None,
    ) -> None:
        self._store = store
        self._retrier = retrier
        self._converter = converter
        self._clock = clock

    async def delete(self, request: DeleteRequest, cached: KeyValue | None) -> DeleteOutcome:
        """Remove an object or mark it as terminating. Raises `StatusError`.

        Like `conditionalDelete`, the first attempt uses the `cached` object, which may be stale. If
        that attempt writes nothing, the deletion is retried with the object from the store.
        """
        kind = request.kind
        store = store_with_version_conversion(self._store, kind, self._converter)
        row = None
        if cached is not None and not request.options.dry_run:
            with suppress(StatusError, Exhausted):
                speculative = msgspec.structs.replace(request, prepare_removal=None)
                outcome = await self._try_delete_object_once(store, speculative, cached)
                if not isinstance(outcome, DeleteOutcome):
                    row = outcome
                elif outcome.is_gone or outcome.stored_json:
                    return outcome
        row = row or await read_possibly_unreadable_object(store, kind, *request.key)

        async def attempt(row: KeyValue, **_: bool) -> DeleteOutcome | KeyValue | None:
            if reason := unreadable_reason(row):
                return await self._remove_unreadable_object(store, request, row, reason)
            return await self._try_delete_object_once(store, request, row)

        return await self._retrier.write_with_retry_on_conflict(store, kind, row, attempt)

    async def _try_delete_object_once(
        self, store: Store, request: DeleteRequest, row: KeyValue
    ) -> DeleteOutcome | KeyValue | None:
        """Make one attempt to delete an object, and return the outcome.

        After a conflict, returns the object's current key-value pair, or None if it is gone.
        """
        kind, options = request.kind, request.options
        require_defined_version(kind, row)
        item = decode_stored_object(kind, row.value, row.mod_revision)
        check_preconditions(kind, item, options)
        await request.admit(item)
        write = self._build_delete_or_terminating_write(kind, row, item, options)
        if write is None or options.dry_run:
            return DeleteOutcome(item, is_gone=isinstance(write, Delete))
        if not isinstance(write, Put):
            return await self._remove_from_store(store, kind, row, item)
        try:
            result = await compare_and_swap(store, row, write, frees_space=True)
        except Exhausted as error:
            if request.prepare_removal is None or not is_store_full_error(error):
                raise
            await request.prepare_removal(item)
            extra = await plan_ip_and_port_release(self._store, kind, item)
            result = await compare_and_swap(store, row, Delete(KeyRange(row.key)), extra)
            return _delete_outcome_from_txn_result(result, item, is_gone=True)
        return _delete_outcome_from_txn_result(result, item, write.value, is_gone=False)

    async def _remove_from_store(
        self, store: Store, kind: ResourceKind, row: KeyValue, item: Object
    ) -> DeleteOutcome | KeyValue | None:
        stored_json, marked = row.value, None
        if item["metadata"].get("deletionGracePeriodSeconds"):
            marked = await self._persist_zero_grace_period(store, kind, row, item)
            stored_json = b"" if marked is None else marked.value
        write, extra = (
            Delete(KeyRange(row.key)),
            await plan_ip_and_port_release(self._store, kind, item),
        )
        result = await compare_and_swap(store, marked or row, write, extra, frees_space=True)
        if result is None and marked is not None:
            # An update has removed it as soon as its grace period was over.
            return DeleteOutcome(item, is_gone=True)
        return _delete_outcome_from_txn_result(result, item, stored_json, is_gone=True)

    async def _remove_unreadable_object(
        self, store: Store, request: DeleteRequest, row: KeyValue, reason: str
    ) -> DeleteOutcome | KeyValue | None:
        item = _stub_for_undecodable_object(request.kind, row, reason, request.options)
        await request.admit(item, is_readable=False)
        extra = await plan_ip_and_port_release_if_unreadable(self._store, request.kind, request.key)
        if request.options.dry_run:
            return DeleteOutcome(item, is_gone=True)
        write = Delete(KeyRange(row.key))
        result = await compare_and_swap(store, row, write, extra, frees_space=True)
        return _delete_outcome_from_txn_result(result, item, is_gone=True)

    async def _persist_zero_grace_period(
        self, store: Store, kind: ResourceKind, row: KeyValue, item: Object
    ) -> KeyValue | None:
        """Store a grace period of zero in a terminating pod, so that watches see it as MODIFIED.

        Returns the new key-value pair, or None if nothing was written. The pod is removed either
        way.
        """
        now = rfc3339(self._clock.now())
        item["metadata"] |= {"deletionTimestamp": now, "deletionGracePeriodSeconds": 0}
        write = Put(row.key, encode_update_for_storage(kind, item, row), row.lease)
        try:
            outcome = await compare_and_swap(store, row, write, frees_space=True)
        except Exhausted:
            return None
        if not isinstance(outcome, int):
            return None
        return msgspec.structs.replace(row, value=write.value, mod_revision=Revision(outcome))

    def _build_delete_or_terminating_write(
        self, kind: ResourceKind, row: KeyValue, item: Object, options: DeleteOptions
    ) -> Operation | None:
        """Return the write that removes the object or marks it as terminating; None for a no-op."""
        metadata = item["metadata"]
        finalizers = _finalizers_for_deletion(kind, metadata, options)
        old_grace_s = metadata.get("deletionGracePeriodSeconds")
        requested_s = options.grace_period_seconds
        grace_s = strategy_for_kind(kind).deletion_grace_period_s(
            item, old_grace_s if requested_s is None else requested_s
        )
        if old_grace_s is not None:
            grace_s = min(grace_s, old_grace_s)
        if not grace_s and not finalizers and not _has_namespace_finalizers(item):
            return Delete(KeyRange(row.key))
        # During a grace period, only a deletion that shortens it has an effect.
        if old_grace_s == grace_s and (grace_s or finalizers == metadata.get("finalizers", [])):
            return None
        if old_grace_s is None:
            if "generation" in metadata:
                metadata["generation"] += 1
            strategy_for_kind(kind).prepare_for_termination(item, rfc3339(self._clock.now()))
        deadline, grace_s = _deletion_timestamp_and_grace_s(metadata, grace_s, self._clock.now())
        metadata |= {
            "deletionTimestamp": rfc3339(deadline),
            "deletionGracePeriodSeconds": grace_s,
            "finalizers": finalizers,
        }
        if not finalizers:
            del metadata["finalizers"]
        if _has_namespace_finalizers(item):
            item["status"] = {**item.get("status", {}), "phase": "Terminating"}
        return Put(row.key, encode_update_for_storage(kind, item, row), row.lease)


def _delete_outcome_from_txn_result(
    result: int | KeyValue | None, item: Object, stored_json: bytes = b"", *, is_gone: bool
) -> DeleteOutcome | KeyValue | None:
    """Return a `DeleteOutcome` if a deletion's compare-and-swap succeeded.

    After a conflict, returns the object's current key-value pair, or None if it no longer exists.
    """
    if not isinstance(result, int):
        return result
    item["metadata"]["resourceVersion"] = str(result)
    return DeleteOutcome(item, is_gone, stored_json, result)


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
