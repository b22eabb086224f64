"""Plans the next write of a workflow's run. No I/O.

    WAITING -> RUNNING or AWAITING_APPROVAL -> SUCCEEDED, FAILED, CANCELLED, TIMED_OUT or LOST
       +-----> SKIPPED or CANCELLED, FAILED without its machines or items, or TIMED_OUT

A step leaves WAITING only when all steps that it needs have ended, even to be cancelled. So a
clean-up never overlaps a step that is still stopping. Steps are visited in execution order, so one
plan records a result and starts what waited for it. Planning again without news changes nothing.

`gates.py` says which approvals a step needs. One that expires before any of its steps has started
awaits approval again, and their queued runs are withdrawn.
"""

from __future__ import annotations

from datetime import datetime
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from decube.jobs.definitions.steps import limits_of
from decube.jobs.runs.types import NestedApprovals, StepRun, StepStatus
from decube.jobs.types import Approval, FanOut, Step
from decube.jobs.workflows.approvals import deadline_of
from decube.jobs.workflows.children import build_child
from decube.jobs.workflows.conditions import FAILED_STATES, shortened
from decube.jobs.workflows.expiry import ApprovalExpiry
from decube.jobs.workflows.gates import Gates
from decube.jobs.workflows.inputs import Turn
from decube.jobs.workflows.loops import select_items
from decube.jobs.workflows.machines import MachineSelector
from decube.jobs.workflows.outcome import status_of_run
from decube.jobs.workflows.records import Recorder, result_of, units_of
from decube.jobs.workflows.time_limit import TIME_LIMIT_REASON, TimeLimit, has_hit_time_limit
from decube.kit.errors import Invalid, Unavailable
from decube.model.metadata import ObjectMeta
from decube.model.timestamps import rfc3339, rfc3339_micro

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from decube.jobs.runs.types import Run, StepState
    from decube.jobs.types import ForEach
    from decube.model.names import Name

CHILDREN_PER_WRITE_MAX: Final = 10
_CHILD_BYTES_PER_WRITE_MAX: Final = 256 << 10
_MACHINE_CHECK_INTERVAL_S: Final = 2.0
_MATCHES_PER_UNIT: Final = 10
_SINGLE_RUN: Final = FanOut()


class Snapshot(NamedTuple):
    """What a plan depends on besides the run.

    `ended` has the children that have finished, by id; None means that the store has no such run.
    `executors` has the labels that each connected executor offers. `unservable` says for each
    pending child that is bound to a machine why that machine cannot take it, if it cannot.
    `started` has the active children that have left the queue. `absent` is like `executors`, for
    the known ones that are not connected.
    """

    ended: Mapping[str, Run | None]
    executors: Mapping[str, Mapping[str, str]]
    unservable: Mapping[str, str]
    now: datetime
    started: frozenset[str] = frozenset()
    absent: Mapping[str, Mapping[str, str]] = MappingProxyType({})


class Plan(NamedTuple):
    """The new version of a run, which is the old object if nothing changes, and its new children.

    Afterwards, the children in `cancellations` are to be cancelled, and those in `expirations` to
    be ended for the given reason if they are still pending.
    """

    run: Run
    children: tuple[Run, ...]
    cancellations: tuple[str, ...]
    expirations: Mapping[str, str]
    requeue_after_s: float | None


def plan(run: Run, snapshot: Snapshot, new_id: Callable[[], Name]) -> Plan:
    """Plan the next write of an unfinished workflow. A pending one starts.

    Raises `Invalid` if the store has lost its steps; it can still be cancelled then.
    """
    if not run.spec.steps and not run.status.cancelled_by:
        raise Invalid(f"its job revision {run.spec.revision} is missing or damaged")
    return _Planner(run, snapshot, new_id).plan()


def plan_weight(run: Run, snapshot: Snapshot) -> int:
    """Estimate the CPU cost of matching inputs with files, to decide on a worker thread."""
    files = sum(len(child.status.files) for child in snapshot.ended.values() if child)
    files += sum(len(entry.files) for status in run.status.steps for entry in status.runs)
    return files and files * sum(len(step.inputs) for step in run.spec.steps) // _MATCHES_PER_UNIT


