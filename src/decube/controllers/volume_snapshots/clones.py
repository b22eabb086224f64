"""Provisions the local claims whose `dataSource` is a snapshot or another claim.

Such a claim waits for no pod, since its source decides the node. Its PersistentVolume is created
after its files, so no pod ever gets it empty.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, override

from decube.controllers.runtime.controller import ObjectController
from decube.controllers.runtime.plan import CreateStep, ReconcilePlan, plan_update, warning_event
from decube.controllers.runtime.watches import Watch, map_object_to_own_key
from decube.controllers.volume_snapshots.sources import (
    capacity_bytes,
    find_bound_volume,
    handle_of_volume,
    require_snapshot_source,
    size_quantity,
)
from decube.controllers.volumes.local import unsupported_claim_reason
from decube.controllers.volumes.references import map_to_unbound_claims
from decube.kit.errors import Conflict
from decube.kube.api import PersistentVolumeClaim
from decube.kube.errors import StatusError
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES
from decube.kube.local_volumes import (
    VolumeDirectoryState,
    local_volume_path_and_affinity,
    new_local_volume_metadata,
)
from decube.kube.metadata import is_terminating, namespace_of, with_annotations
from decube.kube.volume_kinds import (
    ENFORCED_LIMIT,
    KIND,
    NO_LIMIT,
    VolumeKind,
    kind_for_claim,
    kind_of,
    limit_bytes_of,
    stated_kind,
    with_kind,
)
from decube.kube.volume_snapshots.messages import CloneVolume, ListSnapshots, LiveVolume
from decube.kube.volume_snapshots.objects import (
    content_name_of,
    data_source_of,
    error_of,
    is_content_bound_to,
    is_local_content,
    is_ready_to_use,
    snapshot_handle_of,
    status_of,
)
from decube.kube.volumes import (
    LOCAL_PROVISIONER,
    new_provisioned_volume,
    provisioned_volume_name,
    storage_class_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.controller import ControllerContext
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.controllers.volume_snapshots.kinds import SnapshotKinds
    from decube.kube.api import PersistentVolume, StorageClass
    from decube.kube.metadata import ObjectKey
    from decube.kube.volume_snapshots.messages import AskNode

_RETRY_S: Final = 10.0


class _Source(NamedTuple):
    node: str
    files: str | LiveVolume
    size_bytes: int
    kind: VolumeKind


def _map_source_to_claims(source: CachedObject, caches: CacheSnapshot) -> Iterator[ObjectKey]:
    for claim in caches.list_undecoded_objects(PERSISTENT_VOLUME_CLAIMS, source.namespace):
        if claim.raw_json_contains(b'"dataSource"') and claim.raw_json_contains(b'"Pending"'):
            yield claim.key


class CloneProvisionerController(ObjectController[PersistentVolumeClaim]):
    """Asks the source's node for a clone, and then creates its PersistentVolume."""

    name = "local-clone-controller"
    kind = PERSISTENT_VOLUME_CLAIMS
    reads = (PERSISTENT_VOLUMES,)

    def __init__(self, kinds: SnapshotKinds, ask_node: AskNode) -> None:
        self._kinds, self._ask_node = kinds, ask_node
        self.watches = (
            Watch(PERSISTENT_VOLUME_CLAIMS, map_object_to_own_key),
            Watch(STORAGE_CLASSES, map_to_unbound_claims),
            Watch(kinds.snapshots, _map_source_to_claims),
            Watch(kinds.contents, lambda *_: ()),  # only read
        )

    @override
    async def reconcile(
        self, claim: PersistentVolumeClaim, caches: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        source = data_source_of(claim)
        if source is None or claim["spec"].get("volumeName") or is_terminating(claim):
            return ReconcilePlan()
        storage_class = caches.get(STORAGE_CLASSES, "", storage_class_of(claim))
        if storage_class is None or storage_class["provisioner"] != LOCAL_PROVISIONER:
            return ReconcilePlan()
        if caches.get_undecoded(PERSISTENT_VOLUMES, "", provisioned_volume_name(claim)):
            return ReconcilePlan()
        try:
            if reason := unsupported_claim_reason(claim, storage_class):
                raise Conflict(reason)  # noqa: TRY301
            if source.is_snapshot:
                found = await self._find_snapshot(namespace_of(claim), source.name, caches)
            else:
                found = _find_volume(namespace_of(claim), source.name, caches)
            if found is None:
                return ReconcilePlan()
            volume = await self._clone(claim, storage_class, found)
        except (Conflict, StatusError) as error:
            return ReconcilePlan([], _RETRY_S, [warning_event("ProvisioningFailed", error.message)])
        plan = ReconcilePlan([CreateStep(PERSISTENT_VOLUMES, volume)])
        if not stated_kind(claim, storage_class):  # A backup has only the claim.
            inherited = {KIND: str(found.kind)}
            plan.steps.append(
                plan_update(claim, lambda stored: with_annotations(stored, inherited))
            )
        return plan

    async def _find_snapshot(
        self, namespace: str, name: str, caches: CacheSnapshot
    ) -> _Source | None:
        """Return None while it is being taken. Raises `Conflict` and `StatusError`."""
        snapshot = caches.get(self._kinds.snapshots, namespace, name)
        if snapshot is None:
            raise Conflict(f"the VolumeSnapshot {name} does not exist")
        if not is_ready_to_use(snapshot):
            if error_of(snapshot):
                raise Conflict(f"the VolumeSnapshot {name} is not ready: {error_of(snapshot)}")
            return None
        content = caches.get(self._kinds.contents, "", content_name_of(snapshot))
        if content is None or not is_content_bound_to(content, snapshot):
            raise Conflict(f"the VolumeSnapshot {name} is not bound to its content")
        if not is_local_content(content):
            driver = content["spec"]["driver"]
            raise Conflict(f"the VolumeSnapshot {name} needs a StorageClass of its driver {driver}")
        handle = snapshot_handle_of(content)
        if not (found := await self._ask_node(handle.node, ListSnapshots(handle.name))):
            raise Conflict(f"node {handle.node} does not have the snapshot {name}")
        kind = VolumeKind.SIZED if found[0].is_sized else VolumeKind.GROWING
        return _Source(handle.node, handle.name, status_of(content).get("restoreSize", 0), kind)

    async def _clone(
        self, claim: PersistentVolumeClaim, storage_class: StorageClass, source: _Source
    ) -> PersistentVolume:
        """Create the files, and return their volume. Raises `Conflict` and `StatusError`."""
        name, node = provisioned_volume_name(claim), source.node
        location = local_volume_path_and_affinity(node, name)
        volume = new_provisioned_volume(claim, storage_class, location)
        volume["metadata"] = new_local_volume_metadata(node, name, VolumeDirectoryState.PRESENT)
        kind = kind_for_claim(claim, storage_class)
        volume = with_kind(volume, source.kind if kind == VolumeKind.DIRECTORY else kind)
        if capacity_bytes(volume) < source.size_bytes:
            raise Conflict(
                f"it requests {claim['spec']['resources']['requests']['storage']}, and its source "
                f"has {size_quantity(source.size_bytes)}: create it again with at least that"
            )
        limit_bytes = limit_bytes_of(volume)
        await self._ask_node(node, CloneVolume(source.files, name, limit_bytes))
        limit = str(volume["spec"]["capacity"]["storage"]) if limit_bytes else NO_LIMIT
        return with_annotations(volume, {ENFORCED_LIMIT: limit})


def _find_volume(namespace: str, name: str, caches: CacheSnapshot) -> _Source:
    claim, volume = find_bound_volume(namespace, name, caches)
    require_snapshot_source(claim, volume)
    handle = handle_of_volume(volume)
    files = LiveVolume(handle.name, namespace, name)
    return _Source(handle.node, files, capacity_bytes(volume), kind_of(volume))
