"""Reverts an object's spec, data, labels and annotations to those of an earlier revision.

The object keeps what its controllers maintain: status, finalizers, owners and assigned fields. A
deleted object is created again, without what referred to its former uid.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.apiserver.history.changes import (
    field_changes,
    is_controller_managed_annotation,
    normalize_for_diff,
)
from decube.apiserver.history.replay import oldest_readable_revision
from decube.apiserver.history.types import RevertResult
from decube.kit.errors import Compacted
from decube.kube.errors import StatusError, bad_request, conflict
from decube.kube.kinds import JOBS
from decube.kube.metadata import annotations_of, labels_of
from decube.kube.schema.json_values import deep_copy
from decube.kube.volumes import BIND_COMPLETED, BOUND_BY_CONTROLLER
from decube.kube.workloads import JOB_UID_LABELS
from decube.registry.storage.rows import decode_stored_object
from decube.registry.storage.stored_versions import is_in_dropped_version, stored_api_version
from decube.registry.storage.unreadable import require_readable_object
from decube.store.types import RangeRequest, Revision

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.apiserver.history.timeline import HistoryObjectSelector
    from decube.apiserver.history.types import RevertRequest
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.options import WriteOptions
    from decube.registry.service import Registry
    from decube.store.protocol import Store

_ABSENT: Final = "0"
_ASSIGNED_FIELDS: Final = {
    "nodes": ("podCIDR", "podCIDRs", "providerID"),
    "persistentvolumeclaims": ("volumeName", "storageClassName"),
    "persistentvolumes": ("claimRef",),
    "pods": ("nodeName", "ephemeralContainers"),
}
"""The fields of `spec` that are set after the creation, and that an update must not take back."""


class ObjectReverter:
    """Reverts an object to an earlier `resourceVersion`, recreating it if it was deleted.

    `source` identifies the object. `store` must return it in the API version of `source.kind`.
    """

    def __init__(
        self,
        store: Store,
        registry: Registry,
        source: HistoryObjectSelector,
        request: RevertRequest,
        start_revision: int,
    ) -> None:
        """Treat versions that were deleted or replaced by `start_revision` as compacted."""
        self._start_revision = start_revision
        self._store = store
        self._registry = registry
        self._source = source
        self._kind = source.kind
        self._request = request

    async def is_object_deleted(self) -> bool:
        """Return whether the object does not exist now, so that the revert must create it."""
        request = RangeRequest(range=self._source.storage_key_range, count_only=True)
        return not (await self._store.range(request)).count

    async def revert_existing_object(self, options: WriteOptions) -> RevertResult:
        """Update the existing object to its earlier configuration. Raises `StatusError`."""
        kind, version = self._kind, self._request.resource_version
        earlier = await self._read_version_to_restore()
        expected = await self._read_object_at_revision(int(version)) if version else None
        replaced: Object = {}

        def revert(current: Object) -> Object:
            nonlocal replaced
            if version and not (expected and _is_equal_ignoring_status(kind, current, expected)):
                raise self._conflict_error()
            replaced = deep_copy(current)
            return _with_reverted_spec_and_metadata(kind, current, deep_copy(earlier))

        key = (self._source.namespace, self._source.name)
        updated = await self._registry.update(kind, key, revert, options)
        return self._build_revert_response(
            replaced, updated, updated["metadata"]["resourceVersion"]
        )

    async def recreate_deleted_object(
        self, create_object: Callable[[Object], Awaitable[Object]]
    ) -> RevertResult:
        """Recreate the deleted object by calling `create_object`. Raises `StatusError`."""
        if self._request.resource_version not in ("", _ABSENT):
            raise self._conflict_error()
        earlier = await self._read_version_to_restore()
        created = await create_object(_prepare_for_recreation(self._kind, earlier))
        return self._build_revert_response(
            None, created, created["metadata"].get("resourceVersion") or _ABSENT
        )

    def _build_revert_response(
        self, before: Object | None, after: Object, version: str
    ) -> RevertResult:
        old, new = (normalize_for_diff(self._kind, side) for side in (before, after))
        changes, omitted = field_changes(self._kind, old, new)
        return RevertResult(
            resource_version=version,
            is_created=before is None,
            changes=changes,
            omitted_changes=omitted,
        )

    def _conflict_error(self) -> StatusError:
        reason = "the object has changed meanwhile; look at the difference again"
        return conflict(self._kind, self._source.name, reason)

    async def _read_version_to_restore(self) -> Object:
        revision = self._request.revision
        if obj := await self._read_object_at_revision(revision):
            return obj
        raise StatusError(
            "NotFound",
            f'{self._kind.group_resource} "{self._source.name}" has no revision {revision} in the '
            "retained history: choose one from its timeline, or the one before a deletion",
        )

    async def _read_object_at_revision(self, revision: int) -> Object | None:
        """Return the object with this `resourceVersion`; None if unknown or compacted."""
        current = await self._registry.current_store_revision()
        if not 0 < revision <= current:
            return None
        # A compaction keeps the last version before it.
        oldest = await oldest_readable_revision(self._store, current)
        readable = max(revision, oldest, self._start_revision)
        request = RangeRequest(range=self._source.storage_key_range, revision=Revision(readable))
        try:
            rows = (await self._store.range(request)).kvs
        except Compacted:
            return None
        if not rows or rows[0].mod_revision != revision:
            return None
        value = require_readable_object(self._kind, rows[0]).value
        if is_in_dropped_version(self._kind, rows[0]):
            raise bad_request(
                f"revision {revision} is stored in {stored_api_version(rows[0])}, which the "
                "CustomResourceDefinition no longer has: put it back, or choose a later revision"
            )
        obj: Object = decode_stored_object(self._kind, value, revision)
        return obj


def _is_equal_ignoring_status(kind: ResourceKind, left: Object, right: Object) -> bool:
    is_same_object = left["metadata"].get("uid") == right["metadata"].get("uid")
    return is_same_object and normalize_for_diff(kind, left) == normalize_for_diff(kind, right)


def _with_reverted_spec_and_metadata(
    kind: ResourceKind, current: Object, earlier: Object
) -> Object:
    """Return `current` with the spec, data, labels and user annotations of `earlier`."""
    annotations = _filter_annotations_by_controller_managed(
        earlier, of_status=False
    ) | _filter_annotations_by_controller_managed(current, of_status=True)
    metadata = {**current["metadata"], "labels": labels_of(earlier), "annotations": annotations}
    reverted = {**earlier, "metadata": metadata}
    reverted.pop("status", None)
    if "status" in current:
        reverted["status"] = current["status"]
    for name in _ASSIGNED_FIELDS.get(kind.group_resource, ()):
        if name in current["spec"]:
            reverted["spec"][name] = current["spec"][name]
    return reverted


def _prepare_for_recreation(kind: ResourceKind, earlier: Object) -> Object:
    """Return a deleted object prepared for re-creation: without status, uid and owners."""
    annotations = _filter_annotations_by_controller_managed(earlier, of_status=False)
    # A claim that says that it is bound would be lost for good.
    annotations.pop(BIND_COMPLETED, None)
    annotations.pop(BOUND_BY_CONTROLLER, None)
    metadata = {"name": earlier["metadata"]["name"], "labels": labels_of(earlier)}
    obj = {**earlier, "metadata": {**metadata, "annotations": annotations}}
    obj.pop("status", None)
    if kind.group_resource == "pods":
        obj["spec"].pop("ephemeralContainers", None)
    if kind is JOBS and not obj["spec"].get("manualSelector"):
        obj["spec"].pop("selector", None)
        for name in JOB_UID_LABELS:
            labels_of(obj).pop(name, None)
            labels_of(obj["spec"]["template"]).pop(name, None)
    return obj


def _filter_annotations_by_controller_managed(obj: Object, *, of_status: bool) -> dict[str, str]:
    annotations = annotations_of(obj).items()
    return {
        name: value
        for name, value in annotations
        if is_controller_managed_annotation(name) == of_status
    }
