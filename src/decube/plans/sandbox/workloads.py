"""What has happened to the pods of each workload, and the entry that says so.

Generated names and ties between nodes differ from fork to fork, so only counts are compared.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.text import count_of
from decube.kube import kinds
from decube.kube.metadata import is_terminating
from decube.plans.sandbox.rollouts import BudgetMinimums, count_outdated_pods
from decube.plans.sandbox.subjects import subject_of
from decube.plans.types import Availability, Cause, Entry, PodAction, PodChange, Subject

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.plans.sandbox.tracking import ClusterTracker, PodState

_PODS_LISTED_MAX: Final = 100
_SECONDS_MAX: Final = 120
_REPLICATED_KINDS: Final[tuple[ResourceKind, ...]] = (
    kinds.DEPLOYMENTS,
    kinds.STATEFUL_SETS,
    kinds.DAEMON_SETS,
    kinds.REPLICA_SETS,
    kinds.REPLICATION_CONTROLLERS,
)
_PHRASES: Final[Mapping[PodAction, tuple[str, str]]] = {
    "preempt": ("is preempted", "are preempted"),
    "lost": ("is lost", "are lost"),
    "replace": ("is replaced", "are replaced"),
    "move": ("moves", "move"),
    "stop": ("stops", "stop"),
    "start": ("starts", "start"),
    "pending": ("stays Pending", "stay Pending"),
}


class WorkloadOutcome(msgspec.Struct, kw_only=True):
    """One workload at the end of a fork. `desired` is None for what has no replicas, or is gone."""

    subject: Subject
    availability: Availability
    counts: dict[PodAction, int] = {}
    pods: list[PodChange] = []
    missing: int = 0
    """How many of the desired pods are not ready."""
    outdated: int = 0
    """How many pods its rollout has not replaced."""
    generation: int = 0
    budget_min: int = 0
    """The `minAvailable` of its budget, if it has had fewer ready pods than at the start."""
    unready: int = 0
    """How many pods have a node but do not become ready, or have failed."""
    unready_pod: str = ""
    """The name of a pod that explains what is missing."""
    is_disrupted: bool = False
    """Whether a pod was evicted, preempted or lost, and not deleted on purpose."""
    is_touched: bool = False
    outage_s: float = 0
    """How long a lost machine has left it without a ready pod, if it has returned."""
    causes: list[Cause] = []


def summarize_workloads(plane: ControlPlane, tracker: ClusterTracker) -> list[WorkloadOutcome]:
    """Return each workload that has pods, had some, or should have some."""
    current, earlier = defaultdict[Subject, list["PodState"]](list), defaultdict(list)
    for pod in tracker.pods.values():
        current[pod.workload].append(pod)
    for old in filter(None, tracker.earlier_pods.values()):
        earlier[old.workload].append(old)
    written = (tracker.pods.get(key) for key in tracker.earlier_pods)
    touched = {pod.uid for pod in written if pod}
    replicated = dict(_replicated_workloads(plane))
    desired = {subject: _desired_replicas(obj) for subject, obj in replicated.items()}
    budgets = BudgetMinimums(plane.objects(kinds.POD_DISRUPTION_BUDGETS))
    outcomes = []
    for subject in dict.fromkeys((*desired, *current, *earlier)):
        gauge, pods = tracker.ready_pods[subject], current[subject]
        availability = Availability(
            before=gauge.before, least=gauge.least, after=gauge.value, desired=desired.get(subject)
        )
        written_pods = [pod for pod in pods if pod.uid in touched]
        changes = list(_pod_changes(earlier[subject], written_pods, plane, tracker))
        up = [pod for pod in pods if pod.node not in plane.lost_nodes]
        pending = [pod for pod in up if pod.is_active and not pod.node]
        unready = [
            pod
            for pod in up
            if pod.node and not pod.is_ready and not pod.is_terminating and pod.phase != "Succeeded"
        ]
        changes += (PodChange(action="pending", name=pod.name) for pod in pending)
        missing = max(0, desired.get(subject, 0) - gauge.value)
        if subject.kind == "DaemonSet":  # A lost machine needs none.
            missing = max(0, missing - (len(pods) - len(up)))
        outcome = WorkloadOutcome(
            subject=subject,
            availability=availability,
            counts=dict(Counter(change.action for change in changes)),
            pods=sorted(changes, key=lambda change: change.action != "pending")[:_PODS_LISTED_MAX],
            missing=missing,
            unready=len(unready),
            unready_pod=next((pod.name for pod in (*pending, *unready)), ""),
            is_disrupted=any(
                pod.uid in tracker.disruptions or pod.node in plane.lost_nodes
                for pod in earlier[subject]
            ),
            outage_s=tracker.outages_s.get(subject, 0),
            is_touched=bool(earlier[subject] or written_pods or (missing and not pods)),
        )
        if obj := replicated.get(subject):
            outcome.outdated = count_outdated_pods(subject.kind, obj)
            outcome.generation = obj["metadata"].get("generation", 0)
            outcome.budget_min = budgets.of(obj) if gauge.least < gauge.before else 0
            outcome.is_touched |= bool(outcome.outdated)
        outcomes.append(outcome)
    return outcomes


def _replicated_workloads(plane: ControlPlane) -> Iterator[tuple[Subject, Object]]:
    for kind in _REPLICATED_KINDS:
        for obj in plane.objects(kind):
            is_part = kind is kinds.REPLICA_SETS and obj["metadata"].get("ownerReferences")
            if not is_part and not is_terminating(obj):
                yield subject_of(kind, obj), obj


def _desired_replicas(workload: Object) -> int:
    scheduled = workload.get("status", {}).get("desiredNumberScheduled", 0)
    return int(workload["spec"].get("replicas", scheduled))


def _pod_changes(
    earlier: list[PodState], written: list[PodState], plane: ControlPlane, tracker: ClusterTracker
) -> Iterator[PodChange]:
    """Pair the pods that have stopped with those that have started."""
    lost, placed = plane.lost_nodes, {pod.uid for pod in earlier if pod.node}
    kept = {pod.uid for pod in written if not pod.is_terminating and pod.node not in lost}
    started = {
        pod.name: pod for pod in written if pod.node and pod.uid in kept and pod.uid not in placed
    }
    stopped = [pod for pod in earlier if pod.is_active and pod.node and pod.uid not in kept]
    # Pods of StatefulSets return under their own names.
    successors = {pod.name: started.pop(pod.name) for pod in stopped if pod.name in started}
    for old in stopped:
        can_pair = bool(started) and old.workload.kind != "StatefulSet"
        new = successors.get(old.name) or (started.popitem()[1] if can_pair else None)
        action: PodAction
        if tracker.disruptions.get(old.uid) == "PreemptionByScheduler":
            action = "preempt"
        elif new is None:
            action = "lost" if old.node in lost else "stop"
        else:
            is_forced = old.uid in tracker.disruptions or old.node in lost
            is_move = is_forced and new.template == old.template and new.node != old.node
            action = "move" if is_move else "replace"
        yield PodChange(
            action=action, name=old.name, from_node=old.node, to_node=new.node if new else ""
        )
    for pod in started.values():
        yield PodChange(action="start", name=pod.name, to_node=pod.node)


def compare_workload(new: WorkloadOutcome, old: WorkloadOutcome | None) -> Entry | None:
    """Return the entry for a workload, unless it fares the same in the fork without the changes."""
    nothing = Availability(before=0, least=0, after=0)
    old = old or WorkloadOutcome(subject=new.subject, availability=nothing)
    pods, had = new.availability, old.availability
    is_stuck = new.outdated > old.outdated or (
        new.outdated > 0 and new.generation != old.generation
    )
    is_alike = (new.counts, new.missing, pods.after) == (old.counts, old.missing, had.after)
    if is_alike and not is_stuck:
        return None
    is_needed = bool(pods.desired) or (new.is_disrupted and pods.desired is None)
    is_batch = new.subject.kind in ("Job", "CronJob")
    is_down = is_needed and not is_batch and not pods.least and had.least > 0
    reasons = {
        "Outage": is_down,
        "Pending": new.counts.get("pending", 0) > old.counts.get("pending", 0),
        "Preempted": new.counts.get("preempt", 0) > old.counts.get("preempt", 0),
        "NotReady": new.unready > old.unready,
        "ReplicasMissing": new.missing > old.missing,
        "RolloutStuck": is_stuck,
        # An eviction respects budgets, and a lost machine is no choice.
        "BelowBudget": not new.is_disrupted and pods.least < min(new.budget_min, had.least),
    }
    harm = next((reason for reason, applies in reasons.items() if applies), "")
    parts = [*_describe_pods(new), *_describe_availability(new, is_down=is_down)]
    if harm == "RolloutStuck":
        parts.append(f"cannot finish its rollout: {new.outdated} of its pods stay as they are")
    elif harm == "BelowBudget":
        parts.append(f"its budget needs {new.budget_min}")
    if not parts and pods.after == had.after:
        parts = ["no longer lacks pods"]
    return Entry(
        subject=new.subject,
        category="workload",
        severity="harm" if harm else "info",
        reason=harm or "PodsChanged",
        message="; ".join(parts) or f"has {count_of(pods.after, 'ready pod')}, not {had.after}",
        causes=new.causes,
        pods=new.pods,
        pod_counts=new.counts,
        availability=pods,
    )


def _describe_pods(workload: WorkloadOutcome) -> Iterator[str]:
    for action, (singular, plural) in _PHRASES.items():
        count = workload.counts.get(action, 0)
        if count > 1:
            yield f"{count} pods {plural}"
        elif count and workload.subject.kind == "Pod":
            yield singular
        elif count:
            names = [pod.name for pod in workload.pods if pod.action == action]
            has_own_name = names and workload.subject.kind == "StatefulSet"
            yield f"{names[0] if has_own_name else '1 pod'} {singular}"


def _describe_availability(workload: WorkloadOutcome, *, is_down: bool) -> Iterator[str]:
    pods = workload.availability
    if is_down and pods.after and workload.outage_s:
        yield f"is down for about {_describe_duration(workload.outage_s)}"
    elif is_down:
        yield "is down for a while" if pods.after else "goes down"
    elif workload.missing:
        yield f"{pods.after} of {pods.desired} are available in the end"
    elif workload.unready:
        yield f"{workload.unready} not ready"
    elif pods.desired and pods.least and workload.counts.keys() - {"start", "pending"}:
        yield f"at least {pods.least} {'stays' if pods.least == 1 else 'stay'} available"


def _describe_duration(duration_s: float) -> str:
    if duration_s < _SECONDS_MAX:
        return f"{round(duration_s)} s"
    return f"{round(duration_s / 60)} minutes"
