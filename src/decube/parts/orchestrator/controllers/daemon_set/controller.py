"""Runs a pod of a DaemonSet on each node that fits."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.daemon_set.placement import (
    Fit,
    Places,
    bind_to,
    tolerations,
)
from decube.parts.orchestrator.controllers.daemon_set.rollout import Daemons
from decube.parts.orchestrator.controllers.runtime.plan import (
    Create,
    Plan,
    removal_of,
    status_change,
)
from decube.parts.orchestrator.controllers.workloads.adoption import OwnerPlanner, claim
from decube.parts.orchestrator.controllers.workloads.history import HASH, History, hash_of
from decube.parts.orchestrator.controllers.workloads.pods import pod_of
from decube.parts.orchestrator.model.kinds import (
    CONTROLLER_REVISIONS,
    DAEMON_SETS,
    NODES,
    PODS,
)
from decube.parts.orchestrator.model.metadata import name_of
from decube.parts.orchestrator.model.pods import is_ready
from decube.parts.orchestrator.model.workloads import DAEMON_SET_GENERATION

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_GENERATION_LABEL: Final = "pod-template-generation"
_BURST: Final = 250


class DaemonSets(OwnerPlanner):
    """Creates and deletes pods as nodes come, change and go."""

    kind = DAEMON_SETS
    uses = (PODS, NODES, CONTROLLER_REVISIONS)
    specs_only = (NODES,)

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return the owner of an object, and all DaemonSets for a node."""
        if kind is not NODES:
            yield from super().concerns(kind, entry, world)
            return
        for one in world.entries(DAEMON_SETS):
            yield DAEMON_SETS.parse_key(one.row.key)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the pods to start and end, and the new status."""
        history = History(item, world)
        pods, steps = claim(item, PODS, world)
        places = Places(item["spec"]["template"])
        fits = {name_of(node): places.fit(node) for node in world.all(NODES)}
        for _, name in world.unreadable(NODES):
            fits[name] = Fit(starts=False, stays=True)
        daemons = Daemons(item, pods, fits, hash_of(history.current), world.now)
        if not item["metadata"].get("deletionTimestamp"):
            daemons.manage()
            is_rolling = item["spec"]["updateStrategy"]["type"] == "RollingUpdate"
            if is_rolling and not daemons.starting and not daemons.ending:
                daemons.update()
            steps += history.steps
            steps += [Create(PODS, _pod(item, node, daemons.mark)) for node in daemons.starting]
            steps += [removal_of(pod) for pod in daemons.ending]
            used = {pod["metadata"].get("labels", {}).get(HASH, "") for pod in pods}
            steps += history.outdated(item["spec"]["revisionHistoryLimit"], used)
        status = _status(item, daemons, history)
        if status != item.get("status"):
            steps.append(status_change(item, status))
        return Plan(steps, _again_s(item, daemons, status))


def _again_s(item: Object, daemons: Daemons, status: dict[str, Any]) -> float | None:
    wait_s = item["spec"].get("minReadySeconds")
    if wait_s and status["numberReady"] != status.get("numberAvailable", 0):
        return min(float(wait_s), daemons.requeue_after_s or wait_s)
    return daemons.requeue_after_s


def _pod(item: Object, node: str, mark: str) -> Object:
    pod = pod_of(item, item["spec"]["template"])
    labels = {**pod["metadata"]["labels"], HASH: mark}
    if generation := item["metadata"].get("annotations", {}).get(DAEMON_SET_GENERATION):
        labels[_GENERATION_LABEL] = generation
    pod["metadata"]["labels"] = labels
    pod["spec"]["tolerations"] = tolerations(pod["spec"])
    bind_to(pod["spec"], node)
    return pod


def _status(item: Object, daemons: Daemons, history: History) -> dict[str, Any]:
    """Return the status. The oldest pod of each node counts."""
    first = [daemons.by_node[node][0] for node in _nodes(daemons, starts=True)]
    available = sum(map(daemons.is_available, first))
    status = {
        "currentNumberScheduled": len(first),
        "numberMisscheduled": len(_nodes(daemons, starts=False)),
        "desiredNumberScheduled": daemons.wanted,
        "numberReady": sum(map(is_ready, first)),
    }
    omitted = {
        "observedGeneration": item["metadata"]["generation"],
        "updatedNumberScheduled": sum(map(daemons.is_new, first)),
        "numberAvailable": available,
        "numberUnavailable": daemons.wanted - available,
        "collisionCount": history.collisions,
    }
    return {**status, **{name: number for name, number in omitted.items() if number}}


def _nodes(daemons: Daemons, *, starts: bool) -> list[str]:
    """Return the nodes that have pods, and should or should not."""
    return [
        node
        for node, fit in daemons.fits.items()
        if fit.starts is starts and daemons.by_node.get(node)
    ]
