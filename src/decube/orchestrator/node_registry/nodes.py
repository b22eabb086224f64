"""Converts between Kubernetes Nodes and the node statuses of Mube, a legacy node registry.

The `Ready` condition stores the time of the last heartbeat, so it survives a restart. Such a node
has no agent to run pods, so a taint keeps them off.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.kube.conditions import find_condition, without_condition
from decube.kube.nodes import LABEL_HOSTNAME
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from decube.kube.api import Node, NodeCondition, NodeStatus, NodeSystemInfo
    from decube.kube.metadata import Object
    from decube.orchestrator.node_registry.configuration import AllowedHeartbeatNode

NEVER: Final = "0001-01-01T00:00:00Z"
_TAINT: Final = {"key": "decube.io/heartbeats-only", "effect": "NoSchedule"}
_NonEmptyString = Annotated[str, msgspec.Meta(min_length=1)]


class Heartbeat(msgspec.Struct, frozen=True):
    """The body of a node's heartbeat request: its name, runtime, version and capacity."""

    name: _NonEmptyString
    runtime: _NonEmptyString
    version: _NonEmptyString
    capacity: Annotated[int, msgspec.Meta(ge=1)]


class NodeStatusResponse(msgspec.Struct, frozen=True, rename="camel"):
    """A node's status in the responses of the node registry API."""

    name: str
    ip: str
    port: int
    state: str
    runtime: str = ""
    version: str = ""
    capacity: int = 0
    last_heartbeat: str = NEVER


def readiness_from_last_heartbeat(
    last_heartbeat: datetime | None, registered: datetime, now: datetime, timeout_s: float
) -> str:
    """Return Ready if a node's last heartbeat is within the timeout, else NotReady.

    Returns Unknown for a node that registered within the timeout and has sent no heartbeat yet.
    """
    timeout = timedelta(seconds=timeout_s)
    if last_heartbeat is None:
        return "Unknown" if now - registered <= timeout else "NotReady"
    return "Ready" if now - last_heartbeat <= timeout else "NotReady"


def last_heartbeat_timestamp(node: Node) -> str:
    """Return the timestamp of a Node's last heartbeat, "" if there was none."""
    ready = find_condition(node.get("status", {}).get("conditions"), "Ready")
    return ready.get("lastHeartbeatTime") or ""


def to_legacy_node_status_response(
    node: Node, registered: AllowedHeartbeatNode, state: str
) -> NodeStatusResponse:
    """Convert a Node and its configured address to a response of the legacy node registry API."""
    status = node.get("status", {})
    info = status.get("nodeInfo", {})
    pods = str(status.get("capacity", {}).get("pods", "0"))
    return NodeStatusResponse(
        name=registered.name,
        ip=registered.ip,
        port=registered.port,
        state=state,
        runtime=info.get("containerRuntimeVersion", ""),
        version=info.get("kubeletVersion", ""),
        capacity=int(pods) if pods.isdecimal() else 0,
        last_heartbeat=last_heartbeat_timestamp(node) or NEVER,
    )


def new_tainted_node_from_config(registered: AllowedHeartbeatNode) -> Object:
    """Build the Node for a machine that only sends heartbeats, tainted because it runs no pods."""
    labels = {LABEL_HOSTNAME: registered.name}
    return {
        "metadata": {"name": registered.name, "labels": labels},
        "spec": {"taints": [_TAINT]},
    }


def node_with_heartbeat_status(
    node: Node, registered: AllowedHeartbeatNode, heartbeat: Heartbeat, now: datetime
) -> Node:
    """Return a Node with its status updated by a heartbeat."""
    timestamp, status = rfc3339(now), node.get("status", {})
    old_ready = find_condition(status.get("conditions"), "Ready")
    since = old_ready.get("lastTransitionTime") if old_ready.get("status") == "True" else None
    ready: NodeCondition = {
        "type": "Ready",
        "status": "True",
        "lastHeartbeatTime": timestamp,
        "lastTransitionTime": since or timestamp,
        "reason": "Heartbeat",
        "message": "the node sends heartbeats",
    }
    others = without_condition(status.get("conditions") or (), "Ready")
    pod_capacity = {"pods": str(heartbeat.capacity)}
    info: NodeSystemInfo = {
        **status.get("nodeInfo", {}),
        "containerRuntimeVersion": heartbeat.runtime,
        "kubeletVersion": heartbeat.version,
    }
    changed: NodeStatus = {
        "addresses": [{"type": "InternalIP", "address": registered.ip}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": registered.port}},
        "capacity": {**status.get("capacity", {}), **pod_capacity},
        "allocatable": {**status.get("allocatable", {}), **pod_capacity},
        "conditions": [*others, ready],
        "nodeInfo": info,
    }
    return {**node, "status": {**status, **changed}}
