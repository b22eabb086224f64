"""Decides what a group needs next, and what its claims report. Pure.

    no copy -> Copying -> Current <-> Stale
    its node is silent                    -> failover, or Waiting for a person
    its node is cordoned, and has no pod  -> switchover
    a taint keeps its pods from its node  -> switchover
    its node shuts down                   -> switchover
    the node of its copy stays away       -> a new copy elsewhere

Either switch makes the former node that of the copy. Nothing switches back by itself.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.kube.fencing.marks import can_fence
from decube.kube.local_volumes import VolumeDirectoryState, volume_directory_state
from decube.kube.metadata import controller_of
from decube.kube.nodes import is_shutting_down, ready_condition_status
from decube.kube.replicated_volumes import STALE_S, CopyStatus
from decube.kube.taints import (
    TAINT_NOT_READY,
    TAINT_UNREACHABLE,
    TAINT_UNSCHEDULABLE,
    is_out_of_service,
    taints_of,
    untolerated_blocking_taints,
)
from decube.replicas.types import describe_seconds

if TYPE_CHECKING:
    from collections.abc import Mapping
    from datetime import datetime

    from decube.kube.api import Node
    from decube.replicas.groups import Group

AWAY_S_MAX: Final = 180.0
"""A copy outlasts the reboot of its node."""
WITHOUT_FENCE: Final = (
    "its agent is too old to cut off its pods: upgrade it, or if its machine is off, see "
    "`decube manual singletons#when-a-successor-waits`"
)
_JUST_COPIED_S: Final = 10.0
_LAGGING_TAINTS: Final = (TAINT_NOT_READY, TAINT_UNREACHABLE, TAINT_UNSCHEDULABLE)
"""They follow what `find_obstacle` reads, so a node that has just returned still has them."""

Switch = Literal["", "failover", "switchover"]


class Progress(NamedTuple):
    """What this leader knows of a group's rounds, which it has tried for `running_s`."""

    running_s: float = 0.0
    age_s: float | None = None
    copied_at: datetime | None = None
    error: str = ""


def is_silent(node: Node | None) -> bool:
    """Return whether a node is lost, removed, or has an agent that no longer reports."""
    return node is None or ready_condition_status(node) == "Unknown"


def find_obstacle(node: Node | None) -> str:
    """Return why pods could not start on a copy on this node, such as "is cordoned"."""
    if node is None:
        return "was removed"
    if ready_condition_status(node) != "True":
        return "is not ready"
    if node.get("spec", {}).get("unschedulable"):
        return "is cordoned"
    return "" if can_fence(node) else "has an agent that must be upgraded"


def can_be_cut_off(node: Node | None) -> bool:
    """Return False for a node whose agent was downgraded, unless a person says that it is off."""
    return node is None or can_fence(node) or (is_out_of_service(node) and is_silent(node))


def is_used(group: Group) -> bool:
    """Return whether any of its volumes has had files, so that there is something to copy."""
    states = (volume_directory_state(member.volume) for member in group.members)
    return any(state != VolumeDirectoryState.PENDING for state in states)


def has_lost_files(group: Group) -> bool:
    """Return whether the directory of a volume is missing on its node."""
    states = (volume_directory_state(member.volume) for member in group.members)
    return VolumeDirectoryState.MISSING in states


def needs_other_node(group: Group, nodes: Mapping[str, Node], away_s: float) -> bool:
    """Return whether to look for a new node for the copies. Theirs has been away for `away_s`."""
    if has_lost_files(group):
        return False  # The copy may be all that is left.
    if group.copy_node not in nodes:
        return True
    node, copy_node = nodes[group.node], nodes[group.copy_node]
    is_away = bool(find_obstacle(copy_node))
    if _is_stranded(group, node):
        return is_away or _repels_pods(group, copy_node)
    return is_away and (_is_drained(group, node) or away_s >= AWAY_S_MAX)


