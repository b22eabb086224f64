"""Sums up one fork of a sandbox: its workloads, Services, volumes, capacity and problems."""

from __future__ import annotations

from collections import Counter, defaultdict
from functools import cache
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kube import kinds
from decube.kube.deleted_volumes.deletions import describe_keep_s, keep_s_of_claim, keep_s_of_volume
from decube.kube.docker.compose_networks import forwarded_names
from decube.kube.errors import StatusError
from decube.kube.local_volumes import is_local_path_volume
from decube.kube.metadata import is_terminating, key_of, labels_of, name_of
from decube.kube.node_affinity import NodeSelectorMatcher
from decube.kube.nodes import is_node_ready
from decube.kube.pods import TERMINAL_PHASES
from decube.kube.resource_lists import (
    is_native_resource,
    parse_resources,
    pod_requests,
    resource_list_to_integers,
)
from decube.plans.sandbox.read_permissions import ReadPermissions
from decube.plans.sandbox.subjects import new_subject, subject_of
from decube.plans.sandbox.workloads import WorkloadOutcome, summarize_workloads
from decube.plans.types import Availability, Cause, Entry, Subject

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from decube.kube.api import Node, PersistentVolume
    from decube.model.problems import Problem
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.plans.sandbox.tracking import ClusterTracker

_EXPLANATIONS_MAX: Final = 300
_RESOURCES: Final = ("cpu", "memory", "pods")
_ROUTE_KINDS: Final = (
    "Service",
    "Ingress",
    "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
)
"""They pass on requests, which fail although no pod does."""


class Capacity(msgspec.Struct):
    """One resource of the nodes that accept pods."""

    allocatable: int = 0
    free: int = 0
    largest_free: int = 0


class Outcome(msgspec.Struct, kw_only=True):
    """The end of a fork. `states` are entries that are news unless the other fork has them too."""

    workloads: list[WorkloadOutcome]
    services: list[tuple[Subject, Availability]]
    states: list[Entry]
    problems: list[Entry] = []
    mistakes: set[tuple[Subject, str]] = set()
    """The subjects and reasons of the checks' findings that are no mere suspicions."""
    failing_routes: set[Subject] = set()
    """The Services, Ingresses and webhooks in which a rule finds a problem."""
    certain_route_failures: set[tuple[Subject, str]] = set()
    capacity: dict[str, Capacity] = {}


