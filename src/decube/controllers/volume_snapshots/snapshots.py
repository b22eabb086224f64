"""Gives each VolumeSnapshot of a local volume its content, as upstream's snapshot-controller does.

That controller may run too, and handles all snapshots. Both then aim at the same objects, and an
error that it has written stays until there is a content: otherwise each would undo the other's.
"""

from __future__ import annotations

from functools import partial, reduce
from typing import TYPE_CHECKING, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    FIELD_MANAGER,
    CreateStep,
    DeleteStep,
    EventToRecord,
    ReconcilePlan,
    Step,
    plan_finalizer_removal,
    plan_update,
    warning_event,
)
from decube.controllers.runtime.watches import Watch, map_to_all_objects
from decube.controllers.volume_snapshots.kinds import (
    failed_status,
    plan_custom_status,
    plan_custom_update,
)
from decube.controllers.volume_snapshots.sources import (
    find_bound_volume,
    handle_of_volume,
    require_snapshot_source,
    size_quantity,
)
from decube.kit.errors import Conflict
from decube.kube.api import PersistentVolumeClaim
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.local_volumes import is_local_path_volume
from decube.kube.metadata import (
    Object,
    has_finalizer,
    is_terminating,
    name_of,
    namespace_of,
    uid_of,
    with_finalizer,
    without_finalizer,
)
from decube.kube.volume_snapshots import (
    API_VERSION,
    CLAIM_FINALIZER,
    CONTENT_FINALIZER,
    IS_DEFAULT_CLASS,
    LOCAL_CLASS,
    SNAPSHOT_FINALIZERS,
)
from decube.kube.volume_snapshots.objects import (
    DataSource,
    content_name_of,
    data_source_of,
    error_of,
    is_content_bound_to,
    is_local_content,
    is_ready_to_use,
    snapshot_key_of,
    source_claim_of,
    status_of,
)
from decube.kube.volumes import LOCAL_PROVISIONER, newest_default_class_name
from decube.model.timestamps import rfc3339_of_unix_ns

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.controllers.volume_snapshots.kinds import SnapshotKinds
    from decube.kube.api import PersistentVolume
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import ObjectKey


