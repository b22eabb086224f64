"""Removes the pods of nodes that do not exist any more: no agent will do it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.parts.orchestrator.controllers.runtime.plan import change_of, removal_of
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.kinds import NODES, PODS
from decube.parts.orchestrator.model.pods import is_terminal

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object

WAIT_S: Final = 40.0
"""The time for a node to register again."""


class Ending(NamedTuple):
    """What to do with the pods of a node: first they fail, then they are deleted."""

    failures: list[Step]
    removals: list[Step]


class LostPods:
    """Remembers since when nodes are missing."""

    def __init__(self) -> None:
        self._missing_s: dict[str, float] = {}

    def plan(self, world: Snapshot, now_s: float) -> dict[str, Ending]:
        """Return the ends of pods by the names of their nodes."""
        present = {NODES.parse_key(entry.row.key)[1] for entry in world.entries(NODES)}
        present.update(name for _, name in world.unreadable(NODES))
        lost = [
            entry
            for entry in world.entries(PODS)
            if entry.view.spec.node_name and entry.view.spec.node_name not in present
        ]
        names = {entry.view.spec.node_name for entry in lost}
        self._missing_s = {name: self._missing_s.get(name, now_s) for name in names}
        ended: dict[str, Ending] = {}
        for entry in lost:
            node = entry.view.spec.node_name
            if now_s - self._missing_s[node] < WAIT_S:
                continue
            pod = world.read(PODS, entry)
            # A pod without containers is only a record.
            if pod["spec"].get("containers"):
                ending = ended.setdefault(node, Ending([], []))
                ending.removals.append(removal_of(pod, grace_s=0))
                if not is_terminal(pod):
                    ending.failures.append(_failure(pod, world.timestamp))
        return ended


def _failure(pod: Object, now: str) -> Step:
    """Return the step after which a pod counts as failed."""
    condition = {
        "type": "DisruptionTarget",
        "status": "True",
        "lastTransitionTime": now,
        "reason": "DeletionByPodGC",
        "message": "PodGC: node no longer exists",
    }

    def fail(item: Object) -> Object:
        status: dict[str, Any] = item.get("status", {})
        known = conditions.with_condition(status.get("conditions") or [], condition)
        return {**item, "status": {**status, "phase": "Failed", "conditions": known}}

    return change_of(pod, fail, "status")
