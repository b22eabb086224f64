"""The attach/detach controller: manages the VolumeAttachments of CSI volumes.

The driver's external attacher does the actual work. A volume stays attached while its node lists it
in `status.volumesInUse`. It is force-detached when the node has not been ready for six minutes, or
has the `out-of-service` taint. PersistentVolumes with the same driver and handle are aliases of one
disk. The plan of the oldest covers them all, because concurrent plans could attach it twice.
"""

from __future__ import annotations

from datetime import datetime
from itertools import filterfalse
from typing import TYPE_CHECKING, Final, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    CreateStep,
    EventToRecord,
    ReconcilePlan,
    Step,
    plan_delete,
    shortest_requeue_delay_s,
)
from decube.controllers.runtime.watches import MapFunc, Predicate, Watch, map_object_to_own_key
from decube.controllers.volumes.references import (
    ATTACHMENTS_BY_VOLUME,
    VOLUMES_BY_CSI_HANDLE,
    claim_names_of_pod,
    csi_driver_and_handle,
    pv_name_of_attachment,
    scheduled_pods_using_claim,
)
from decube.kube.api import (
    CSIDriver,
    CSIPersistentVolumeSource,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    VolumeAttachment,
)
from decube.kube.conditions import find_condition
from decube.kube.kinds import (
    CSI_DRIVERS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    VOLUME_ATTACHMENTS,
    ResourceKind,
)
from decube.kube.metadata import ObjectKey, is_terminating, name_of
from decube.kube.pods import is_terminal
from decube.kube.taints import is_out_of_service
from decube.kube.volumes import (
    csi_driver_requires_attach,
    csi_volume_name_in_node_status,
    is_volume_bound_to_claim,
    volume_attachment_name,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot

_FORCE_DETACH_S: Final = 360.0
_MULTI_NODE_ACCESS_MODES: Final = frozenset({"ReadOnlyMany", "ReadWriteMany"})


def _map_attachment_to_volume(
    attachment: CachedObject[VolumeAttachment], _: CacheSnapshot
) -> Iterator[ObjectKey]:
    if name := pv_name_of_attachment(attachment):
        yield "", name


def _pv_keys_bound_to_claims(
    keys: Iterable[ObjectKey], snapshot: CacheSnapshot
) -> Iterator[ObjectKey]:
    for key in keys:
        claim = snapshot.get(PERSISTENT_VOLUME_CLAIMS, *key)
        if claim is not None and (name := claim["spec"].get("volumeName")):
            yield "", name


def _map_claim_to_volume(
    claim: CachedObject[PersistentVolumeClaim], snapshot: CacheSnapshot
) -> Iterable[ObjectKey]:
    return _pv_keys_bound_to_claims([claim.key], snapshot)


def _map_pod_to_volumes(pod: CachedObject[Pod], snapshot: CacheSnapshot) -> Iterable[ObjectKey]:
    claim_names = claim_names_of_pod(pod) if pod.node_name else ()
    return _pv_keys_bound_to_claims(((pod.namespace, name) for name in claim_names), snapshot)


def _has_pod_volume_use_changed(
    old: CachedObject[Pod] | None, new: CachedObject[Pod] | None
) -> bool:
    if old is None or new is None or old.node_name != new.node_name:
        return True
    return bool(claim_names_of_pod(new)) and (
        _has_pod_stopped(old.decode()) != _has_pod_stopped(new.decode())
    )


def _map_node_to_attached_volumes(
    node: CachedObject[Node], snapshot: CacheSnapshot
) -> Iterator[ObjectKey]:
    for attachment in snapshot.list_by_index(VOLUME_ATTACHMENTS, "node", node.name):
        yield from _map_attachment_to_volume(attachment, snapshot)


def _map_node_to_volumes_of_pods(
    node: CachedObject[Node], snapshot: CacheSnapshot
) -> Iterator[ObjectKey]:
    for pod in snapshot.list_by_index(PODS, "node", node.name):
        yield from _map_pod_to_volumes(pod, snapshot)


def _map_csi_driver_to_volumes(
    driver: CachedObject[CSIDriver], snapshot: CacheSnapshot
) -> Iterable[ObjectKey]:
    volumes = snapshot.list_undecoded_objects(PERSISTENT_VOLUMES)
    return (volume.key for volume in volumes if csi_driver_and_handle(volume)[0] == driver.name)


def _aliases_oldest_first(
    disk: tuple[str, str], snapshot: CacheSnapshot
) -> list[CachedObject[PersistentVolume]]:
    """Return the PVs with a driver and handle, or none if the driver does not attach them."""
    if not disk[0] or not csi_driver_requires_attach(snapshot.get(CSI_DRIVERS, "", disk[0])):
        return []
    aliases = VOLUMES_BY_CSI_HANDLE.find(snapshot, disk)
    return sorted(aliases, key=lambda alias: (alias.entry.row.create_revision, alias.name))


def _map_volume_to_oldest_alias(
    volume: CachedObject[PersistentVolume], snapshot: CacheSnapshot
) -> list[ObjectKey]:
    aliases = _aliases_oldest_first(csi_driver_and_handle(volume), snapshot)
    return [aliases[0].key if aliases else volume.key]


def _watch_for_oldest_aliases(
    kind: ResourceKind, map_to_volumes: MapFunc, predicate: Predicate | None = None
) -> Watch:
    """Return a watch that enqueues the oldest alias of each volume that a change affects."""

    def keys(changed: CachedObject, snapshot: CacheSnapshot) -> Iterator[ObjectKey]:
        for key in map_to_volumes(changed, snapshot):
            if volume := snapshot.get_undecoded(PERSISTENT_VOLUMES, *key):
                yield from _map_volume_to_oldest_alias(volume, snapshot)

    return Watch(kind, keys, predicate)


class AttachDetachController(Controller[PersistentVolume]):
    """Keeps a VolumeAttachment for each node on which a pod uses a CSI volume."""

    name = "persistentvolume-attach-detach-controller"
    event_source = "attachdetach-controller"
    kind = PERSISTENT_VOLUMES
    watches = (
        Watch(PERSISTENT_VOLUMES, map_object_to_own_key),
        Watch(PERSISTENT_VOLUMES, _map_volume_to_oldest_alias),
        _watch_for_oldest_aliases(VOLUME_ATTACHMENTS, _map_attachment_to_volume),
        _watch_for_oldest_aliases(PERSISTENT_VOLUME_CLAIMS, _map_claim_to_volume),
        _watch_for_oldest_aliases(PODS, _map_pod_to_volumes, _has_pod_volume_use_changed),
        _watch_for_oldest_aliases(NODES, _map_node_to_attached_volumes),
        _watch_for_oldest_aliases(NODES, _map_node_to_volumes_of_pods, lambda old, _: old is None),
        Watch(CSI_DRIVERS, _map_csi_driver_to_volumes),
    )

    @override
    def plan(self, volume: PersistentVolume, snapshot: CacheSnapshot) -> ReconcilePlan:
        source = volume["spec"].get("csi")
        if source is None:
            return ReconcilePlan()
        aliases = _aliases_oldest_first((source["driver"], source["volumeHandle"]), snapshot)
        if aliases and aliases[0].name != name_of(volume):
            return ReconcilePlan()
        plan = ReconcilePlan()
        attachments = [
            snapshot.decode_full_object(attachment)
            for name in [alias.name for alias in aliases] or [name_of(volume)]
            for attachment in ATTACHMENTS_BY_VOLUME.find(snapshot, name)
        ]
        attached_nodes = {attachment["spec"]["nodeName"] for attachment in attachments}
        users = [
            (pod, alias)
            for alias in map(snapshot.decode_full_object, aliases)
            for pod in _pods_using_volume(alias, attached_nodes, snapshot)
            if pod["spec"]["nodeName"] in attached_nodes
            or snapshot.get_undecoded(NODES, "", pod["spec"]["nodeName"])
        ]
        desired_nodes = {pod["spec"]["nodeName"]: alias for pod, alias in users}
        for attachment in attachments:
            node_name = attachment["spec"]["nodeName"]
            if node_name in desired_nodes or is_terminating(attachment):
                continue
            if delay_s := _seconds_until_detach_allowed(
                source, snapshot.get(NODES, "", node_name), snapshot.now
            ):
                plan.requeue_after_s = shortest_requeue_delay_s([plan.requeue_after_s, delay_s])
            else:
                plan.steps.append(plan_delete(attachment))
        for node_name in sorted(desired_nodes.keys() - attached_nodes):
            alias = desired_nodes[node_name]
            if attached_nodes and _MULTI_NODE_ACCESS_MODES.isdisjoint(alias["spec"]["accessModes"]):
                continue  # Two nodes would corrupt the file system.
            plan.steps.append(_plan_attachment_create(alias, node_name))
            attached_nodes.add(node_name)
        plan.events = [
            _multi_attach_event(pod, alias, min(attached_nodes))
            for pod, alias in users
            if pod["spec"]["nodeName"] not in attached_nodes
        ]
        return plan


def _multi_attach_event(pod: Pod, volume: PersistentVolume, holder: str) -> EventToRecord:
    message = (
        f'Multi-Attach error for volume "{name_of(volume)}": its access modes allow one node, '
        f"and it is still attached to {holder}"
    )
    return EventToRecord("FailedAttachVolume", message, is_warning=True, involved_object=pod)


def _plan_attachment_create(volume: PersistentVolume, node_name: str) -> Step:
    source = volume["spec"]["csi"]
    attachment: VolumeAttachment = {
        "metadata": {"name": volume_attachment_name(source, node_name)},
        "spec": {
            "attacher": source["driver"],
            "nodeName": node_name,
            "source": {"persistentVolumeName": name_of(volume)},
        },
    }
    return CreateStep(VOLUME_ATTACHMENTS, attachment)


def _pods_using_volume(
    volume: PersistentVolume, attached_nodes: set[str], snapshot: CacheSnapshot
) -> Iterable[Pod]:
    """Return the scheduled pods that mount a volume's claim, and have not stopped."""
    reference = volume["spec"].get("claimRef", {})
    claim_key = (reference.get("namespace", ""), reference.get("name", ""))
    claim = snapshot.get(PERSISTENT_VOLUME_CLAIMS, *claim_key) if all(claim_key) else None
    pods = filterfalse(_has_pod_stopped, scheduled_pods_using_claim(claim_key, snapshot))
    if claim is None:  # After a forced deletion, pods keep the volume, but no other node gets it.
        return (pod for pod in pods if pod["spec"]["nodeName"] in attached_nodes)
    # The `claimRef` of a released volume can have the name of a newer claim.
    is_named = claim["spec"].get("volumeName") == name_of(volume)
    return pods if is_named and is_volume_bound_to_claim(volume, claim) else ()


def _has_pod_stopped(pod: Pod) -> bool:
    """Return whether a pod is terminal, or terminating with no container running.

    Like `IsPodTerminated`. A failed node never reports the end of a pod that it had not started.
    """
    status = pod.get("status", {})
    lists = (
        status.get("initContainerStatuses"),
        status.get("containerStatuses"),
        status.get("ephemeralContainerStatuses"),
    )
    states = (container.get("state", {}) for containers in lists for container in containers or ())
    is_running = any("waiting" not in state and "terminated" not in state for state in states)
    return is_terminal(pod) or (is_terminating(pod) and not is_running)


def _seconds_until_detach_allowed(
    source: CSIPersistentVolumeSource, node: Node | None, now: datetime
) -> float:
    """Return how long to wait for a node to unmount a volume, or 0 if it can be detached now."""
    if node is None or is_out_of_service(node):
        return 0.0
    status = node.get("status", {})
    unique_name = csi_volume_name_in_node_status(source["volumeHandle"], source["driver"])
    if unique_name not in status.get("volumesInUse", ()):
        return 0.0
    ready = find_condition(status.get("conditions"), "Ready")
    if not ready or ready["status"] == "True":
        return _FORCE_DETACH_S
    not_ready_for = now - datetime.fromisoformat(ready["lastTransitionTime"])
    return max(0.0, _FORCE_DETACH_S - not_ready_for.total_seconds())
