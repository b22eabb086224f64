"""Makes a plan: loads the copy, starts the control plane, and forks it.

    load, start, survey ─┬─ changes, until rest ─┬─ outcome, and what no longer works
                         │                       └─ for each machine: its loss, until rest
                         └─ no changes, for the same virtual time ─ the same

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
from decube.kube.nodes import is_node_ready
from decube.plans.api import unexamined
from decube.plans.sandbox import comparison
from decube.plans.sandbox.breakage import BreakageJudge
from decube.plans.sandbox.changes import ChangeMaker
from decube.plans.sandbox.control_plane import ControlPlane
from decube.plans.sandbox.databases import fail_over_databases
from decube.plans.sandbox.failovers import lose_machine
from decube.plans.sandbox.forks import run_in_fork
from decube.plans.sandbox.loading import ClusterLoader
from decube.plans.sandbox.long_waits import find_long_waits
from decube.plans.sandbox.losses import LossFinder, with_losses
from decube.plans.sandbox.memory_store import MemoryStore
from decube.plans.sandbox.nodes import SimulatedNodes
from decube.plans.sandbox.outcome import Outcome, OutcomeReader
from decube.plans.sandbox.rollouts import LONG_WAIT_S_MAX
from decube.plans.sandbox.subjects import new_subject, subject_of
from decube.plans.sandbox.tracking import ClusterTracker
from decube.plans.types import Entry, MachineLoss, Report, Subject, verdict_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.plans.types import PlanRequest

_WARM_UP_S: Final = 0.5
_REST_S: Final = 370.0
"""This long without a write is rest. A volume leaves a lost node by force after 360 s."""
_TIMER_MARGIN_S: Final = 10.0
_VIRTUAL_S_MAX: Final = 2 * 3600.0
_UNEXAMINED: Final = ("JobsNotPlanned", "LaterEffects", "UnknownFields", "WebhookNotCalled")
"""The other unknowns are assumptions that every plan of such a change makes."""


class _ChangedFork(msgspec.Struct, kw_only=True):
    """What the fork with the changes returns. `outcome` is None if they have changed nothing."""

    results: list[Entry]
    lost: list[Entry]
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
    plane.start_task(fail_over_databases(plane), "databases")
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
        self._losses = LossFinder(plane)

    def plan(self, loader: ClusterLoader) -> Report:
        reader, unknowns = OutcomeReader(self._plane, self._tracker), self._plane.unknowns
        unknowns.entries.clear()
        if self._request.changes:
            self._run(self._losses.begin())
        fork = run_in_fork(partial(self._change, reader), _ChangedFork)
        self._run(asyncio.sleep(fork.end_s - self._time()))
        self._plane.raise_if_task_failed()
        baseline = self._run(reader.read(is_complete=True))
        changed = fork.outcome or baseline
        judge = BreakageJudge(self._plane, changed, baseline, fork.results).judge
        entries = [*fork.results, *map(judge, comparison.new_entries(changed, baseline))]
        if fork.lost:
            entries = with_losses(entries, fork.lost, self._run(self._losses.find()))
        entries += self._separate_unexamined(fork, has_effects=bool(entries))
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

    def _separate_unexamined(self, fork: _ChangedFork, *, has_effects: bool) -> list[Entry]:
        """Keep the assumptions of a fork, and return what the changes may do beyond the plan."""
        unknowns, found = self._plane.unknowns, []
        without_changes, unknowns.entries = unknowns.entries, {}
        for entry in fork.unknowns:
            is_new = (key := (entry.subject, entry.reason)) not in without_changes
            if has_effects and is_new and entry.reason in _UNEXAMINED:
                found.append(unexamined(entry.reason, entry.message, entry.subject))
            elif has_effects or is_new:
                unknowns.entries[key] = entry
        if has_effects and not fork.is_settled:
            found.append(unexamined("NotSettled", "the simulation ended before the last effect"))
        return found

    def _change(self, reader: OutcomeReader) -> _ChangedFork:
        start_s, maker = self._time(), ChangeMaker(self._plane, self._tracker, self._request.user)
        self._run(maker.make(self._request.changes))
        is_settled = self._run(self._wait_until_rest())
        is_changed = bool(maker.entries)
        fork = _ChangedFork(
            results=maker.entries,
            lost=self._run(self._losses.find()) if is_changed else [],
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
            awaited_s = [wait.duration_s for wait in waits if wait.duration_s <= LONG_WAIT_S_MAX]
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
            if is_node_ready(node) and name_of(node) not in self._plane.lost_nodes
        ]

    def _lose(self, node: str, baseline: Outcome) -> MachineLoss:
        reader = OutcomeReader(self._plane, self._tracker)
        failovers: list[Entry] = []

        async def lose() -> Outcome:
            lose_machine(self._plane, self._tracker, node, failovers)
            await self._wait_until_rest()
            return await reader.read(is_complete=False)

        entries = comparison.entries_of_loss(self._run(lose()), baseline)
        return MachineLoss(node=node, entries=[*failovers, *entries])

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
