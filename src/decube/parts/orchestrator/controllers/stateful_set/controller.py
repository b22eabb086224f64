"""Runs the numbered pods of a StatefulSet.

With the policy OrderedReady, pods start one after the other, each when all before it are available,
and end in the opposite order. With Parallel they do not wait. An update replaces the pods from the
last one down to the `partition`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.portions import portion
from decube.parts.orchestrator.controllers.runtime.plan import (
    Create,
    Plan,
    change_of,
    removal_of,
    status_change,
)
from decube.parts.orchestrator.controllers.stateful_set.pods import (
    claim_owner,
    claims_of,
    first_ordinal,
    numbered_pod,
    ordinal_of,
    revision_of,
)
from decube.parts.orchestrator.controllers.workloads.adoption import OwnerPlanner, claim
from decube.parts.orchestrator.controllers.workloads.history import History
from decube.parts.orchestrator.controllers.workloads.pods import available_in_s
from decube.parts.orchestrator.model.kinds import (
    CONTROLLER_REVISIONS,
    PERSISTENT_VOLUME_CLAIMS,
    PODS,
    STATEFUL_SETS,
)
from decube.parts.orchestrator.model.metadata import is_terminating, name_of
from decube.parts.orchestrator.model.pods import is_ready, is_terminal, phase_of

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object

_BURST: Final = 500


class StatefulSets(OwnerPlanner):
    """Creates and deletes pods with numbers, and creates their claims."""

    kind = STATEFUL_SETS
    uses = (PODS, PERSISTENT_VOLUME_CLAIMS, CONTROLLER_REVISIONS)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the next pods to start or end, and the new status."""
        history = History(item, world)
        pods, steps = claim(item, PODS, world)
        members = _Members(item, pods, history, world)
        if not item["metadata"].get("deletionTimestamp"):
            steps += history.steps
            steps += members.claim_steps()
            changes = members.scaling()
            if not changes and not members.is_waiting:
                changes = members.updating()
            steps += changes[:_BURST]
            used = {revision_of(pod) for pod in pods} | {members.before, members.newest}
            steps += history.outdated(item["spec"]["revisionHistoryLimit"], used)
        status = members.status()
        if status != item.get("status"):
            steps.append(status_change(item, status))
        waits = (available_in_s(pod, members.min_ready_s, world.now) for pod in pods)
        return Plan(steps, min((wait for wait in waits if wait), default=None))


