"""Plans the next write of a workflow's run. No I/O.

    WAITING -> RUNNING or AWAITING_APPROVAL -> SUCCEEDED, FAILED, CANCELLED, TIMED_OUT or LOST
       +-----> SKIPPED or CANCELLED, or FAILED if a fan-out does not find its machines

A step leaves WAITING only when all steps that it needs have ended, even to be cancelled. So a
clean-up never overlaps a step that is still stopping. Steps are visited in execution order, so one
plan records a result and starts what waited for it. Planning again without news changes nothing.

`gates.py` says which approvals a step needs. One that expires before any of its steps has started
awaits approval again, and their queued runs are withdrawn.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple, cast

import msgspec
from msgspec.structs import replace

from decube.jobs.definitions.step_validation import MACHINES_MAX
from decube.jobs.definitions.steps import task_of_step
from decube.jobs.file_names import selects
from decube.jobs.runs.dispatch.matching import grant_for, no_executor_reason
from decube.jobs.runs.index import FINISHED_STATES
from decube.jobs.runs.types import NestedApprovals, StepRun, StepStatus
from decube.jobs.types import Approval, FanOut, Step
from decube.jobs.workflows.approvals import deadline_of
from decube.jobs.workflows.children import build_child
from decube.jobs.workflows.conditions import FAILED_STATES, is_satisfied, outcome_of
from decube.jobs.workflows.expiry import ApprovalExpiry
from decube.jobs.workflows.gates import Gates, gates_of
from decube.jobs.workflows.inputs import used_products
from decube.kit.errors import Invalid, Unavailable
from decube.model.metadata import ObjectMeta
from decube.model.timestamps import rfc3339, rfc3339_micro

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from decube.jobs.runs.types import Run, RunStatus, StepState
    from decube.model.names import Name

CHILDREN_PER_WRITE_MAX: Final = 10
_CHILD_BYTES_PER_WRITE_MAX: Final = 256 << 10
STEP_RUNS_MAX: Final = 1000
PASSED_BYTES_MAX: Final = 256 << 10
_REASON_LENGTH_MAX: Final = 300
"""These three bound the size of the run's status."""
_MACHINE_CHECK_INTERVAL_S: Final = 2.0
_MATCHES_PER_UNIT: Final = 10
_SINGLE_RUN: Final = FanOut()
_IN_DOUBT_REASON: Final = (
    "the store went back in time, so its next steps may have run already: decide with `decube jobs "
    "retry` or `decube jobs cancel`"
)


