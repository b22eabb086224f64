"""The kinds of snapshots as they are served now, and steps that write their objects."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.controllers.runtime.plan import UpdateStep
from decube.kube.metadata import key_of, uid_of
from decube.kube.volume_snapshots import CLASSES, CONTENTS, GROUP, SNAPSHOTS
from decube.kube.volume_snapshots.objects import error_of, status_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.cache.catalogue import KindCatalogue


class SnapshotKinds(NamedTuple):
    """They are built in, or come from the CRDs of a CSI driver."""

    snapshots: ResourceKind
    contents: ResourceKind
    classes: ResourceKind


def served_snapshot_kinds(catalogue: KindCatalogue) -> SnapshotKinds | None:
    """Return the kinds, unless a stored CRD lacks the version `v1`."""
    snapshots, contents, classes = (
        catalogue.resolve_group_version_resource(GROUP, "v1", resource)
        for resource in (SNAPSHOTS, CONTENTS, CLASSES)
    )
    if snapshots is None or contents is None or classes is None:
        return None
    return SnapshotKinds(snapshots, contents, classes)


def plan_custom_update(
    kind: ResourceKind, obj: Object, mutate: Callable[[Object], Object], subresource: str = ""
) -> UpdateStep[Object]:
    """Like `plan_update`, for an object of a custom kind."""

    def mutate_if_same_uid(current: Object) -> Object:
        return mutate(current) if uid_of(current) == uid_of(obj) else current

    return UpdateStep(kind, *key_of(obj), mutate_if_same_uid, subresource)


def plan_custom_status(kind: ResourceKind, obj: Object, status: Object) -> list[UpdateStep[Object]]:
    """Return the write of a `status` that differs. It is skipped if the stored one has changed."""

    def mutate(current: Object) -> Object:
        return {**current, "status": status} if status_of(current) == status_of(obj) else current

    return [] if status == status_of(obj) else [plan_custom_update(kind, obj, mutate, "status")]


def failed_status(obj: Object, message: str, timestamp: str) -> Object:
    """Return the `status` of a snapshot or content that is not ready, and since when."""
    status = {**status_of(obj), "readyToUse": False}
    if error_of(obj) != message:
        status["error"] = {"message": message, "time": timestamp}
    return status