class VolumeSnapshotController(Controller[Object]):
    """Creates and deletes the content of a VolumeSnapshot, and copies its status."""

    name = "local-snapshot-controller"
    reads = (PERSISTENT_VOLUMES,)

    def __init__(self, kinds: SnapshotKinds) -> None:
        self._kinds, self.kind = kinds, kinds.snapshots
        self.watches = (
            Watch(kinds.contents, lambda content, _: [snapshot_key_of(content.decode())]),
            Watch(kinds.classes, map_to_all_objects(kinds.snapshots)),
            Watch(PERSISTENT_VOLUME_CLAIMS, self._map_claim_to_snapshots),
        )

    def _map_claim_to_snapshots(
        self, claim: CachedObject[PersistentVolumeClaim], caches: CacheSnapshot
    ) -> Iterator[ObjectKey]:
        for snapshot in _snapshots_of_claim(self.kind, claim.key, caches):
            yield claim.namespace, name_of(snapshot)
        if (source := data_source_of(claim.decode())) and source.is_snapshot:
            yield claim.namespace, source.name

    @override
    def plan(self, snapshot: Object, caches: CacheSnapshot) -> ReconcilePlan:
        content = caches.get(self._kinds.contents, "", content_name_of(snapshot))
        if content is not None and not is_local_content(content):
            return ReconcilePlan()
        if is_terminating(snapshot):
            return self._plan_deletion(snapshot, content, caches)
        try:
            if content is None:
                return self._plan_content(snapshot, caches)
            return self._plan_binding(snapshot, content)
        except Conflict as error:
            plan = ReconcilePlan(events=[warning_event("SnapshotFailed", error.message)])
            if not _has_foreign_error(snapshot):
                status = failed_status(snapshot, error.message, caches.timestamp)
                plan.steps += plan_custom_status(self.kind, snapshot, status)
            return plan

    def _plan_content(self, snapshot: Object, caches: CacheSnapshot) -> ReconcilePlan:
        """Protect the snapshot and its claim, and then create the content. Raises `Conflict`."""
        if not source_claim_of(snapshot) or "boundVolumeSnapshotContentName" in status_of(snapshot):
            raise Conflict(f"its VolumeSnapshotContent {content_name_of(snapshot)} does not exist")
        claim, volume = find_bound_volume(namespace_of(snapshot), source_claim_of(snapshot), caches)
        if "csi" in volume["spec"]:  # Its driver takes it from here.
            if error_of(snapshot) and not _has_foreign_error(snapshot):
                return ReconcilePlan([*plan_custom_status(self.kind, snapshot, {})])
            return ReconcilePlan()
        require_snapshot_source(claim, volume)
        if is_terminating(claim) and not has_finalizer(claim, CLAIM_FINALIZER):
            raise Conflict(f"the claim {name_of(claim)} is being deleted")
        snapshot_class = self._find_class(snapshot, caches)
        if snapshot_class is None:
            return ReconcilePlan([CreateStep(self._kinds.classes, _new_local_class())])
        protections: list[Step] = []
        prepare = partial(_with_class_and_finalizers, class_name=name_of(snapshot_class))
        if prepare(snapshot) != snapshot:
            protections.append(plan_custom_update(self.kind, snapshot, prepare))
        if not has_finalizer(claim, CLAIM_FINALIZER):
            protections.append(plan_update(claim, _with_claim_finalizer))
        content = _new_content(snapshot, snapshot_class, volume)
        return ReconcilePlan(protections or [CreateStep(self._kinds.contents, content)])

    def _find_class(self, snapshot: Object, caches: CacheSnapshot) -> Object | None:
        """Return the class of a snapshot, None if `local` must be created. Raises `Conflict`."""
        classes = {name_of(found): found for found in caches.list_all_objects(self._kinds.classes)}
        own = (found for found in classes.values() if found["driver"] == LOCAL_PROVISIONER)
        name = snapshot["spec"].get("volumeSnapshotClassName")
        name = name or newest_default_class_name(own, (IS_DEFAULT_CLASS,)) or LOCAL_CLASS
        if name not in classes and name != LOCAL_CLASS:
            raise Conflict(
                f"the VolumeSnapshotClass {name} does not exist: name none, or create it"
            )
        if name in classes and classes[name]["driver"] != LOCAL_PROVISIONER:
            raise Conflict(
                f"the VolumeSnapshotClass {name} is for the driver {classes[name]['driver']}: "
                f"name one for {LOCAL_PROVISIONER}"
            )
        return classes.get(name)

    def _plan_binding(self, snapshot: Object, content: Object) -> ReconcilePlan:
        """Bind a content that waits for the snapshot, and copy its status. Raises `Conflict`."""
        bind = partial(_with_snapshot_uid, snapshot=snapshot)
        if not is_content_bound_to(bind(content), snapshot):
            raise Conflict(f"the VolumeSnapshotContent {name_of(content)} is for another snapshot")
        if _with_finalizers(snapshot) != snapshot:
            return ReconcilePlan([plan_custom_update(self.kind, snapshot, _with_finalizers)])
        if not is_content_bound_to(content, snapshot):
            return ReconcilePlan([plan_custom_update(self._kinds.contents, content, bind)])
        steps = plan_custom_status(self.kind, snapshot, _status_from_content(snapshot, content))
        events = []
        if message := error_of(content):
            events.append(warning_event("SnapshotFailed", message))
        elif is_ready_to_use(content) and not is_ready_to_use(snapshot):
            events.append(EventToRecord("SnapshotReady", "the snapshot is ready to use"))
        return ReconcilePlan([*steps], events=events)

    def _plan_deletion(
        self, snapshot: Object, content: Object | None, caches: CacheSnapshot
    ) -> ReconcilePlan:
        """Let the snapshot go before its content, which may have to wait for its node."""
        if _without_finalizers(snapshot) == snapshot:
            return ReconcilePlan()
        if content is None:
            class_name = snapshot["spec"].get("volumeSnapshotClassName", "-")
            snapshot_class = caches.get(self._kinds.classes, "", class_name)
            if snapshot_class is not None and snapshot_class["driver"] != LOCAL_PROVISIONER:
                return ReconcilePlan()
        elif is_content_bound_to(content, snapshot):
            if is_ready_to_use(content) and (claim := _find_restoring_claim(snapshot, caches)):
                message = f"it stays until the claim {claim} is restored from it, or is deleted"
                return ReconcilePlan(events=[warning_event("SnapshotDeletePending", message)])
            if content["spec"]["deletionPolicy"] == "Delete" and not is_terminating(content):
                # The policy must not have changed since it was read.
                version = int(content["metadata"]["resourceVersion"])
                identity = self._kinds.contents, "", name_of(content), uid_of(content)
                return ReconcilePlan([DeleteStep(*identity, revision=version)])
        release = plan_custom_update(self.kind, snapshot, _without_finalizers)
        return ReconcilePlan([release], is_irreversible=True)


class SnapshotSourceProtectionController(Controller[PersistentVolumeClaim]):
    """Lets a local claim go once all its snapshots are taken."""

    name = "local-snapshot-source-protection-controller"
    kind = PERSISTENT_VOLUME_CLAIMS
    reads = (PERSISTENT_VOLUMES,)

    def __init__(self, kinds: SnapshotKinds) -> None:
        self._kinds = kinds
        self.watches = (Watch(kinds.snapshots, _map_snapshot_to_claim),)

    @override
    def plan(self, claim: PersistentVolumeClaim, caches: CacheSnapshot) -> ReconcilePlan:
        if not has_finalizer(claim, CLAIM_FINALIZER):
            return ReconcilePlan()
        volume = caches.get(PERSISTENT_VOLUMES, "", claim["spec"].get("volumeName") or "-")
        if volume is not None and not is_local_path_volume(volume):
            return ReconcilePlan()
        key = namespace_of(claim), name_of(claim)
        for snapshot in _snapshots_of_claim(self._kinds.snapshots, key, caches):
            if not is_terminating(snapshot) and "creationTime" not in status_of(snapshot):
                return ReconcilePlan()
        return ReconcilePlan([plan_finalizer_removal(claim, CLAIM_FINALIZER)], is_irreversible=True)


