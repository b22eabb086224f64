"""Plays what agents and fences do after the loss of a machine, with the times that they take.

The witnesses mark the node as lost, or else the node monitor finds it unreachable. The real
controllers then replace its stateless pods. Its singletons and replicated volumes follow once their
fences have ended.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.agent.network.silence.tracker import ROUND_S, SILENT_ROUNDS_MAX
from decube.controllers.node_lifecycle.health import NODE_MONITOR_GRACE_S
from decube.controllers.node_lifecycle.loss import with_node_lost
from decube.kube import kinds
from decube.kube.errors import StatusError
from decube.kube.fencing.marks import SINGLETON, singleton_of
from decube.kube.lost_nodes.replacement import is_stateless
from decube.kube.lost_nodes.timing import CUT_OFF_AFTER_S, LOST_AFTER_S, can_be_witness
from decube.kube.lost_nodes.verdict import WITNESSES_MIN, suspects_max
from decube.kube.metadata import controller_of, key_of, name_of, namespace_of
from decube.model.timestamps import rfc3339
from decube.plans.sandbox.tracking import POD_PREFIX
from decube.plans.sandbox.volume_moves import switch_to_copies
from decube.registry.options import DeleteOptions, WriteOptions

if TYPE_CHECKING:
    from decube.kube.api import Pod
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.plans.sandbox.tracking import ClusterTracker
    from decube.plans.types import Entry

_REPORT_S: Final = SILENT_ROUNDS_MAX * ROUND_S
"""A lost node counts as a suspect for as long as its witnesses report it."""


def lose_machine(
    plane: ControlPlane, tracker: ClusterTracker, node: str, entries: list[Entry]
) -> None:
    """Cut a machine's power. The failovers of its volumes are added to `entries` later."""
    tracker.lose_node(node)
    if not plane.settings.is_foreign:
        plane.start_task(_fail_over(plane, node, entries), f"failover-{node}")


async def _fail_over(plane: ControlPlane, node: str, entries: list[Entry]) -> None:
    clock, lost_s = plane.clock, plane.lost_nodes[node]
    await clock.sleep(LOST_AFTER_S)
    is_confirmed = _has_witnesses(plane)
    grace_s = plane.settings.node_grace_s or NODE_MONITOR_GRACE_S
    cut_off_s = lost_s + (LOST_AFTER_S if is_confirmed else grace_s) + CUT_OFF_AFTER_S
    singletons = _singletons_on(plane, node)
    for pod in singletons:
        plane.fence_ends_s[namespace_of(pod), singleton_of(pod)] = cut_off_s
    if is_confirmed:
        mark = partial(with_node_lost, message="its machine is lost", now=rfc3339(clock.now()))
        with suppress(StatusError):  # The plan may have deleted it.
            options = WriteOptions(subresource="status")
            await plane.registry.update(kinds.NODES, ("", node), mark, options)
    await clock.sleep(cut_off_s - clock.monotonic_s())
    for pod in singletons:
        if is_stateless(pod) and controller_of(pod):
            forced = DeleteOptions(grace_period_seconds=0)
            with suppress(StatusError):
                await plane.registry.delete(kinds.PODS, *key_of(pod), forced)
    entries += await switch_to_copies(plane, node, lost_s=cut_off_s - lost_s)


def _has_witnesses(plane: ControlPlane) -> bool:
    """Never count on a single witness: a plan does not know the leader's machine."""
    nodes = list(plane.objects(kinds.NODES))
    running = [node for node in nodes if name_of(node) not in plane.lost_nodes]
    now_s = plane.clock.monotonic_s()
    silent = [since_s for since_s in plane.lost_nodes.values() if now_s - since_s < _REPORT_S]
    is_few = len(silent) <= suspects_max(len(nodes))
    return is_few and sum(map(can_be_witness, running)) >= WITNESSES_MIN


def _singletons_on(plane: ControlPlane, node: str) -> list[Pod]:
    rows = (row for row in plane.store.rows_under(POD_PREFIX) if SINGLETON.encode() in row.value)
    pods = filter(None, (plane.get(kinds.PODS, *kinds.PODS.parse_key(row.key)) for row in rows))
    return [pod for pod in pods if singleton_of(pod) and pod["spec"].get("nodeName") == node]
