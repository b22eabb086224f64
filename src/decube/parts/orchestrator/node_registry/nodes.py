"""Between Mube's form of a node and the Node of the Kubernetes API.

The condition `Ready` has the time of the last heartbeat, which therefore survives a restart. Such a
node has no agent that runs pods, and a taint keeps them away.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec

from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model import conditions

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.node_registry.configuration import RegisteredNode

NEVER: Final = "0001-01-01T00:00:00Z"
_TAINT: Final = {"key": "decube.io/heartbeats-only", "effect": "NoSchedule"}
_Text = Annotated[str, msgspec.Meta(min_length=1)]


class Heartbeat(msgspec.Struct, frozen=True):
    """What a node reports."""

    name: _Text
    runtime: _Text
    version: _Text
    capacity: Annotated[int, msgspec.Meta(ge=1)]


class NodeStatus(msgspec.Struct, frozen=True, rename="camel"):
    """A node as Mube shows it."""

    name: str
    ip: str
    port: int
    state: str
    runtime: str = ""
    version: str = ""
    capacity: int = 0
    last_heartbeat: str = NEVER


def state_of(heard: datetime | None, registered: datetime, now: datetime, timeout_s: float) -> str:
    """Return the state of a node. One that was never heard of has the timeout to begin."""
    timeout = timedelta(seconds=timeout_s)
    if heard is None:
        return "Unknown" if now - registered <= timeout else "NotReady"
    return "Ready" if now - heard <= timeout else "NotReady"


def heard_of(node: Object) -> str:
    """Return the time of the last heartbeat, "" for never."""
    ready = conditions.find_condition(node.get("status", {}).get("conditions"), "Ready")
    return ready.get("lastHeartbeatTime") or ""


def node_status(node: Object, registered: RegisteredNode, state: str) -> NodeStatus:
    """Return Mube's form. The address is always that of the list."""
    status = node.get("status", {})
    info = status.get("nodeInfo", {})
    pods = str(status.get("capacity", {}).get("pods", "0"))
    return NodeStatus(
        name=registered.name,
        ip=registered.ip,
        port=registered.port,
        state=state,
        runtime=info.get("containerRuntimeVersion", ""),
        version=info.get("kubeletVersion", ""),
        capacity=int(pods) if pods.isdecimal() else 0,
        last_heartbeat=heard_of(node) or NEVER,
    )


def new_node(registered: RegisteredNode) -> Object:
    """Return the Node of a registered node."""
    labels = {"kubernetes.io/hostname": registered.name}
    return {
        "metadata": {"name": registered.name, "labels": labels},
        "spec": {"taints": [_TAINT]},
    }


def with_heartbeat(
    node: Object, registered: RegisteredNode, heartbeat: Heartbeat, now: datetime
) -> Object:
    """Return a Node after a heartbeat."""
    time, status = rfc3339(now), node.get("status", {})
    before = conditions.find_condition(status.get("conditions"), "Ready")
    since = before["lastTransitionTime"] if before.get("status") == "True" else time
    ready: dict[str, Any] = {
        "type": "Ready",
        "status": "True",
        "lastHeartbeatTime": time,
        "lastTransitionTime": since,
        "reason": "Heartbeat",
        "message": "the node sends heartbeats",
    }
    others = [one for one in status.get("conditions") or () if one["type"] != "Ready"]
    amounts = {"pods": str(heartbeat.capacity)}
    info = {
        **status.get("nodeInfo", {}),
        "containerRuntimeVersion": heartbeat.runtime,
        "kubeletVersion": heartbeat.version,
    }
    changed = {
        "addresses": [{"type": "InternalIP", "address": registered.ip}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": registered.port}},
        "capacity": {**status.get("capacity", {}), **amounts},
        "allocatable": {**status.get("allocatable", {}), **amounts},
        "conditions": [*others, ready],
        "nodeInfo": info,
    }
    return {**node, "status": {**status, **changed}}