def _map_snapshot_to_claim(snapshot: CachedObject, _: CacheSnapshot) -> list[ObjectKey]:
    claim = source_claim_of(snapshot.decode())
    return [(snapshot.namespace, claim)] if claim else []


def _snapshots_of_claim(
    kind: ResourceKind, claim: ObjectKey, caches: CacheSnapshot
) -> Iterator[Object]:
    namespace, name = claim
    for cached in caches.list_undecoded_objects(kind, namespace):
        if cached.raw_json_contains(f'"{name}"'.encode()):
            snapshot = caches.decode_full_object(cached)
            if source_claim_of(snapshot) == name:
                yield snapshot


def _find_restoring_claim(snapshot: Object, caches: CacheSnapshot) -> str:
    source = DataSource(is_snapshot=True, name=name_of(snapshot))
    for cached in caches.list_undecoded_objects(PERSISTENT_VOLUME_CLAIMS, namespace_of(snapshot)):
        claim = caches.decode_full_object(cached)
        is_waiting = not claim["spec"].get("volumeName") and not is_terminating(claim)
        if is_waiting and data_source_of(claim) == source:
            return cached.name
    return ""


def _has_foreign_error(snapshot: Object) -> bool:
    """Return whether another controller has written the message of a snapshot's error."""
    return any(
        "f:message" in entry.get("fieldsV1", {}).get("f:status", {}).get("f:error", {})
        for entry in snapshot["metadata"].get("managedFields", ())
        if entry.get("manager") != FIELD_MANAGER
    )


def _status_from_content(snapshot: Object, content: Object) -> Object:
    status, source = dict(status_of(snapshot)), status_of(content)
    status["boundVolumeSnapshotContentName"] = name_of(content)
    status["readyToUse"] = is_ready_to_use(content)
    if "creationTime" in source:
        status.setdefault("creationTime", rfc3339_of_unix_ns(source["creationTime"]))
    if "restoreSize" in source:
        status.setdefault("restoreSize", size_quantity(source["restoreSize"]))
    status.pop("error", None)
    if "error" in source:
        status["error"] = source["error"]
    return status


def _with_finalizers(snapshot: Object) -> Object:
    if is_terminating(snapshot):
        return snapshot
    return reduce(with_finalizer, SNAPSHOT_FINALIZERS, snapshot)


def _without_finalizers(snapshot: Object) -> Object:
    present = (name for name in SNAPSHOT_FINALIZERS if has_finalizer(snapshot, name))
    return reduce(without_finalizer, present, snapshot)


def _with_class_and_finalizers(snapshot: Object, class_name: str) -> Object:
    spec = {"volumeSnapshotClassName": class_name, **snapshot["spec"]}
    return {**_with_finalizers(snapshot), "spec": spec}


def _with_claim_finalizer(claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
    return claim if is_terminating(claim) else with_finalizer(claim, CLAIM_FINALIZER)


def _with_snapshot_uid(content: Object, snapshot: Object) -> Object:
    """Return a content that is bound, if it was made by hand for a snapshot of this name."""
    spec = content["spec"]
    is_for_it = snapshot_key_of(content) == (namespace_of(snapshot), name_of(snapshot))
    is_free = "snapshotHandle" in spec["source"] and not spec["volumeSnapshotRef"].get("uid")
    if not (is_for_it and is_free):
        return content
    reference = {**spec["volumeSnapshotRef"], "uid": uid_of(snapshot)}
    return {**content, "spec": {**spec, "volumeSnapshotRef": reference}}


def _new_local_class() -> Object:
    return {
        "apiVersion": API_VERSION,
        "kind": "VolumeSnapshotClass",
        "metadata": {"name": LOCAL_CLASS},
        "driver": LOCAL_PROVISIONER,
        "deletionPolicy": "Delete",
    }


def _new_content(snapshot: Object, snapshot_class: Object, volume: PersistentVolume) -> Object:
    return {
        "apiVersion": API_VERSION,
        "kind": "VolumeSnapshotContent",
        "metadata": {"name": content_name_of(snapshot), "finalizers": [CONTENT_FINALIZER]},
        "spec": {
            "deletionPolicy": snapshot_class["deletionPolicy"],
            "driver": LOCAL_PROVISIONER,
            "source": {"volumeHandle": str(handle_of_volume(volume))},
            "sourceVolumeMode": "Filesystem",
            "volumeSnapshotClassName": name_of(snapshot_class),
            "volumeSnapshotRef": {
                "apiVersion": API_VERSION,
                "kind": "VolumeSnapshot",
                "namespace": namespace_of(snapshot),
                "name": name_of(snapshot),
                "uid": uid_of(snapshot),
            },
        },
    }
