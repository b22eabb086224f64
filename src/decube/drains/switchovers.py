"""Follows the replicated volumes of a drained node.

The leader switches them to their copies by itself, once the node is cordoned and their pods have
stopped (`replicas/plan.py`). A drain waits for that, since the node has their last changes.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from decube.drains.types import Switchover
from decube.kit.errors import NotFound
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.local_volumes import MOVING, NODE_LABEL, to_on_disk_volume_record
from decube.kube.metadata import annotations_of, name_of
from decube.kube.replicated_volumes import copy_node_of, copy_status

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.client.kubernetes.client import KubernetesClient


async def find_switchovers(
    api: KubernetesClient, node: str, staying: Collection[str]
) -> tuple[Switchover, ...]:
    """Return a node's replicated volumes, but for those of the `staying` claims."""
    volumes, _ = await api.list(PERSISTENT_VOLUMES, {"labelSelector": f"{NODE_LABEL}={node}"})
    found = (
        Switchover(claim=to_on_disk_volume_record(volume).claim, volume=name_of(volume))
        for volume in volumes
        if copy_node_of(volume) and volume["status"].get("phase") == "Bound"
    )
    return tuple(switchover for switchover in found if switchover.claim not in staying)


async def observe(api: KubernetesClient, switchover: Switchover, *, is_late: bool) -> Switchover:
    """Return the present state. When it `is_late`, a volume without a usable copy stays."""
    if switchover.state != "Waiting":
        return switchover
    namespace, _, name = switchover.claim.partition("/")
    with suppress(NotFound):
        claim = await api.get(PERSISTENT_VOLUME_CLAIMS, namespace, name)
        if MOVING in annotations_of(claim):
            return replace(switchover, message="")
        if claim["spec"].get("volumeName") != switchover.volume:
            return replace(switchover, state="Switched", message="")
        if status := copy_status(claim):
            is_hopeless = is_late and status.state == "Missing"
            state = "Stays" if is_hopeless else "Waiting"
            return replace(switchover, state=state, message=status.message)
    return replace(switchover, state="Stays", message="it is no longer replicated")