def plan_switch(
    group: Group, nodes: Mapping[str, Node], progress: Progress, silent_s: float
) -> Switch:
    """Return the switch that is due. The group's node has been silent for `silent_s`."""
    if group.pairing() is None or group.unreplicated or find_obstacle(nodes.get(group.copy_node)):
        return ""
    if (node := nodes.get(group.node)) is None or is_silent(node):
        # An agent that still sends its changes is only slow with its heartbeats.
        is_alive = progress.age_s is not None and progress.age_s < min(silent_s, _JUST_COPIED_S)
        return "failover" if can_be_cut_off(node) and not is_alive else ""
    if is_shutting_down(node) and all(map(controller_of, group.pods)):
        return "switchover"  # Also after a failed round: the node waits only for seconds.
    is_current = progress.age_s is not None and not progress.error
    is_helped = _is_stranded(group, node) and not _repels_pods(group, nodes[group.copy_node])
    return "switchover" if is_current and (is_helped or _is_drained(group, node)) else ""


def describe_copying(  # noqa: PLR0911 - one for each state
    group: Group, nodes: Mapping[str, Node], progress: Progress, previous: CopyStatus
) -> CopyStatus:
    """Return the status of a group whose volumes and copies exist."""
    node = group.copy_node
    if has_lost_files(group):
        return CopyStatus("Waiting", node, f"its files on the node {group.node} are missing")
    is_new = previous.node != node or previous.state in ("Copying", "Missing")
    if obstacle := find_obstacle(nodes.get(node)):
        return CopyStatus("Missing", node, f"the node {node} of its copy {obstacle}")
    if group.unreplicated:
        message = f"it cannot fail over: its pods also use {group.unreplicated[0]}, without a copy"
        return CopyStatus("Missing", node, message)
    if progress.age_s is not None and progress.age_s <= STALE_S:
        return CopyStatus("Current", node)
    if progress.age_s is None and is_new:
        error = progress.error if progress.running_s > STALE_S else ""
        return CopyStatus("Missing" if error else "Copying", node, error)
    if progress.age_s is None and progress.running_s <= STALE_S and previous.state == "Current":
        return CopyStatus("Current", node)  # A new leader has not had the time for a round.
    cause = progress.error or f"a round takes longer than {describe_seconds(STALE_S)}"
    return CopyStatus("Stale", node, cause, progress.copied_at or previous.copied_at)


def describe_waiting(group: Group, nodes: Mapping[str, Node], failure: str) -> CopyStatus:
    """Return the status of a group whose node is silent. `failure` has ended its last failover."""
    node, reason = group.copy_node, failure or "the failover is about to begin"
    if group.pairing() is None:
        reason = "it has no copy"
    elif obstacle := find_obstacle(nodes.get(node)):
        reason = f"the node {node} of its copy {obstacle}"
    elif group.unreplicated:
        reason = f"its pods also use {group.unreplicated[0]}, which has no copy"
    elif not can_be_cut_off(nodes.get(group.node)):
        reason = WITHOUT_FENCE
    return CopyStatus("Waiting", node, f"its node {group.node} is silent, and {reason}")


def _is_drained(group: Group, node: Node) -> bool:
    return bool(node.get("spec", {}).get("unschedulable")) and not _has_pods_on_its_node(group)


def _is_stranded(group: Group, node: Node) -> bool:
    """Return whether its pods wait for its node, as for five minutes after an eviction."""
    return _repels_pods(group, node) and not _has_pods_on_its_node(group)


def _repels_pods(group: Group, node: Node) -> bool:
    taints = [taint for taint in taints_of(node) if taint["key"] not in _LAGGING_TAINTS]
    tolerations = (pod["spec"].get("tolerations", ()) for pod in group.pods)
    return any(untolerated_blocking_taints(taints, tolerated) for tolerated in tolerations)


def _has_pods_on_its_node(group: Group) -> bool:
    return any(pod["spec"].get("nodeName") == group.node for pod in group.pods)
