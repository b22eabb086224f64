"""Makes a plan: loads the copy, starts the control plane, and forks it.

    load, start ─┬─ changes, until rest ─┬─ outcome
                 │                       └─ for each machine: its loss, until rest
                 └─ no changes, for the same virtual time ─ outcome

The forks share the work of loading, and of the controllers' first pass over all objects.
"""

from __future__ import annotations

import asyncio
import gc
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.clock import SystemClock
from decube.kit.errors import Invalid
from decube.kit.text import count_of
from decube.kube import kinds
from decube.kube.metadata import name_of, namespace_of
from decube.kube.nodes import ready_condition_status
from decube.plan_sandbox import comparison
from decube.plan_sandbox.breakage import BreakageJudge
from decube.plan_sandbox.changes import ChangeMaker
from decube.plan_sandbox.control_plane import ControlPlane
from decube.plan_sandbox.forks import run_in_fork
from decube.plan_sandbox.loading import ClusterLoader
from decube.plan_sandbox.long_waits import find_long_waits
from decube.plan_sandbox.memory_store import MemoryStore
from decube.plan_sandbox.nodes import SimulatedNodes
from decube.plan_sandbox.outcome import Outcome, OutcomeReader
from decube.plan_sandbox.subjects import new_subject, subject_of
from decube.plan_sandbox.tracking import ClusterTracker
from decube.plans.types import Entry, MachineLoss, Report, Subject, verdict_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.plans.types import PlanRequest

_WARM_UP_S: Final = 0.5
_REST_S: Final = 370.0
"""This long without a write is rest. A volume leaves a lost node by force after 360 s."""
_LONG_WAIT_S_MAX: Final = 3600.0
"""An object's own timer is waited for up to this length. The report names a longer one."""
_TIMER_MARGIN_S: Final = 10.0
_VIRTUAL_S_MAX: Final = 2 * 3600.0


class _ChangedFork(msgspec.Struct, kw_only=True):
    """What the fork with the changes returns. `outcome` is None if they have changed nothing."""

    results: list[Entry]
    outcome: Outcome | None
    unknowns: list[Entry]
    losses: list[MachineLoss]
    autoscalers: list[dict[str, Any]]
    """As they are after the changes."""
    end_s: float
    virtual_s: float
    is_settled: bool


def make_plan(
    loop: asyncio.AbstractEventLoop, request: PlanRequest, objects: Iterable[bytes]
) -> Report:
    """Return the report on a request. Raises `Invalid` and `ForkFailed`."""
    if request.survive not in (0, 1):
        raise Invalid(f"a plan can try the loss of 1 machine at a time, not {request.survive}")
    store = MemoryStore()
    loader = ClusterLoader(store, is_foreign=request.settings.is_foreign)
    gc.disable()  # Loading makes no garbage, but many objects that each collection would visit.
    loader.load_built_in(objects)
    plane, tracker = loop.run_until_complete(start_sandbox(store, loader, request))
    gc.freeze()
    gc.enable()
    return _Planner(loop, request, plane, tracker).plan(loader)


async def start_sandbox(
    store: MemoryStore, loader: ClusterLoader, request: PlanRequest
) -> tuple[ControlPlane, ClusterTracker]:
    """Start the control plane and the nodes on a store that has the built-in objects."""
    await loader.reserve_addresses()
    now = datetime.fromisoformat(request.now) if request.now else SystemClock.now()
    plane = ControlPlane(store, request, now)
    await plane.caches.definitions.cache.wait_until_loaded()
    loader.load_custom(plane.caches.catalogue)
    tracker = ClusterTracker(plane)
    plane.start_task(SimulatedNodes(plane, tracker).run(), "simulated-nodes")
    await plane.start_controllers()
    await asyncio.sleep(_WARM_UP_S)
    plane.raise_if_task_failed()
    return plane, tracker


