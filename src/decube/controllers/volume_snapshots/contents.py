"""Keeps the snapshots on nodes in step with their contents, as a CSI driver's sidecar does."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Final, override

from decube.controllers.runtime.controller import ObjectController
from decube.controllers.runtime.indexes import ObjectIndex
from decube.controllers.runtime.plan import CreateStep, ReconcilePlan, warning_event
from decube.controllers.runtime.watches import Watch, map_object_to_own_key
from decube.controllers.volume_snapshots.kinds import (
    failed_status,
    plan_custom_status,
    plan_custom_update,
)
from decube.controllers.volume_snapshots.sources import (
    capacity_bytes,
    find_bound_volume,
    handle_of_volume,
    require_snapshot_source,
)
from decube.kit.errors import Conflict
from decube.kube.api import Node
from decube.kube.deleted_volumes.deletions import storage_quota_bytes
from decube.kube.errors import StatusError
from decube.kube.kinds import (
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    RESOURCE_QUOTAS,
)
from decube.kube.metadata import (
    Object,
    annotations_of,
    has_finalizer,
    is_terminating,
    name_of,
    with_finalizer,
    without_finalizer,
)
from decube.kube.volume_kinds import VolumeKind, kind_of
from decube.kube.volume_snapshots import (
    API_VERSION,
    CONTENT_FINALIZER,
    FOUND_ON_NODE,
    SNAPSHOT_COUNT,
)
from decube.kube.volume_snapshots.messages import (
    DeleteSnapshot,
    ListSnapshots,
    LiveVolume,
    Owner,
    TakeSnapshot,
)
from decube.kube.volume_snapshots.objects import (
    Handle,
    content_name_of,
    is_content_bound_to,
    is_local_content,
    is_ready_to_use,
    snapshot_handle_of,
    snapshot_key_of,
    status_of,
)
from decube.kube.volumes import LOCAL_PROVISIONER

if TYPE_CHECKING:
    from decube.controllers.runtime.controller import ControllerContext
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.controllers.volume_snapshots.kinds import SnapshotKinds
    from decube.kube.metadata import ObjectKey
    from decube.kube.volume_snapshots.messages import AskNode, NodeSnapshot

_RETRY_S, _RETRY_S_MAX = 10.0, 300.0
_INVENTORY_INTERVAL_S: Final = 600.0
_CONTENTS_PER_NODE_MAX: Final = 5000
"""Up to this, unknown snapshots get contents. A node must not be able to fill the store."""


def _nodes_of_content(cached: CachedObject[Object]) -> list[str]:
    content = cached.decode()
    return [snapshot_handle_of(content).node] if is_local_content(content) else []


def _is_created_or_deleted(old: CachedObject | None, new: CachedObject | None) -> bool:
    return old is None or new is None


class SnapshotContentController(ObjectController[Object]):
    """Asks a node to take the snapshot of a new content, and to delete that of a deleted one."""

    name = "local-snapshot-content-controller"
    reads = (PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, RESOURCE_QUOTAS)

    def __init__(self, kinds: SnapshotKinds, ask_node: AskNode) -> None:
        self._kinds, self.kind, self._ask_node = kinds, kinds.contents, ask_node
        self._by_node = ObjectIndex(kinds.contents, _nodes_of_content)
        self.watches = (
            Watch(kinds.snapshots, lambda changed, _: [("", content_name_of(changed.decode()))]),
            Watch(NODES, self._map_node_to_contents, _is_created_or_deleted),
        )

    def _map_node_to_contents(self, node: CachedObject, caches: CacheSnapshot) -> list[ObjectKey]:
        return self._by_node.find_keys(caches, node.name)

    @override
    async def reconcile(
        self, content: Object, caches: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        if not is_local_content(content):
            return ReconcilePlan()
        if not is_terminating(content) and not has_finalizer(content, CONTENT_FINALIZER):
            protect = partial(with_finalizer, finalizer=CONTENT_FINALIZER)
            return ReconcilePlan([plan_custom_update(self.kind, content, protect)])
        if is_terminating(content):
            await context.wait_until_caches_are_current(self.required_cache_kinds())
            snapshot = caches.get(self._kinds.snapshots, *snapshot_key_of(content))
            if snapshot is None or not is_content_bound_to(content, snapshot):
                return await self._delete(content, caches)
        return await self._make_ready(content, caches)

    async def _make_ready(self, content: Object, caches: CacheSnapshot) -> ReconcilePlan:
        handle, age_s = snapshot_handle_of(content), _error_age_s(content, caches.now)
        try:
            if caches.get_undecoded(NODES, "", handle.node) is None:
                raise Conflict(f"its node {handle.node} is not in the cluster")  # noqa: TRY301
            if is_ready_to_use(content):
                return ReconcilePlan()
            # The write of a new error would otherwise start the next attempt.
            if 0 < age_s < _RETRY_S:
                return ReconcilePlan(requeue_after_s=_RETRY_S - age_s)
            status = _ready_status(handle, await self._find_or_take(content, handle, caches))
        except (Conflict, StatusError) as error:
            status = failed_status(content, error.message, caches.timestamp)
            retry_s = min(max(age_s / 10, _RETRY_S), _RETRY_S_MAX)
            return ReconcilePlan([*plan_custom_status(self.kind, content, status)], retry_s)
        return ReconcilePlan([*plan_custom_status(self.kind, content, status)])

    async def _find_or_take(
        self, content: Object, handle: Handle, caches: CacheSnapshot
    ) -> NodeSnapshot:
        """Never take a snapshot again that has existed. Raises `Conflict` and `StatusError`."""
        if found := await self._ask_node(handle.node, ListSnapshots(handle.name)):
            return found[0]
        if "volumeHandle" not in content["spec"]["source"] or "creationTime" in status_of(content):
            raise Conflict(_describe_missing(handle))
        return (await self._ask_node(handle.node, _take_request(content, handle, caches)))[0]

    async def _delete(self, content: Object, caches: CacheSnapshot) -> ReconcilePlan:
        if not has_finalizer(content, CONTENT_FINALIZER):
            return ReconcilePlan()
        handle = snapshot_handle_of(content)
        others = (cached.decode() for cached in self._by_node.find(caches, handle.node))
        is_shared = any(
            snapshot_handle_of(other) == handle and not is_terminating(other) for other in others
        )
        has_node = caches.get_undecoded(NODES, "", handle.node) is not None
        if content["spec"]["deletionPolicy"] == "Delete" and has_node and not is_shared:
            try:
                await self._ask_node(handle.node, DeleteSnapshot(handle.name))
            except StatusError as error:
                return ReconcilePlan([], _RETRY_S, [warning_event("DeleteFailed", error.message)])
        release = partial(without_finalizer, finalizer=CONTENT_FINALIZER)
        return ReconcilePlan([plan_custom_update(self.kind, content, release)])


def _snapshot_count(node: CachedObject[Node] | None) -> str | None:
    if node is None or not node.raw_json_contains(SNAPSHOT_COUNT.encode()):
        return None
    return annotations_of(node.decode()).get(SNAPSHOT_COUNT)


def _has_snapshot_count_changed(old: CachedObject | None, new: CachedObject | None) -> bool:
    return _snapshot_count(old) != _snapshot_count(new)


class NodeSnapshotInventoryController(ObjectController[Node]):
    """Marks the contents whose snapshots a node has lost, and gives each unknown one a content."""

    name = "local-snapshot-inventory-controller"
    kind = NODES

    def __init__(self, kinds: SnapshotKinds, ask_node: AskNode) -> None:
        self._kinds, self._ask_node = kinds, ask_node
        self._by_node = ObjectIndex(kinds.contents, _nodes_of_content)
        self.watches = (
            Watch(NODES, map_object_to_own_key, _has_snapshot_count_changed),
            Watch(kinds.contents, _map_content_to_node, _is_created_or_deleted, debounce_s=1.0),
        )

    @override
    async def reconcile(
        self, node: Node, caches: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        name, kind = name_of(node), self._kinds.contents
        before = self._contents_by_snapshot(name, caches)
        if not before and SNAPSHOT_COUNT not in annotations_of(node):
            return ReconcilePlan()
        try:
            listed = {found.name: found for found in await self._ask_node(name, ListSnapshots())}
        except StatusError:
            return ReconcilePlan(requeue_after_s=_RETRY_S)  # Silence is the node's own problem.
        # A snapshot that was taken or deleted meanwhile has a content at one of the two times.
        await context.wait_until_caches_are_current([kind])
        known = before.keys() | self._contents_by_snapshot(name, caches).keys()
        plan = ReconcilePlan(requeue_after_s=_INVENTORY_INTERVAL_S)
        for unknown in sorted(listed.keys() - known)[: max(_CONTENTS_PER_NODE_MAX - len(known), 0)]:
            plan.steps.append(CreateStep(kind, _new_found_content(name, listed[unknown])))
        for missing in before.keys() - listed.keys():
            message = _describe_missing(Handle(name, missing))
            for content in before[missing]:
                if is_ready_to_use(content) and not is_terminating(content):
                    status = failed_status(content, message, caches.timestamp)
                    plan.steps += plan_custom_status(kind, content, status)
        return plan

    def _contents_by_snapshot(self, node: str, caches: CacheSnapshot) -> dict[str, list[Object]]:
        contents: dict[str, list[Object]] = {}
        for cached in self._by_node.find(caches, node):
            content = caches.decode_full_object(cached)
            contents.setdefault(snapshot_handle_of(content).name, []).append(content)
        return contents


def _map_content_to_node(content: CachedObject[Object], _: CacheSnapshot) -> list[ObjectKey]:
    return [("", node) for node in _nodes_of_content(content)]


def _error_age_s(content: Object, now: datetime) -> float:
    time = status_of(content).get("error", {}).get("time")
    return (now - datetime.fromisoformat(time)).total_seconds() if time else 0.0


def _take_request(content: Object, handle: Handle, caches: CacheSnapshot) -> TakeSnapshot:
    """Raise `Conflict` if the claim has left its volume, whose files are then outdated."""
    source = Handle.parse(content["spec"]["source"]["volumeHandle"])
    named = caches.get(PERSISTENT_VOLUMES, "", source.name or "-")
    claim_reference = (named["spec"].get("claimRef") if named else None) or {}
    outdated = Conflict("its claim has left the volume: delete the snapshot, and take another one")
    if "uid" not in claim_reference:
        raise outdated
    namespace = claim_reference["namespace"]
    claim, volume = find_bound_volume(namespace, claim_reference["name"], caches)
    if handle_of_volume(volume) != source:
        raise outdated
    require_snapshot_source(claim, volume)
    quotas = (quota.decode() for quota in caches.list_undecoded_objects(RESOURCE_QUOTAS, namespace))
    owner = Owner(*snapshot_key_of(content), handle.name.removeprefix("snapshot-"))
    live = LiveVolume(source.name, namespace, name_of(claim))
    size = capacity_bytes(volume), kind_of(volume) == VolumeKind.SIZED
    return TakeSnapshot(handle.name, live, owner, *size, storage_quota_bytes(quotas))


def _describe_missing(handle: Handle) -> str:
    return f"node {handle.node} does not have the snapshot"


def _ready_status(handle: Handle, snapshot: NodeSnapshot) -> Object:
    return {
        "creationTime": snapshot.created_ns,
        "readyToUse": True,
        "restoreSize": snapshot.size_bytes,
        "snapshotHandle": str(handle),
    }


def _new_found_content(node: str, snapshot: NodeSnapshot) -> Object:
    """Return a content whose uid keeps it from a later namespace of the same name."""
    owner = snapshot.owner
    return {
        "apiVersion": API_VERSION,
        "kind": "VolumeSnapshotContent",
        "metadata": {"name": f"snapcontent-{owner.uid}", "annotations": {FOUND_ON_NODE: owner.uid}},
        "spec": {
            "deletionPolicy": "Retain",
            "driver": LOCAL_PROVISIONER,
            "source": {"snapshotHandle": str(Handle(node, snapshot.name))},
            "volumeSnapshotRef": {
                "namespace": owner.namespace,
                "name": owner.name,
                "uid": owner.uid,
            },
        },
    }
