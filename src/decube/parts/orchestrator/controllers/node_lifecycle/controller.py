"""Keeps the taints of nodes as their conditions demand, and evicts pods that do not tolerate them.

A pod has its full time from when this server first saw the taint. So after a restart, nobody is
evicted for what happened while the server was down.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.parts.orchestrator.controllers.node_lifecycle.taints import (
    evicts,
    is_out_of_service,
    with_taints,
)
from decube.parts.orchestrator.controllers.runtime.plan import Plan, change_of, removal_of
from decube.parts.orchestrator.controllers.taint_evictions import stay_s
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.kinds import NODES, PODS
from decube.parts.orchestrator.model.metadata import is_terminating, name_of, uid_of
from decube.parts.orchestrator.model.nodes import ready_status
from decube.parts.orchestrator.model.pods import is_ready, is_terminal

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_EVICTED: Final = {
    "type": "DisruptionTarget",
    "status": "True",
    "reason": "DeletionByTaintManager",
    "message": "Taint manager: deleting due to NoExecute taint",
}


class _Problem(msgspec.Struct):
    """What is known about a node that loses pods, by the ids of these.

    `since` has the times from which they tolerate the taints. `silenced` are the pods that were
    marked as not ready, once: an agent that still works may know better.
    """

    since: dict[str, datetime] = msgspec.field(default_factory=dict)
    silenced: set[str] = msgspec.field(default_factory=set)


class Nodes:
    """Plans for each node."""

    kind = NODES
    uses = (PODS,)
    specs_only: tuple[ResourceKind, ...] = ()

    def __init__(self) -> None:
        self._problems: dict[str, _Problem] = {}

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return a node. Its pods only matter while it has a problem."""
        if kind is NODES:
            yield kind.parse_key(entry.row.key)
        elif entry.view.spec.node_name in self._problems:
            yield "", entry.view.spec.node_name

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return new taints, and the evictions that are due."""
        plan, now = Plan(), world.timestamp
        item_after = with_taints(item, now)
        if item_after is not item:
            plan.steps.append(change_of(item, lambda node: with_taints(node, now)))
        taints = [taint for taint in item_after["spec"].get("taints", ()) if evicts(taint)]
        is_silent = ready_status(item) == "Unknown"
        if not taints and not is_silent:
            self._problems.pop(name_of(item), None)
            return plan
        problem = self._problems.setdefault(name_of(item), _Problem())
        # A pod without containers is only a record.
        found = [pod for pod in world.pods_on(name_of(item)) if pod["spec"].get("containers")]
        pods = [pod for pod in found if not is_terminating(pod)]
        if is_out_of_service(item) and ready_status(item) != "True":
            # No agent will confirm that they have stopped.
            plan.steps += [removal_of(pod, grace_s=0) for pod in found if is_terminating(pod)]
        if is_silent:
            plan.steps += _silencing(pods, problem, now)
        if taints:
            _evict(plan, pods, taints, problem, world)
        else:
            problem.since = {}
        return plan


def _silencing(pods: list[Object], problem: _Problem, now: str) -> Iterable[Step]:
    """Yield the steps by which services send no more requests to the pods of a silent node."""
    for pod in pods:
        if uid_of(pod) not in problem.silenced and is_ready(pod):
            problem.silenced.add(uid_of(pod))
            ready = {"type": "Ready", "status": "False", "lastTransitionTime": now}
            yield change_of(pod, partial(_with_condition, new=ready), "status")


def _evict(
    plan: Plan, pods: list[Object], taints: list[Any], problem: _Problem, world: Snapshot
) -> None:
    """Add the evictions that are due, and when to look again."""
    problem.since = {uid_of(pod): problem.since.get(uid_of(pod), world.now) for pod in pods}
    waits = []
    for pod in pods:
        tolerated_s = stay_s(pod, taints)
        if tolerated_s is None:
            continue
        ends = problem.since[uid_of(pod)] + timedelta(seconds=tolerated_s)
        if ends > world.now:
            waits.append((ends - world.now).total_seconds())
            continue
        if not is_terminal(pod):
            new = {**_EVICTED, "lastTransitionTime": world.timestamp}
            plan.steps.append(change_of(pod, partial(_with_condition, new=new), "status"))
        plan.steps.append(removal_of(pod))
    plan.requeue_after_s = min(waits, default=None)


def _with_condition(pod: Object, new: dict[str, Any]) -> Object:
    status = pod.get("status", {})
    known = status.get("conditions") or []
    return {**pod, "status": {**status, "conditions": conditions.with_condition(known, new)}}