class Snapshot(NamedTuple):
    """What a plan depends on besides the run.

    `ended` has the children that have finished, by id; None means that the store has no such run.
    `executors` has the labels that each connected executor offers. `unservable` says for each
    pending child that is bound to a machine why that machine cannot take it, if it cannot.
    `started` has the active children that have left the queue.
    """

    ended: Mapping[str, Run | None]
    executors: Mapping[str, Mapping[str, str]]
    unservable: Mapping[str, str]
    now: datetime
    started: frozenset[str] = frozenset()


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
        self._passed_bytes = sum(
            _passed_bytes(entry) for status in run.status.steps for entry in status.runs
        )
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
                status = self._await_approval(step.approval or Approval(), status)
            if status.state == "RUNNING":
                status = self._advance(step, status)
            self._statuses[name] = status
        self._delays_s += self._expiry.delays_s()
        run, run_status = self._run, self._run_status()
        return Plan(
            run if run_status == run.status else replace(run, status=run_status),
            tuple(self._children),
            tuple(self._cancellations),
            self._expirations,
            min(self._delays_s, default=None),
        )

    def _run_status(self) -> RunStatus:
        """Return the status of the whole run, which ends with its last step."""
        old, statuses = self._run.status, tuple(self._statuses.values())
        new = replace(
            old, state="RUNNING", started_at=old.started_at or self._timestamp, steps=statuses
        )
        if not all(status.finished_at for status in statuses):
            awaited = (
                f"step {status.name} {status.reason}"
                for status in statuses
                if status.state in ("AWAITING_APPROVAL", "WAITING") and status.reason
            )
            return replace(new, reason=_IN_DOUBT_REASON if old.is_in_doubt else next(awaited, ""))
        new = replace(new, finished_at=self._timestamp, slots=(), is_in_doubt=False)
        if old.cancelled_by:
            return replace(new, state="CANCELLED", reason=f"cancelled by {old.cancelled_by}")
        for status in statuses:
            if status.state in FAILED_STATES and not self._steps[status.name].allow_failure:
                codes = (entry.exit_code for entry in status.runs if entry.exit_code)
                reason = ": ".join(filter(None, (outcome_of(status), status.reason)))
                return replace(new, state="FAILED", exit_code=next(codes, None), reason=reason)
        return replace(new, state="SUCCEEDED", exit_code=0, reason="")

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
        if workflow.is_in_doubt:
            return status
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
            status = self._start(step, StepStatus(gate, renewals=status.renewals + 1))
            return replace(status, reason=_shortened(f"{status.reason}, because it has expired"))
        entry = replace(status.runs[0], approvals=NestedApprovals(is_rejected=True, is_final=True))
        reason = "its approval has expired: retry from the failed step"
        return self._ended(replace(status, runs=(entry,)), "TIMED_OUT", reason)

    def _withdraw(self, step: Step, status: StepStatus, runs: Sequence[StepRun]) -> StepStatus:
        """End the queued runs of a step whose approval has expired, and then let it wait again."""
        if queued := [entry.id for entry in runs if entry.state == "RUNNING"]:
            self._expirations |= dict.fromkeys(queued, "its approval expired before it started")
            return replace(status, runs=tuple(runs))
        machines = (
            entry if entry.state == "SUCCEEDED" else StepRun(executor=entry.executor)
            for entry in runs
        )
        return StepStatus(step.name, runs=tuple(machines) if step.fan_out else ())

    def _start(self, step: Step, status: StepStatus) -> StepStatus:
        is_clean_up = bool(self._run.status.cancelled_by)
        waiting = status
        status = replace(status, started_at=self._timestamp, reason="", is_clean_up=is_clean_up)
        if step.approval is not None:
            reason = f"awaits approval by a member of {', '.join(step.approval.groups)}"
            return replace(status, state="AWAITING_APPROVAL", reason=_shortened(reason))
        if step.fan_out is None:
            return replace(status, state="RUNNING", runs=(StepRun(),))
        # A retry from the failed step brings the machines of the earlier run.
        kept = {entry.executor: entry for entry in status.runs}
        try:
            machines = self._select_machines(step, step.fan_out, kept)
        except Unavailable as error:
            return self._await_machines(step.fan_out, waiting, error.message)
        except Invalid as error:
            return self._ended(status, "FAILED", error.message)
        if not machines:
            bypassed = replace(status, is_bypassed=step.when == "success")
            return self._ended(bypassed, "SKIPPED", "there is no machine to run on")
        runs = tuple(kept.get(machine) or StepRun(executor=machine) for machine in machines)
        return replace(status, state="RUNNING", runs=runs)

    def _await_machines(self, fan_out: FanOut, status: StepStatus, reason: str) -> StepStatus:
        """Wait for missing machines: after an outage of the servers, they reconnect one by one."""
        since = status.waiting_since or self._timestamp
        if self._has_waited(fan_out, since):
            return self._ended(replace(status, started_at=since), "FAILED", reason)
        self._delays_s.append(_MACHINE_CHECK_INTERVAL_S)
        return replace(status, waiting_since=since, reason=_shortened(f"lacks machines: {reason}"))

    def _has_waited(self, fan_out: FanOut, since: str) -> bool:
        waited = self._snapshot.now - datetime.fromisoformat(since)
        return waited.total_seconds() >= fan_out.wait_seconds

    def _select_machines(
        self, step: Step, fan_out: FanOut, kept: Mapping[str, StepRun]
    ) -> list[str]:
        """Return a fan-out's machines. Raises `Unavailable` for too few, `Invalid` for too many."""
        if fan_out.machines_of:
            earlier = self._statuses[fan_out.machines_of].runs
            machines = {entry.executor for entry in earlier if entry.attempt and entry.executor}
        else:
            machines = {name for name, entry in kept.items() if entry.state == "SUCCEEDED"}
            machines |= self._matching_machines(step)
            if len(machines) < fan_out.machines_min:
                raise Unavailable(
                    no_executor_reason(self._required_labels(step), self._snapshot.executors)
                    or f"machines_min is {fan_out.machines_min}, but {len(machines)} match"
                )
            machines |= kept.keys()
        total = len(machines) + self._count_runs_of_other_steps(step)
        if len(machines) > MACHINES_MAX or total > STEP_RUNS_MAX:
            raise Invalid(
                f"{len(machines)} machines match, and all steps need {total} runs: a step can "
                f"have {MACHINES_MAX} runs, and a workflow {STEP_RUNS_MAX}"
            )
        return sorted(machines)

    def _count_runs_of_other_steps(self, current: Step) -> int:
        """Count the existing runs, and at the first fan-out also those that will follow.

        So a workflow that is too large fails at its start, and not with its machines half changed.
        """
        counts = {name: len(status.runs) for name, status in self._statuses.items()}
        if not any(step.fan_out and counts[name] for name, step in self._steps.items()):
            for step in (current, *self._expected_steps()):
                if step.fan_out is None:
                    continue
                earlier = step.fan_out.machines_of
                counts[step.name] = (
                    counts[earlier] if earlier else len(self._matching_machines(step))
                )
        return sum(counts.values()) - counts[current.name]

    def _expected_steps(self) -> Iterator[Step]:
        """Yield the waiting steps that are certain to run, if no further step fails."""
        succeeding: set[str] = set()
        for name, step in self._steps.items():
            status = self._statuses[name]
            if status.state != "WAITING":
                if not status.finished_at or is_satisfied(step, status):
                    succeeding.add(name)
            elif step.when == "always" or (
                step.when == "success"
                and succeeding.issuperset(step.needs)
                and not self._run.status.cancelled_by
            ):
                succeeding.add(name)
                if not step.conditions:
                    yield step

    def _matching_machines(self, step: Step) -> set[str]:
        required, executors = self._required_labels(step).items(), self._snapshot.executors
        return {name for name, offered in executors.items() if required <= offered.items()}

    def _required_labels(self, step: Step) -> Mapping[str, str]:
        spec = self._run.spec
        return task_of_step(step, spec.task, spec.step_jobs).requires | grant_for(spec.job)

    def _await_approval(self, approval: Approval, status: StepStatus) -> StepStatus:
        if self._run.status.cancelled_by:
            return self._cancelled(status)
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
        if step.fan_out is None:
            return self._ended(status, status.runs[0].state, _failure_reason(status.runs[0]))
        return self._ended(status, *_result_of_fan_out(status.runs, step.fan_out))

    def _start_runs(self, step: Step, runs: Sequence[StepRun]) -> Iterator[StepRun]:
        """Yield the runs of a step, starting or skipping waiting ones as its limits say."""
        limits = step.fan_out or _SINGLE_RUN
        room = (limits.parallel_max or len(runs)) - sum(entry.state == "RUNNING" for entry in runs)
        failures = sum(entry.state in FAILED_STATES for entry in runs)
        for entry in runs:
            if entry.state == "WAITING" and failures > limits.failures_max:
                yield replace(entry, state="SKIPPED", reason="too many machines failed")
            elif entry.state == "WAITING" and room > 0 and self._may_create_child():
                started = self._create_child(step, entry)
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

    def _create_child(self, step: Step, entry: StepRun) -> StepRun:
        metadata = ObjectMeta(name=self._new_id(), creation_timestamp=rfc3339(self._snapshot.now))
        try:
            child = build_child(self._run, step, self._statuses, entry.executor, metadata)
        except Invalid as error:
            reason = _shortened(error.message)
            return replace(entry, state="FAILED", finished_at=self._timestamp, reason=reason)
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
        entry = _record_of(child, self._run.spec.steps)
        size = _passed_bytes(entry)
        if self._passed_bytes + size > PASSED_BYTES_MAX:
            reason = f"the steps pass on over {PASSED_BYTES_MAX} bytes of values and file names"
            return replace(entry, state="FAILED", reason=reason, outputs={}, files=())
        self._passed_bytes += size
        return entry

    def _watch_machine(self, fan_out: FanOut, entry: StepRun) -> StepRun:
        """Track how long a machine has been unable to take its run, and give up after the limit."""
        reason = self._snapshot.unservable.get(entry.id)
        if not reason:
            return replace(entry, absent_since="")
        since = entry.absent_since or self._timestamp
        if self._has_waited(fan_out, since):
            self._expirations[entry.id] = f"{reason} (waited {fan_out.wait_seconds} seconds)"
        return replace(entry, absent_since=since)

    def _cancelled(self, status: StepStatus) -> StepStatus:
        return self._ended(status, "CANCELLED", f"cancelled by {self._run.status.cancelled_by}")

    def _ended(self, status: StepStatus, state: StepState, reason: str) -> StepStatus:
        runs = tuple(  # A retry can end a step before it starts on the machines that it brought.
            replace(entry, state="SKIPPED") if entry.state == "WAITING" else entry
            for entry in status.runs
        )
        return replace(
            status, state=state, runs=runs, finished_at=self._timestamp, reason=_shortened(reason)
        )