class _Planner:
    """Runs the forks one after the other. A process forks only while its loop is not running."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        request: PlanRequest,
        plane: ControlPlane,
        tracker: ClusterTracker,
    ) -> None:
        self._run, self._time = loop.run_until_complete, loop.time
        self._request, self._plane, self._tracker = request, plane, tracker

    def plan(self, loader: ClusterLoader) -> Report:
        reader, unknowns = OutcomeReader(self._plane, self._tracker), self._plane.unknowns
        unknowns.entries.clear()
        fork = run_in_fork(partial(self._change, reader), _ChangedFork)
        self._run(asyncio.sleep(fork.end_s - self._time()))
        self._plane.raise_if_task_failed()
        baseline = self._run(reader.read(is_complete=True))
        changed = fork.outcome or baseline
        judge = BreakageJudge(self._plane, changed, baseline).judge
        entries = [*fork.results, *map(judge, comparison.new_entries(changed, baseline))]
        unknowns.entries = {
            (entry.subject, entry.reason): entry
            for entry in fork.unknowns
            if entries or (entry.subject, entry.reason) not in unknowns.entries
        }
        self._note_assumptions(entries, fork.autoscalers)
        for namespace in comparison.namespaces_with_competition(entries):
            message = "compete for nodes or quota, so others than these may get them"
            unknowns.add(new_subject(kinds.PODS, namespace), "OrderUnknown", message)
        for (group, kind), count in loader.skipped.items():
            message = f"DeCube cannot read {count_of(count, 'object')} of the kind {kind}"
            unknowns.add(Subject(kind=kind, resource=kind, group=group), "UnknownKind", message)
        return Report(
            verdict=verdict_of(entries, fork.losses),
            revision=self._request.revision,
            entries=entries,
            existing=comparison.existing_problems(changed, baseline),
            unknowns=list(unknowns.entries.values()),
            capacity=comparison.compare_capacity(changed, baseline),
            losses=fork.losses,
            is_settled=fork.is_settled,
            virtual_s=round(fork.virtual_s, 1),
        )

    def _change(self, reader: OutcomeReader) -> _ChangedFork:
        start_s, maker = self._time(), ChangeMaker(self._plane, self._tracker, self._request.user)
        self._run(maker.make(self._request.changes))
        is_settled = self._run(self._wait_until_rest())
        is_changed = bool(maker.entries)
        fork = _ChangedFork(
            results=maker.entries,
            outcome=self._run(reader.read(is_complete=True)) if is_changed else None,
            unknowns=list(self._plane.unknowns.entries.values()),
            losses=[],
            autoscalers=[
                {**item} for item in self._plane.objects(kinds.HORIZONTAL_POD_AUTOSCALERS)
            ],
            end_s=self._time(),
            virtual_s=self._tracker.last_write_s - start_s if is_changed else 0,
            is_settled=is_settled,
        )
        if self._request.survive:
            fork.losses = self._lose_each_machine()
        return fork

    async def _wait_until_rest(self) -> bool:
        """Return whether the cluster has come to rest in time."""
        end_s = self._time() + _VIRTUAL_S_MAX
        rest_s = max(_REST_S, 2 * self._plane.settings.node_grace_s)
        while self._time() < end_s:
            await self._tracker.wait_until_quiet(rest_s, end_s)
            last_write_s = self._tracker.last_write_s
            waits = find_long_waits(self._plane, self._tracker)
            awaited_s = [wait.duration_s for wait in waits if wait.duration_s <= _LONG_WAIT_S_MAX]
            await self._tracker.wait_until_quiet(max(awaited_s, default=0) + _TIMER_MARGIN_S, end_s)
            if self._tracker.last_write_s == last_write_s:
                for subject, duration_s, field in waits:
                    message = f"waits {duration_s:.0f} s ({field}), and the plan ends before that"
                    self._plane.unknowns.add(subject, "LaterEffects", message)
                break
        return self._time() < end_s

    def _lose_each_machine(self) -> list[MachineLoss]:
        baseline = self._run(OutcomeReader(self._plane, self._tracker).read(is_complete=False))
        return [
            run_in_fork(partial(self._lose, name_of(node), baseline), MachineLoss)
            for node in self._plane.objects(kinds.NODES)
            if ready_condition_status(node) == "True"
            and name_of(node) not in self._plane.lost_nodes
        ]

    def _lose(self, node: str, baseline: Outcome) -> MachineLoss:
        reader = OutcomeReader(self._plane, self._tracker)
        self._tracker.lose_node(node)
        self._run(self._wait_until_rest())
        outcome = self._run(reader.read(is_complete=False))
        return MachineLoss(node=node, entries=comparison.entries_of_loss(outcome, baseline))

    def _note_assumptions(self, entries: list[Entry], autoscalers: list[dict[str, Any]]) -> None:
        unknowns, workloads = self._plane.unknowns, set()
        for entry in entries:
            if entry.pod_counts.keys() & {"start", "replace", "move"}:
                pods = new_subject(kinds.PODS, entry.subject.namespace)
                message = "new containers are assumed to be pulled, to start and to become ready"
                unknowns.add(pods, "ReadinessAssumed", message)
            if entry.pod_counts:
                workloads.add((entry.subject.kind, entry.subject.namespace, entry.subject.name))
        for autoscaler in autoscalers:
            target = autoscaler["spec"]["scaleTargetRef"]
            if (target["kind"], namespace_of(autoscaler), target["name"]) in workloads:
                subject = subject_of(kinds.HORIZONTAL_POD_AUTOSCALERS, autoscaler)
                spec = autoscaler["spec"]
                bounds = f"between {spec.get('minReplicas', 1)} and {spec['maxReplicas']}"
                message = f"keeps the replicas {bounds}, and may choose others under real load"
                unknowns.add(subject, "LoadUnknown", message)