class OutcomeReader:
    """Reads the outcome of what happens after its creation."""

    def __init__(self, plane: ControlPlane, tracker: ClusterTracker) -> None:
        self._plane, self._tracker = plane, tracker
        self._volumes = list(plane.objects(kinds.PERSISTENT_VOLUMES))
        claims = plane.objects(kinds.PERSISTENT_VOLUME_CLAIMS)
        self._claim_keep_s = {claim["metadata"]["uid"]: keep_s_of_claim(claim) for claim in claims}
        self._explanations = 0
        tracker.restart()

    async def read(self, *, is_complete: bool) -> Outcome:
        """Return the outcome; with `is_complete` also the capacity and all problems."""
        plane, tracker = self._plane, self._tracker
        self._may_read = ReadPermissions(plane).may_read
        nodes = [node for node in plane.objects(kinds.NODES) if self._accepts_pods(node)]
        outcome = Outcome(
            workloads=summarize_workloads(plane, tracker),
            services=list(self._services()),
            states=[*self._volume_states(nodes), *self._budget_and_quota_states()],
        )
        touched = [workload for workload in outcome.workloads if workload.is_touched]
        for workload in touched:
            if workload.unready_pod:
                pod = new_subject(kinds.PODS, workload.subject.namespace, workload.unready_pod)
                workload.causes = await self._explain(pod)
            elif workload.missing or workload.outdated:
                workload.causes = await self._explain(workload.subject)
        if is_complete:
            problems = await plane.diagnoser.list_problems(self._may_read)
            outcome.problems = await self._problems(problems, {item.subject for item in touched})
            _add_route_failures(outcome, problems)
            await self._add_mistakes(outcome)
            outcome.capacity = self._capacity(nodes)
        return outcome

    def _services(self) -> Iterator[tuple[Subject, Availability]]:
        """Yield the endpoints of Services. A gap is none if Compose's names lead elsewhere."""
        plane = self._plane
        forwarded = {
            (service["metadata"]["namespace"], name)
            for service in plane.objects(kinds.SERVICES)
            for name in forwarded_names(service)
            if name != service["metadata"]["name"]
        }
        for service, gauge in self._tracker.ready_endpoints.items():
            key = service.namespace, service.name
            is_covered = key in forwarded and gauge.value > 0
            if plane.store.get(kinds.SERVICES.key(*key)) and not is_covered:
                yield (
                    service,
                    Availability(before=gauge.before, least=gauge.least, after=gauge.value),
                )

    def _accepts_pods(self, node: Node) -> bool:
        is_up = is_node_ready(node) and name_of(node) not in self._plane.lost_nodes
        return is_up and not node.get("spec", {}).get("unschedulable")

    async def _explain(self, subject: Subject) -> list[Cause]:
        """Return what `decube why` says. Each call builds indexes, so their number is limited."""
        self._explanations += 1
        kind = self._plane.caches.catalogue.resolve_group_kind(subject.group, subject.kind)
        if kind is None or self._explanations > _EXPLANATIONS_MAX:
            return []
        try:
            found = await self._plane.diagnoser.diagnose(
                kind, subject.namespace, subject.name, self._may_read
            )
        except StatusError:
            return []
        return list(map(_cause_of_problem, found.causes or found.pending))

    async def _problems(self, problems: list[Problem], touched: Collection[Subject]) -> list[Entry]:
        entries = []
        for problem in sorted(
            problems, key=lambda found: _subject_of_problem(found) not in touched
        ):
            if _is_caused_by_sandbox(problem):
                continue
            subject = _subject_of_problem(problem)
            # The rest is about the cause, which its reader may not be allowed to see.
            message = problem.message.partition(", because ")[0]
            entry = Entry(
                subject=subject,
                category="problem",
                severity="warning",
                reason=problem.reason,
                message=message,
                causes=(await self._explain(subject))[1:] if message != problem.message else [],
                next_step=problem.next_step if message == problem.message else "",
            )
            entries.append(entry)
        return entries

    async def _add_mistakes(self, outcome: Outcome) -> None:
        """Add what `decube why` would warn of. A suspicion is a state: it counts only if new."""
        may_read = ReadPermissions(self._plane).may_check
        known = {(entry.subject, entry.reason) for entry in outcome.problems}
        explained = set()
        for finding in await self._plane.diagnoser.list_mistakes(may_read):
            first, *causes = (link.to_problem() for link in finding.cause_chain())
            subject = _subject_of_problem(first)
            if not finding.is_suspicion and first.reason != "NoDisruptionAllowed":
                outcome.mistakes.add((subject, first.reason))
            # Budgets without room are among the states.
            if first.reason != "NoDisruptionAllowed" and (subject, first.reason) not in known:
                known.add((subject, first.reason))
                entry = Entry(
                    subject=subject,
                    category="problem",
                    severity="warning",
                    reason=first.reason,
                    message=first.message,
                    causes=list(map(_cause_of_problem, causes)),
                    next_step=first.next_step,
                )
                (outcome.states if finding.is_suspicion else outcome.problems).append(entry)
                if causes and not finding.is_suspicion:
                    explained.add((subject, first.message))
        # "cannot scale", with its cause, replaces "cannot scale: " and the controller's error.
        outcome.problems = [
            entry
            for entry in outcome.problems
            if entry.causes or (entry.subject, entry.message.partition(": ")[0]) not in explained
        ]

    def _volume_states(self, nodes: list[Node]) -> Iterator[Entry]:
        for old in self._volumes:
            reason, message = self._fate_of_volume(old, nodes)
            claim = old["spec"].get("claimRef") or {}
            subject = subject_of(kinds.PERSISTENT_VOLUMES, old)
            if "name" in claim and old.get("status", {}).get("phase") == "Bound":
                kind = kinds.PERSISTENT_VOLUME_CLAIMS
                subject = new_subject(kind, claim["namespace"], claim["name"])
            if reason:
                yield Entry(
                    subject=subject,
                    category="volume",
                    severity="harm" if reason in ("VolumeDeleted", "VolumeDoomed") else "warning",
                    reason=reason,
                    message=message,
                )

    def _fate_of_volume(self, old: PersistentVolume, nodes: list[Node]) -> tuple[str, str]:
        volume = self._plane.get(kinds.PERSISTENT_VOLUMES, *key_of(old))
        spec = (volume or old)["spec"]
        is_retained = spec.get("persistentVolumeReclaimPolicy") == "Retain"
        way_back = _way_back(volume or old, self._claim_keep_s)
        if volume is None or (is_terminating(volume) and volume["status"]["phase"] != "Bound"):
            if is_retained:
                return "VolumeRemoved", "the volume is removed, but its data is retained"
            return "VolumeDeleted", f"the volume is deleted with its data{way_back}"
        reference = spec.get("claimRef") or {}
        claim = self._plane.get(
            kinds.PERSISTENT_VOLUME_CLAIMS,
            reference.get("namespace", ""),
            reference.get("name", ""),
        )
        is_unclaimed = volume.get("status", {}).get("phase") == "Released"
        if is_unclaimed and is_retained:
            return "VolumeReleased", "the volume is released: its data stays, without a claim"
        if not is_retained and (
            is_unclaimed or is_terminating(volume) or is_terminating(claim or {})
        ):
            return "VolumeDoomed", (
                f"the volume is deleted with its data as soon as that is possible{way_back}"
            )
        if required := spec.get("nodeAffinity", {}).get("required"):
            matcher = NodeSelectorMatcher(required)
            if not any(matcher.matches(name_of(node), labels_of(node)) for node in nodes):
                return "VolumeStranded", "the volume is stranded: its node accepts no pods"
        return "", ""

    def _budget_and_quota_states(self) -> Iterator[Entry]:
        for budget in self._plane.objects(kinds.POD_DISRUPTION_BUDGETS):
            status = budget.get("status") or {}
            if status.get("expectedPods") and not status.get("disruptionsAllowed"):
                yield Entry(
                    subject=subject_of(kinds.POD_DISRUPTION_BUDGETS, budget),
                    category="budget",
                    severity="warning",
                    reason="NoDisruptionAllowed",
                    message="allows no disruption, so it blocks drains",
                    next_step="relax it, add a replica, or repair the pods that are not ready",
                )
        for quota in sorted(self._tracker.exceeded_quotas, key=str):
            yield Entry(
                subject=quota,
                category="quota",
                severity="warning",
                reason="QuotaExceeded",
                message="rejects objects that controllers create",
                next_step="lower the requests, or raise the quota",
            )

    def _capacity(self, nodes: list[Node]) -> dict[str, Capacity]:
        used: defaultdict[str, Counter[str]] = defaultdict(Counter)
        pods = (pod for pod in self._tracker.pods.values() if pod.phase not in TERMINAL_PHASES)
        for pod in pods:
            used[pod.node].update(_requests(pod.resources))
        totals = {name: Capacity() for name in _RESOURCES}
        for node in nodes:
            allocatable = parse_resources(node["status"].get("allocatable"))
            for name, amount in resource_list_to_integers(allocatable).items():
                if amount and not is_native_resource(name):
                    totals.setdefault(name, Capacity())
                if total := totals.get(name):
                    free = max(0, amount - used[name_of(node)][name])
                    total.allocatable += amount
                    total.free += free
                    total.largest_free = max(total.largest_free, free)
        return totals


