"""Attaches persistent volumes of CSI drivers to the nodes of their pods, and detaches them.

A VolumeAttachment asks for that; a program of the driver does it, and says so there. A volume stays
attached while its node says that it is mounted. After six minutes without a sign of the node, or
when an administrator declares it out of service, it is detached anyway.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.node_lifecycle.taints import is_out_of_service
from decube.parts.orchestrator.controllers.runtime.plan import Create, Plan, removal_of
from decube.parts.orchestrator.controllers.volumes.protection import claims_of
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.kinds import (
    CSI_DRIVERS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    VOLUME_ATTACHMENTS,
)
from decube.parts.orchestrator.model.metadata import name_of
from decube.parts.orchestrator.model.volumes import (
    attachment_name,
    requires_attachment,
    unique_volume_name,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_SILENCE_S_MAX: Final = 360.0
_SHARED: Final = frozenset({"ReadOnlyMany", "ReadWriteMany"})


class VolumeAttachments:
    """Creates and deletes the VolumeAttachments of persistent volumes."""

    kind = PERSISTENT_VOLUMES
    uses = (VOLUME_ATTACHMENTS, PERSISTENT_VOLUME_CLAIMS, CSI_DRIVERS, NODES, PODS)
    specs_only: tuple[ResourceKind, ...] = ()

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return the volumes of CSI drivers for which a change can matter."""
        namespace, name = kind.parse_key(entry.row.key)
        if kind is PERSISTENT_VOLUMES:
            names = {name}
        elif kind is VOLUME_ATTACHMENTS:
            names = {_volume_of(world.read(kind, entry))}
        elif kind is PERSISTENT_VOLUME_CLAIMS:
            names = {_bound_to(world, namespace, name)}
        elif kind is PODS:
            claims = claims_of(entry, name) if entry.view.spec.node_name else ()
            names = {_bound_to(world, namespace, claim) for claim in claims}
        elif kind is NODES:
            names = {_volume_of(one) for one in _naming(world, VOLUME_ATTACHMENTS, name)}
        else:
            names = {name_of(one) for one in _naming(world, PERSISTENT_VOLUMES, name)}
        return [("", one) for one in names if one]

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the attachments that are missing, and those that are not needed any more."""
        source = item["spec"].get("csi")
        if source is None:
            return Plan()
        wanted: set[str] = set()
        if requires_attachment(world.get(CSI_DRIVERS, "", source["driver"])):
            wanted = _nodes_with_pods(item, world)
        plan, name = Plan(), name_of(item)
        present = [
            one for one in _naming(world, VOLUME_ATTACHMENTS, name) if _volume_of(one) == name
        ]
        for one in present:
            if one["spec"]["nodeName"] in wanted or one["metadata"].get("deletionTimestamp"):
                continue
            requeue_after_s = _left_s(source, world.get(NODES, "", one["spec"]["nodeName"]), world)
            if requeue_after_s is None:
                plan.steps.append(removal_of(one))
            else:
                plan.requeue_after_s = min(requeue_after_s, plan.requeue_after_s or requeue_after_s)
        missing = sorted(wanted - {one["spec"]["nodeName"] for one in present})
        if _SHARED.isdisjoint(item["spec"].get("accessModes", ())):
            # Two nodes would destroy the data.
            missing = [] if present else missing[:1]
        plan.steps += [_attachment(item, node) for node in missing]
        return plan


def _attachment(volume: Object, node: str) -> Create:
    source = volume["spec"]["csi"]
    spec = {
        "attacher": source["driver"],
        "nodeName": node,
        "source": {"persistentVolumeName": name_of(volume)},
    }
    return Create(
        VOLUME_ATTACHMENTS, {"metadata": {"name": attachment_name(source, node)}, "spec": spec}
    )


def _nodes_with_pods(volume: Object, world: Snapshot) -> set[str]:
    """Return the nodes with pods that use a volume, and have not ended."""
    reference = volume["spec"].get("claimRef", {})
    namespace, claim = reference.get("namespace", ""), reference.get("name", "")
    return {
        entry.view.spec.node_name
        for entry in world.entries_in(PODS, namespace)
        if entry.view.spec.node_name
        and claim in claims_of(entry, PODS.parse_key(entry.row.key)[1])
        and world.read(PODS, entry).get("status", {}).get("phase") not in ("Succeeded", "Failed")
    }


def _left_s(source: Object, node: Object | None, world: Snapshot) -> float | None:
    """Return how long a node may still keep a volume that it has mounted, None if it has not."""
    if node is None:
        return None
    status = node.get("status", {})
    if unique_volume_name(source["volumeHandle"], source["driver"]) not in status.get(
        "volumesInUse", ()
    ):
        return None
    if is_out_of_service(node):
        return None
    ready = conditions.find_condition(status.get("conditions"), "Ready")
    if not ready or ready["status"] == "True":
        return _SILENCE_S_MAX
    since = datetime.fromisoformat(ready["lastTransitionTime"])
    left_s = _SILENCE_S_MAX - (world.now - since).total_seconds()
    return left_s if left_s > 0 else None


def _bound_to(world: Snapshot, namespace: str, claim: str) -> str:
    """Return the volume of a claim, "" if it has none."""
    found = world.get(PERSISTENT_VOLUME_CLAIMS, namespace, claim)
    name: str = "" if found is None else found["spec"].get("volumeName", "")
    return name


def _volume_of(attachment: Object) -> str:
    name: str = attachment["spec"]["source"].get("persistentVolumeName", "")
    return name


def _naming(world: Snapshot, kind: ResourceKind, name: str) -> Iterable[Any]:
    """Yield the objects of a kind that contain a name."""
    text = f'"{name}"'.encode()
    for entry in world.entries(kind):
        if text in entry.row.value:
            yield world.read(kind, entry)
