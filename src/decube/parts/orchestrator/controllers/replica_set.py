"""Keeps the number of pods that a ReplicaSet wants."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.model.selector import Selector
from decube.parts.orchestrator.controllers.runtime.plan import (
    Create,
    Plan,
    removal_of,
    status_change,
)
from decube.parts.orchestrator.controllers.workloads.adoption import OwnerPlanner, claim
from decube.parts.orchestrator.controllers.workloads.pods import available_in_s, by_worth, pod_of
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.kinds import PODS, REPLICA_SETS
from decube.parts.orchestrator.model.metadata import is_terminating, uid_of
from decube.parts.orchestrator.model.pods import is_active, is_ready, is_terminal

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Outlines, Snapshot
    from decube.parts.orchestrator.model.metadata import Object

FAILURE: Final = "ReplicaFailure"
_BURST: Final = 500
_STARTING_MAX: Final = 16


class ReplicaSets(OwnerPlanner):
    """Creates and deletes pods, and reports how many there are."""

    kind = REPLICA_SETS
    uses = (PODS,)
    counts_ending = True

    def __init__(self) -> None:
        # Only of those whose pods start: a large one is planned for many times until all run.
        self._outlines: dict[str, Outlines] = {}

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the missing pods, those that are too many, and the new status."""
        spec = item["spec"]
        outlines = world.outlines(item, self._outlines.pop(uid_of(item), {}))
        known = [outline for _, (_, outline) in sorted(outlines.items())]
        owned, steps = claim(item, PODS, world, known)
        pods = [pod for pod in owned if is_active(pod)]
        missing = spec["replicas"] - len(pods)
        if not item["metadata"].get("deletionTimestamp"):
            steps += _scaling(item, pods, missing)
        ready, waits = [pod for pod in pods if is_ready(pod)], []
        if min_ready_s := spec.get("minReadySeconds", 0):
            waits = [available_in_s(pod, min_ready_s, world.now) for pod in ready]
        if len(ready) < len(pods):
            self._outlines[uid_of(item)] = outlines
            if len(self._outlines) > _STARTING_MAX:
                del self._outlines[next(iter(self._outlines))]
        available = sum(wait == 0 for wait in waits) if min_ready_s else len(ready)
        status = {
            **_counts(item, pods),
            **_counted(readyReplicas=len(ready), availableReplicas=available),
            "observedGeneration": item["metadata"]["generation"],
        }
        if self.counts_ending:
            ending = sum(is_terminating(pod) and not is_terminal(pod) for pod in owned)
            status["terminatingReplicas"] = ending
        if found := _failure(item, missing, world):
            status["conditions"] = found
        if status != item.get("status"):
            steps.append(status_change(item, status))
        return Plan(steps, min((wait for wait in waits if wait), default=None))


def _scaling(item: Object, pods: list[Object], missing: int) -> list[Step]:
    if missing > 0:
        template = item["spec"]["template"]
        return [Create(PODS, pod_of(item, template), copies=min(missing, _BURST))]
    if missing < 0:
        return [removal_of(pod) for pod in by_worth(pods)[: min(-missing, _BURST)]]
    return []


def _counts(item: Object, pods: list[Object]) -> dict[str, Any]:
    template = item["spec"]["template"].get("metadata", {})
    labels = Selector.equal_to(template.get("labels", {}))
    return {
        "replicas": len(pods),
        **_counted(
            fullyLabeledReplicas=sum(
                labels.matches(pod["metadata"].get("labels", {})) for pod in pods
            ),
        ),
    }


def _counted(**counts: int) -> dict[str, int]:
    """Return the numbers that are not 0, as statuses have them."""
    return {name: number for name, number in counts.items() if number}


def _failure(item: Object, missing: int, world: Snapshot) -> list[dict[str, Any]]:
    """Return the conditions: whether pods could not be created or deleted."""
    found = item.get("status", {}).get("conditions", [])
    if not world.refusal or not missing:
        return conditions.without_condition(found, FAILURE)
    reason = "FailedCreate" if missing > 0 else "FailedDelete"
    # The message has a generated name, and to update it would start the next plan at once.
    if conditions.find_condition(found, FAILURE).get("reason") == reason:
        return list(found)
    failure = {
        "type": FAILURE,
        "status": "True",
        "lastTransitionTime": world.timestamp,
        "reason": reason,
        "message": world.refusal,
    }
    return [*conditions.without_condition(found, FAILURE), failure]