def _record_of(child: Run, steps: Sequence[Step]) -> StepRun:
    """Return the result of a finished child, with the values and files that later steps use."""
    status, used = child.status, used_products(child.spec.step, steps)
    return StepRun(
        id=child.metadata.name,
        state=cast("StepState", status.state) if status.state in FINISHED_STATES else "LOST",
        executor=child.spec.executor or status.executor,
        attempt=status.attempt,
        started_at=status.started_at,
        finished_at=status.finished_at,
        exit_code=status.exit_code,
        reason=_shortened(status.reason),
        outputs={name: value for name, value in status.outputs.items() if name in used.values},
        files=tuple(
            file
            for file in status.files
            if any(selects(pattern, file.name) for pattern in used.files)
        ),
        approvals=gates_of(child).summary() if child.spec.is_workflow else None,
    )


def _result_of_fan_out(runs: Sequence[StepRun], limits: FanOut) -> tuple[StepState, str]:
    failed = [entry for entry in runs if entry.state in FAILED_STATES]
    if not failed:
        return "SUCCEEDED", ""
    first = ": ".join(filter(None, (failed[0].executor, _failure_reason(failed[0]))))
    is_tolerated = len(failed) <= limits.failures_max and len(failed) < len(runs)
    reason = f"{len(failed)} of {len(runs)} machines failed ({first})"
    return "SUCCEEDED" if is_tolerated else "FAILED", reason


def _failure_reason(entry: StepRun) -> str:
    return entry.reason or (f"exit code {entry.exit_code}" if entry.exit_code else "")


def _passed_bytes(entry: StepRun) -> int:
    has_products = entry.outputs or entry.files
    return len(msgspec.json.encode((entry.outputs, entry.files))) if has_products else 0


def _shortened(reason: str) -> str:
    return reason if len(reason) <= _REASON_LENGTH_MAX else f"{reason[: _REASON_LENGTH_MAX - 3]}..."