@cache
def _requests(spec_json: bytes) -> dict[str, int]:
    spec: Any = msgspec.json.decode(spec_json)
    return resource_list_to_integers(pod_requests(spec)) | {"pods": 1}


def _add_route_failures(outcome: Outcome, problems: list[Problem]) -> None:
    routes = [item for item in problems if item.kind in _ROUTE_KINDS and item.severity == "error"]
    doubtful = [item for item in problems if item.reason == "WrongTargetPort"]
    # An Ingress has an error even if the problem of its Service is only a warning.
    guesses = {item.subject for item in doubtful if item.severity != "error"}
    outcome.failing_routes = set(map(_subject_of_problem, (*routes, *doubtful)))
    outcome.certain_route_failures = {
        (_subject_of_problem(item), item.reason) for item in routes if item.cause not in guesses
    }


def _is_caused_by_sandbox(problem: Problem) -> bool:
    """Return whether a problem comes from having no metrics, and no later runs of CronJobs."""
    lacks_metrics = problem.kind == "HorizontalPodAutoscaler" and problem.reason.endswith("Metric")
    return lacks_metrics or (problem.kind, problem.reason) == ("CronJob", "MissedSchedule")


def _cause_of_problem(link: Problem) -> Cause:
    subject = _subject_of_problem(link)
    return Cause(
        subject=subject, reason=link.reason, message=link.message, next_step=link.next_step
    )


def _subject_of_problem(problem: Problem) -> Subject:
    return Subject(
        kind=problem.kind,
        resource=problem.resource,
        group=problem.group or "",
        namespace=problem.namespace,
        name=problem.name,
    )


def _way_back(volume: PersistentVolume, claim_keep_s: dict[str, float]) -> str:
    keep_s = keep_s_of_volume(volume) if is_local_path_volume(volume) else 0.0
    keep_s = min(
        keep_s, claim_keep_s.get(volume["spec"].get("claimRef", {}).get("uid", ""), keep_s)
    )
    return f"; it can be undeleted for {describe_keep_s(keep_s)}" if keep_s else ""
