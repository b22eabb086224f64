"""Which pods a Job needs now."""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.parts.orchestrator.controllers.job.failure_policy import ended_at, wait_after_s, wait_s
from decube.parts.orchestrator.controllers.job.tracking import FAILURES, FINALIZER, IGNORED, Counts
from decube.parts.orchestrator.controllers.job_indexes import INDEX, first_missing, index_of
from decube.parts.orchestrator.controllers.runtime.plan import Create, Remove, Step
from decube.parts.orchestrator.controllers.workloads.pods import by_worth, pod_of
from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.model.metadata import Object, key_of, name_of, uid_of
from decube.parts.orchestrator.model.pods import phase_of

if TYPE_CHECKING:
    from collections.abc import Iterable
    from datetime import datetime

_BURST: Final = 500
_NAME_LENGTH_MAX: Final = 58
_VARIABLE: Final = "JOB_COMPLETION_INDEX"


class Changes(msgspec.Struct):
    """Steps, how many pods they create, which they delete, and when to plan again."""

    steps: list[Step] = msgspec.field(default_factory=list)
    created: int = 0
    removed: list[Object] = msgspec.field(default_factory=list)
    requeue_after_s: float | None = None


def plan_pods(counts: Counts, now: datetime) -> Changes:
    """Return the pods to create or delete."""
    active, wanted = len(counts.active), _wanted(counts)
    surplus = _surplus(counts, active - wanted)
    if surplus:
        return Changes([_removal(pod) for pod in surplus], removed=surplus)
    missing = wanted - active - (len(counts.terminating) if counts.replaces_late else 0)
    if missing <= 0 or counts.spec.get("suspend"):
        return Changes()
    if counts.is_indexed and counts.spec.get("backoffLimitPerIndex") is not None:
        return _with_own_waits(counts, missing, now)
    succeeded = (pod for pod in counts.pods if phase_of(pod) == "Succeeded")
    left_s = wait_s(succeeded, filter(counts.has_failed, counts.pods), now)
    if left_s > 0:
        return Changes(requeue_after_s=left_s)
    missing = min(missing, _BURST)
    if counts.is_indexed:
        return _created(counts, _pending(counts, missing), {})
    pod = _pod(counts.job)
    return Changes([Create(PODS, pod, copies=missing)], missing)


def _wanted(counts: Counts) -> int:
    """Return how many pods run at once."""
    spec = counts.spec
    if spec.get("suspend"):
        return 0
    completions, parallelism = spec.get("completions"), int(spec["parallelism"])
    if completions is None:
        return len(counts.active) if counts.succeeded else parallelism
    return max(0, min(int(completions) - counts.succeeded, parallelism))


def _surplus(counts: Counts, number: int) -> list[Object]:
    """Return the pods to delete: second ones of an index first."""
    ranked = by_worth(counts.active)
    if not counts.is_indexed:
        return ranked[: max(0, min(number, _BURST))]
    taken: set[int | None] = {None}
    doubled: list[Object] = []
    for pod in reversed(ranked):
        index = index_of(pod)
        if index in taken or (index or 0) >= counts.spec["completions"]:
            doubled.append(pod)
        taken.add(index)
    removed = {uid_of(pod) for pod in doubled}
    others = [pod for pod in ranked if uid_of(pod) not in removed]
    return [*doubled, *others[: max(0, number - len(doubled))]][:_BURST]


def _removal(pod: Object) -> Remove:
    """Return the deletion of a pod that does not count as failed."""
    return Remove(PODS, *key_of(pod), uid_of(pod), finalizer=FINALIZER)


def _pending(counts: Counts, number: int) -> list[int]:
    """Return the next indexes that need a pod."""
    taken = counts.done | counts.failed_indexes
    running = [*counts.active, *(counts.terminating if counts.replaces_late else ())]
    taken |= {index for pod in running if (index := index_of(pod)) is not None}
    return first_missing(taken, number, counts.spec["completions"])


def _with_own_waits(counts: Counts, missing: int, now: datetime) -> Changes:
    """Return the pods of the indexes that do not wait after a failure."""
    before = counts.awaited()
    waits = {
        index: wait_after_s(1 + _absolute(pod), ended_at(pod), now) for index, pod in before.items()
    }
    pending = _pending(counts, min(missing, _BURST))
    ready = [index for index in pending if not waits.get(index)]
    if pending and not ready:
        return Changes(requeue_after_s=min(waits[index] for index in pending))
    changes = _created(counts, ready, before)
    changes.requeue_after_s = min(
        (waits[index] for index in pending if waits.get(index)), default=None
    )
    return changes


def _created(counts: Counts, indexes: Iterable[int], before: dict[int, Object]) -> Changes:
    steps: list[Step] = [
        Create(PODS, _indexed_pod(counts, index, before.get(index))) for index in indexes
    ]
    return Changes(steps, len(steps))


def _pod(job: Object) -> Object:
    pod = pod_of(job, job["spec"]["template"])
    metadata = pod["metadata"]
    metadata["finalizers"] = [*metadata["finalizers"], FINALIZER]
    return pod


def _indexed_pod(counts: Counts, index: int, before: Object | None) -> Object:
    """Return the pod of an index, which it knows as a label and a variable."""
    pod, name = _pod(counts.job), name_of(counts.job)
    metadata, end = pod["metadata"], f"-{index}-"
    metadata["generateName"] = f"{name[: _NAME_LENGTH_MAX - len(end)]}{end}"
    metadata["labels"] = {**metadata["labels"], INDEX: f"{index}"}
    notes = {**metadata["annotations"], INDEX: f"{index}"}
    if counts.spec.get("backoffLimitPerIndex") is not None:
        notes |= _failures(counts, before)
    metadata["annotations"] = notes
    pod["spec"]["hostname"] = f"{name}-{index}"
    for title in ("initContainers", "containers"):
        for container in pod["spec"].get(title, ()):
            _add_variable(container)
    return pod


def _failures(counts: Counts, before: Object | None) -> dict[str, str]:
    """Return how often the pods of an index failed before this one."""
    if before is None:
        return {FAILURES: "0"}
    counted, ignored = (_number(before, name) for name in (FAILURES, IGNORED))
    if counts.judge(before).counts:
        counted += 1
    else:
        ignored += 1
    return {FAILURES: f"{counted}", **({IGNORED: f"{ignored}"} if ignored else {})}


def _number(pod: Object, name: str) -> int:
    text = pod["metadata"].get("annotations", {}).get(name, "")
    return int(text) if text.isascii() and text.isdecimal() else 0


def _absolute(pod: Object) -> int:
    return _number(pod, FAILURES) + _number(pod, IGNORED)


def _add_variable(container: dict[str, Any]) -> None:
    variables = copy.copy(container.get("env", []))
    if all(one["name"] != _VARIABLE for one in variables):
        path = f"metadata.labels['{INDEX}']"
        source = {"fieldRef": {"apiVersion": "v1", "fieldPath": path}}
        container["env"] = [*variables, {"name": _VARIABLE, "valueFrom": source}]