def active_children(run: Run) -> list[str]:
    """Return the ids of the children whose end a workflow has not recorded."""
    return [
        entry.id for status in run.status.steps for entry in status.runs if entry.state == "RUNNING"
    ]


class _Planner:
    def __init__(self, run: Run, snapshot: Snapshot, new_id: Callable[[], Name]) -> None:
        self._run = run
        self._snapshot = snapshot
        self._new_id = new_id
        self._timestamp = rfc3339_micro(snapshot.now)
        steps = run.spec.steps or [Step(status.name) for status in run.status.steps]
        self._steps = {step.name: step for step in steps}
        self._statuses = {name: StepStatus(name) for name in self._steps}
        self._statuses |= {status.name: status for status in run.status.steps}
        self._gates = Gates(run.spec, self._statuses)
        started = snapshot.started | {
            child_id
            for child_id, child in snapshot.ended.items()
            if child is None or child.status.attempt or child.status.started_at
        }
        self._expiry = ApprovalExpiry(
            run.metadata.name, self._gates, self._statuses, started, snapshot.now
        )
        self._machines = MachineSelector(run, self._statuses, snapshot.executors, snapshot.absent)
        self._recorder = Recorder(run, self._gates)
        self._time_limit = TimeLimit(run, snapshot.now)
        self._children: list[Run] = []
        self._child_bytes = 0
        self._cancellations: list[str] = []
        self._expirations: dict[str, str] = {}
        self._delays_s: list[float] = []

    def plan(self) -> Plan:
        for name, step in self._steps.items():
            status = self._statuses[name]
            if status.state == "WAITING":
                status = self._begin(step, status)
            if status.state == "AWAITING_APPROVAL":
                status = self._await_approval(step, status)
            if status.state == "RUNNING":
                status = self._advance(step, status)
            self._statuses[name] = status
        self._delays_s += self._expiry.delays_s()
        self._delays_s += filter(None, [self._time_limit.left_s])
        run = self._run
        run_status = status_of_run(run, tuple(self._statuses.values()), self._timestamp)
        return Plan(
            run if run_status == run.status else replace(run, status=run_status),
            tuple(self._children),
            tuple(self._cancellations),
            self._expirations,
            min(self._delays_s, default=None),
        )

    def _begin(self, step: Step, status: StepStatus) -> StepStatus:
        """Start, skip or cancel a waiting step, once all steps that it needs have ended."""
        needs = (*step.needs, *self._gates.before(step))
        if not all(self._statuses[need].finished_at for need in needs):
            return status
        workflow = self._run.status
        may_clean_up = step.when == "always" and step.approval is None
        if workflow.cancelled_by and (
            not may_clean_up or workflow.is_aborted or workflow.is_in_doubt
        ):
            return self._cancelled(status)
        if ended := self._end_without_running(step, status):
            return ended
        return status if workflow.is_in_doubt else self._start_in_time(step, status)

    def _start_in_time(self, step: Step, status: StepStatus) -> StepStatus:
        """Start a step, unless the time of the workflow or of an approval is over."""
        if self._time_limit.stops(step):
            # One step must fail. Others that never started would only set off their rollbacks.
            is_first = not any(map(has_hit_time_limit, self._statuses.values()))
            return self._interrupted(status, "TIMED_OUT" if is_first else "SKIPPED")
        if lapsed := self._expiry.lapsed_gates(step):
            self._statuses |= {gate: self._expired(gate) for gate in lapsed}
            return status
        return self._start(step, status)

    def _end_without_running(self, step: Step, status: StepStatus) -> StepStatus | None:
        """Return the end of a step that `when`, its conditions or its gates keep from running."""
        gates = self._gates
        if reason := gates.unmet_when(step):
            return self._ended(status, "SKIPPED", reason)
        if reason := gates.unmet_condition(step, is_trusted=step.name in gates.names):
            return self._ended(replace(status, is_bypassed=True), "SKIPPED", reason)
        if reason := gates.closed_reason(step):
            return self._ended(status, "SKIPPED", reason)
        # If a check has crashed, a person decides. A whole workflow cannot run on that suspicion.
        if step.job and (reason := gates.unmet_condition(step)):
            reason = f"it has an approval, and its conditions cannot be evaluated: {reason}"
            return self._ended(status, "FAILED", reason)
        return None

    def _expired(self, gate: str) -> StepStatus:
        """Request an approval again. A nested workflow has ended, so only a retry can do that."""
        step, status = self._steps[gate], self._statuses[gate]
        if step.approval is not None:
            # Later steps may have used its values, so they cannot change.
            renewed = StepStatus(gate, renewals=status.renewals + 1, values=status.values)
            status = self._start(step, renewed)
            return replace(status, reason=shortened(f"{status.reason}, because it has expired"))
        entry = replace(status.runs[0], approvals=NestedApprovals(is_rejected=True, is_final=True))
        reason = "its approval has expired: retry from the failed step"
        return self._ended(replace(status, runs=(entry,)), "TIMED_OUT", reason)

    def _withdraw(self, step: Step, status: StepStatus, runs: Sequence[StepRun]) -> StepStatus:
        """End the queued runs of a step whose approval has expired, and then let it wait again."""
        if queued := [entry.id for entry in runs if entry.state == "RUNNING"]:
            self._expirations |= dict.fromkeys(queued, "its approval expired before it started")
            return replace(status, runs=tuple(runs))
        kept = (entry if entry.state == "SUCCEEDED" else entry.reset() for entry in runs)
        return StepStatus(step.name, runs=tuple(kept) if limits_of(step) else ())

    def _start(self, step: Step, status: StepStatus) -> StepStatus:
        is_clean_up = bool(self._run.status.cancelled_by)
        waiting = status
        status = replace(status, started_at=self._timestamp, reason="", is_clean_up=is_clean_up)
        if step.approval is not None:
            reason = f"awaits approval by a member of {', '.join(step.approval.groups)}"
            return replace(status, state="AWAITING_APPROVAL", reason=shortened(reason))
        if step.for_each is not None:
            return self._start_loop(step, step.for_each, status)
        if step.fan_out is None:
            return replace(status, state="RUNNING", runs=(StepRun(),))
        return self._start_fan_out(step, step.fan_out, waiting, status)

    def _start_fan_out(
        self, step: Step, fan_out: FanOut, waiting: StepStatus, status: StepStatus
    ) -> StepStatus:
        # A retry from the failed step brings the machines of the earlier run.
        kept = {entry.executor: entry for entry in status.runs}
        try:
            machines = self._machines.select(step, fan_out, kept)
        except Unavailable as error:
            return self._await_machines(fan_out, waiting, error.message)
        except Invalid as error:
            return self._ended(status, "FAILED", error.message)
        if not machines:
            bypassed = replace(status, is_bypassed=step.when == "success")
            return self._ended(bypassed, "SKIPPED", "there is no machine to run on")
        runs = tuple(kept.get(machine) or StepRun(executor=machine) for machine in machines)
        return replace(status, state="RUNNING", runs=runs)

    def _start_loop(self, step: Step, loop: ForEach, status: StepStatus) -> StepStatus:
        # A retry from the failed step brings the items that have succeeded.
        kept = {entry.item: entry for entry in status.runs}
        try:
            items = select_items(step.name, loop, self._run.spec.arguments, self._statuses)
            self._recorder.reserve(sum(len(item.encode()) for item in items if item not in kept))
        except Invalid as error:
            return self._ended(status, "FAILED", error.message)
        if loop.items_of and not items:
            bypassed = replace(status, is_bypassed=step.when == "success")
            return self._ended(bypassed, "SKIPPED", f"step {loop.items_of} started no item")
        runs = tuple(kept.get(item) or StepRun(item=item) for item in items)
        return replace(status, state="RUNNING", runs=runs, is_empty_loop=not runs)

    def _await_machines(self, fan_out: FanOut, status: StepStatus, reason: str) -> StepStatus:
        """Wait for missing machines: after an outage of the servers, they reconnect one by one."""
        since = status.waiting_since or self._timestamp
        if self._has_waited(fan_out, since):
            return self._ended(replace(status, started_at=since), "FAILED", reason)
        self._delays_s.append(_MACHINE_CHECK_INTERVAL_S)
        return replace(status, waiting_since=since, reason=shortened(f"lacks machines: {reason}"))

    def _has_waited(self, fan_out: FanOut, since: str) -> bool:
        waited = self._snapshot.now - datetime.fromisoformat(since)
        return waited.total_seconds() >= fan_out.wait_seconds

    def _await_approval(self, step: Step, status: StepStatus) -> StepStatus:
        if self._run.status.cancelled_by:
            return self._cancelled(status)
        if self._time_limit.stops(step):
            return self._interrupted(status, "TIMED_OUT")
        approval = step.approval or Approval()
        deadline = deadline_of(approval, status)
        if deadline is None or self._run.status.is_in_doubt:
            return status
        if self._snapshot.now >= deadline:
            reason = f"nobody decided within {approval.timeout_seconds} seconds"
            return self._ended(status, "TIMED_OUT", reason)
        self._delays_s.append((deadline - self._snapshot.now).total_seconds())
        return status

    def _advance(self, step: Step, status: StepStatus) -> StepStatus:
        """Record the results of a running step, start its next runs, and end it after the last."""
        workflow = self._run.status
        may_clean_up = status.is_clean_up and not workflow.is_aborted and not workflow.is_in_doubt
        is_cancelled = bool(workflow.cancelled_by) and not may_clean_up
        runs = [self._observe(step, entry) for entry in status.runs]
        if self._time_limit.stops(step) and (stopped := self._stop(step, status, runs)):
            return stopped
        if (
            not workflow.cancelled_by
            and not workflow.is_in_doubt
            and self._expiry.lapsed_gates(step)
        ):
            return self._withdraw(step, status, runs)
        if is_cancelled:
            self._cancellations += [entry.id for entry in runs if entry.state == "RUNNING"]
            runs = [
                replace(entry, state="CANCELLED") if entry.state == "WAITING" else entry
                for entry in runs
            ]
        status = replace(status, runs=tuple(self._start_runs(step, runs)))
        if any(entry.state in ("WAITING", "RUNNING") for entry in status.runs):
            if step.fan_out is not None:
                self._delays_s.append(_MACHINE_CHECK_INTERVAL_S)
            return status
        if is_cancelled and any(entry.state == "CANCELLED" for entry in runs):
            return self._cancelled(status)
        return self._ended(status, *result_of(step, status.runs))

    def _stop(self, step: Step, status: StepStatus, runs: Sequence[StepRun]) -> StepStatus | None:
        """Stop a step at the workflow's time limit. Return None if it has ended by itself."""
        states = {entry.state for entry in runs}
        is_nested = bool(step.job and self._run.spec.step_jobs[step.job].spec.steps)
        is_cut_short = status.is_interrupted or not states.isdisjoint(("WAITING", "RUNNING"))
        if states <= {"SUCCEEDED"} or not (is_cut_short or (is_nested and "TIMED_OUT" in states)):
            return None
        active = [entry.id for entry in runs if entry.state == "RUNNING"]
        if is_nested:  # It has the same deadline. A cancellation would skip its rollbacks.
            self._expirations |= dict.fromkeys(active, TIME_LIMIT_REASON)
        else:
            self._cancellations += active
        records = tuple(
            replace(entry, state="TIMED_OUT", reason=TIME_LIMIT_REASON)
            if entry.state == "CANCELLED"
            else entry
            for entry in runs
        )
        status = replace(status, runs=records, is_interrupted=True)
        return status if active else self._interrupted(status, "TIMED_OUT")

    def _start_runs(self, step: Step, runs: Sequence[StepRun]) -> Iterator[StepRun]:
        """Yield the runs of a step, starting or skipping waiting ones as its limits say."""
        limits = limits_of(step) or _SINGLE_RUN
        room = (limits.parallel_max or len(runs)) - sum(entry.state == "RUNNING" for entry in runs)
        failures = sum(entry.state in FAILED_STATES for entry in runs)
        for index, entry in enumerate(runs):
            if entry.state == "WAITING" and failures > limits.failures_max:
                yield replace(entry, state="SKIPPED", reason=f"too many {units_of(step)} failed")
            elif entry.state == "WAITING" and room > 0 and self._may_create_child():
                started = self._create_child(step, entry, index)
                room -= started.state == "RUNNING"
                failures += started.state == "FAILED"
                yield started
            else:
                yield entry

    def _may_create_child(self) -> bool:
        """Return whether this write has room. If not, the write itself causes the next plan."""
        return (
            not self._run.status.is_in_doubt
            and len(self._children) < CHILDREN_PER_WRITE_MAX
            and self._child_bytes < _CHILD_BYTES_PER_WRITE_MAX
        )

    def _create_child(self, step: Step, entry: StepRun, index: int) -> StepRun:
        metadata = ObjectMeta(name=self._new_id(), creation_timestamp=rfc3339(self._snapshot.now))
        try:
            child = build_child(self._run, step, self._statuses, Turn(entry, index), metadata)
        except Invalid as error:
            reason = shortened(error.message)
            return replace(entry, state="FAILED", finished_at=self._timestamp, reason=reason)
        if child.spec.is_workflow and (deadline := self._time_limit.deadline_for(step)):
            child = replace(child, spec=replace(child.spec, outer_deadline=deadline))
        self._children.append(child)
        self._child_bytes += len(msgspec.json.encode(child))
        return replace(entry, id=metadata.name, state="RUNNING")

    def _observe(self, step: Step, entry: StepRun) -> StepRun:
        """Return the record of a step's run with what is known about its child."""
        if entry.state != "RUNNING":
            return entry
        if entry.id not in self._snapshot.ended:
            return entry if step.fan_out is None else self._watch_machine(step.fan_out, entry)
        child = self._snapshot.ended[entry.id]
        if child is None:
            reason = "its result is unknown: its run is not in the store any more"
            return replace(
                entry, state="LOST", attempt=1, finished_at=self._timestamp, reason=reason
            )
        return self._recorder.record(child, entry.item)

    def _watch_machine(self, fan_out: FanOut, entry: StepRun) -> StepRun:
        """Track how long a machine has been unable to take its run, and give up after the limit."""
        reason = self._snapshot.unservable.get(entry.id)
        if not reason:
            return replace(entry, absent_since="")
        since = entry.absent_since or self._timestamp
        if self._has_waited(fan_out, since):
            reason = f"{reason} (waited {fan_out.wait_seconds} seconds)"
            if entry.executor in self._snapshot.absent:
                reason += "; if it is gone for good, use `decube executor remove`"
            self._expirations[entry.id] = reason
        return replace(entry, absent_since=since)

    def _interrupted(self, status: StepStatus, state: StepState) -> StepStatus:
        return self._ended(replace(status, is_interrupted=True), state, TIME_LIMIT_REASON)

    def _cancelled(self, status: StepStatus) -> StepStatus:
        return self._ended(status, "CANCELLED", f"cancelled by {self._run.status.cancelled_by}")

    def _ended(self, status: StepStatus, state: StepState, reason: str) -> StepStatus:
        runs = tuple(  # A retry can end a step before it starts on the machines that it brought.
            replace(entry, state="SKIPPED") if entry.state == "WAITING" else entry
            for entry in status.runs
        )
        return replace(
            status, state=state, runs=runs, finished_at=self._timestamp, reason=shortened(reason)
        )