class _Members:
    """The pods of a StatefulSet by number."""

    def __init__(self, item: Object, pods: list[Object], history: History, world: Snapshot) -> None:
        self.item, self.spec, self.history, self.world = item, item["spec"], history, world
        self.min_ready_s: int = self.spec.get("minReadySeconds", 0)
        self.is_ordered = self.spec["podManagementPolicy"] != "Parallel"
        numbered = ((ordinal_of(item, pod), pod) for pod in pods)
        self.pods = {number: pod for number, pod in numbered if number is not None}
        start = first_ordinal(item)
        self.wanted = range(start, start + self.spec["replicas"])
        self.newest = name_of(history.current)
        self.is_waiting = False
        """Whether a pod has to become available before others change."""
        known = {name_of(one) for one in (*history.others, history.current)}
        before = item.get("status", {}).get("currentRevision", "")
        self.before: str = before if before in known else self.newest

    def _is_available(self, pod: Object | None) -> bool:
        if pod is None or is_terminating(pod):
            return False
        return available_in_s(pod, self.min_ready_s, self.world.now) == 0

    def scaling(self) -> list[Step]:
        """Return the pods to start, and then those that are too many."""
        steps: list[Step] = []
        for number in self.wanted:
            pod = self.pods.get(number)
            if pod is None:
                claims = self._missing_claims(number)
                needs = frozenset(name_of(step.item) for step in claims)
                steps += [*claims, Create(PODS, self._new_pod(number), needs=needs)]
            elif is_terminal(pod) and not is_terminating(pod):
                steps.append(removal_of(pod))
            elif phase_of(pod) == "Pending":
                steps += self._missing_claims(number)
            if self.is_ordered and not self._is_available(pod):
                self.is_waiting = True
                return steps
        surplus = sorted(
            (number for number in self.pods if number not in self.wanted), reverse=True
        )
        if not self.is_ordered:
            return steps + [
                removal_of(self.pods[number])
                for number in surplus
                if not is_terminating(self.pods[number])
            ]
        if not surplus or any(is_terminating(self.pods[number]) for number in surplus):
            return steps
        # One that does not work delays the others, unless it is the first that would.
        broken = [number for number in surplus if not self._is_available(self.pods[number])]
        if not broken or surplus[0] == broken[-1] or surplus[0] not in broken:
            steps.append(removal_of(self.pods[surplus[0]]))
        return steps

    def _new_pod(self, number: int) -> Object:
        rolling = self.spec["updateStrategy"].get("rollingUpdate")
        current = self.item.get("status", {}).get("currentReplicas", 0)
        kept = current if rolling is None else rolling.get("partition", 0)
        template = self.spec["template"]
        is_rolling = self.spec["updateStrategy"]["type"] == "RollingUpdate"
        if is_rolling and number < self.wanted.start + kept:
            template = self.history.template(self.before, template)
            return numbered_pod(self.item, number, template, self.before)
        return numbered_pod(self.item, number, template, self.newest)

    def _missing_claims(self, number: int) -> list[Create]:
        return [
            Create(PERSISTENT_VOLUME_CLAIMS, one)
            for _, one in claims_of(self.item, number)
            if self.world.get(PERSISTENT_VOLUME_CLAIMS, one["metadata"]["namespace"], name_of(one))
            is None
        ]

    def claim_steps(self) -> list[Step]:
        """Return the changes of what claims are deleted with."""
        steps: list[Step] = []
        for number, pod in self.pods.items():
            owner = claim_owner(self.item, number, pod)
            for _, one in claims_of(self.item, number):
                found = self.world.get(
                    PERSISTENT_VOLUME_CLAIMS, one["metadata"]["namespace"], name_of(one)
                )
                owners = found["metadata"].get("ownerReferences", []) if found else []
                # Others than the StatefulSet and its pods can own a claim too.
                ours = [ref for ref in owners if ref["kind"] in ("StatefulSet", "Pod")]
                wanted = [owner] if owner else []
                if found is not None and ours != wanted:
                    others = [ref for ref in owners if ref not in ours]
                    steps.append(change_of(found, _owned_by([*others, *wanted])))
        return steps

    def updating(self) -> list[Step]:
        """Return the pods to replace by new ones."""
        strategy = self.spec["updateStrategy"]
        if strategy["type"] != "RollingUpdate":
            return []
        rolling = strategy.get("rollingUpdate") or {}
        total = len(self.wanted)
        most = max(1, portion(rolling.get("maxUnavailable", 1), total, round_up=False))
        first = self.wanted.start + rolling.get("partition", 0)
        pods = [self.pods[number] for number in reversed(self.wanted) if number in self.pods]
        missing = total - sum(map(self._is_available, pods))
        old = [
            pod
            for pod in pods
            if (ordinal_of(self.item, pod) or 0) >= first
            and revision_of(pod) != self.newest
            and not is_terminating(pod)
        ]
        broken = [] if self.is_ordered else [pod for pod in old if not self._is_available(pod)]
        working = [pod for pod in old if self.is_ordered or self._is_available(pod)]
        return [removal_of(pod) for pod in [*broken, *working[: max(0, most - missing)]]]

    def status(self) -> dict[str, Any]:
        """Return the status. After an update, the new revision is the current one."""
        pods = self.pods.values()
        ready = [pod for pod in pods if phase_of(pod) == "Running" and is_ready(pod)]
        staying = [revision_of(pod) for pod in pods if not is_terminating(pod)]
        replicas, wanted = len(pods), len(self.wanted)
        current, updated = staying.count(self.before), staying.count(self.newest)
        before = self.before
        if updated == len(ready) == replicas == wanted:
            before, current = self.newest, updated
        numbers = {"currentReplicas": current, "updatedReplicas": updated}
        return {
            "observedGeneration": self.item["metadata"]["generation"],
            "replicas": replicas,
            **({"readyReplicas": len(ready)} if ready else {}),
            **{name: number for name, number in numbers.items() if number},
            "currentRevision": before,
            "updateRevision": self.newest,
            "collisionCount": self.history.collisions,
            "availableReplicas": sum(
                available_in_s(pod, self.min_ready_s, self.world.now) == 0 for pod in ready
            ),
        }


def _owned_by(owners: list[dict[str, Any]]) -> Any:  # noqa: ANN401 - a function
    def change(item: Object) -> Object:
        return {**item, "metadata": {**item["metadata"], "ownerReferences": owners}}

    return change
