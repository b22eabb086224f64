"""Workflows as they are written in files, and their runs planned without a store."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace
from tests.support.jobs.queued_runs import IDS

from decube.access.users import User
from decube.jobs.definitions.step_validation import validate_steps
from decube.jobs.runs.dispatch.matching import required_labels
from decube.jobs.runs.service import as_workflow
from decube.jobs.runs.states import cancel
from decube.jobs.runs.types import Run, RunSpec, RunStatus
from decube.jobs.types import JobSpec, StepJob, Task
from decube.jobs.workflows.approvals import Decision, decide
from decube.jobs.workflows.plan import Snapshot, active_children, plan
from decube.jobs.workflows.resuming import resume_from_failure
from decube.model.metadata import ObjectMeta
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
    from decube.jobs.runs.types import StepStatus

ANN = User(name="ann", groups=("release",), method="token")
"""Requests the runs."""
BOB = User(name="bob", groups=("release",), method="token")


def step(name: str, *needs: str, **fields: object) -> dict[str, Any]:
    """Return a step; it is a command unless `fields` has a job or an approval."""
    action = {} if {"job", "approval"} & fields.keys() else {"command": [name]}
    return {"name": name, "needs": needs, **action, **fields}


def workflow(*steps: dict[str, Any], **fields: object) -> JobSpec:
    """Return the definition of a workflow."""
    return msgspec.convert({"steps": steps, **fields}, JobSpec)


def release(**fan_out: object) -> JobSpec:
    """Return a workflow that builds, waits for approval, deploys, and rolls back on failure."""
    return workflow(
        step("build"),
        step("approve", "build", approval={"groups": ["release"], "timeout_seconds": 60}),
        step("deploy", "approve", requires={"role": "web"}, fan_out={"parallel_max": 2, **fan_out}),
        step("rollback", "deploy", when="failure", fan_out={"machines_of": "deploy"}),
    )


class PlannedRun:
    """A workflow's run that is planned after each event. The executors are web1 to web5, and db.

    Children are named `STEP`, `STEP@MACHINE` or `STEP@ITEM`.
    """

    def __init__(
        self,
        spec: JobSpec,
        *,
        retry_of: PlannedRun | None = None,
        jobs: dict[str, JobSpec] | None = None,
        from_step: str = "",
        **arguments: str,
    ) -> None:
        validate_steps(spec)
        request = RunSpec(
            job="flow",
            user=ANN.name,
            task=Task(requires=spec.requires, timeout_seconds=spec.timeout_seconds),
            arguments=arguments,
            earlier_users=() if retry_of is None else (retry_of.run.spec.user,),
        )
        step_jobs = {name: StepJob(job) for name, job in (jobs or {}).items()}
        self.run = Run(ObjectMeta(name=IDS.new()), as_workflow(request, spec, step_jobs))
        self.now: datetime = datetime(2026, 1, 1, tzinfo=UTC) if retry_of is None else retry_of.now
        if retry_of is not None:
            self.run = resume_from_failure(retry_of.run, self.run, self.now, from_step)
        self.started: set[str] = set()
        roles = {**{f"web{number}": "web" for number in range(1, 6)}, "db": "db"}
        self.executors = {
            name: required_labels({"role": role}, name, ()) for name, role in roles.items()
        }
        self.children: dict[str, Run] = {}
        self.ended: dict[str, Run | None] = {}
        self.unservable: dict[str, str] = {}
        self.settle()

    def settle(self, after_s: float = 0.0) -> None:
        """Let time pass, and plan until nothing changes."""
        self.now += timedelta(seconds=after_s)
        while not self.run.status.finished_at:
            snapshot = Snapshot(
                self.ended, self.executors, self.unservable, self.now, frozenset(self.started)
            )
            self.plan = plan(self.run, snapshot, IDS.new)
            if self.plan.run is self.run:
                assert not self.plan.children
                return
            self.run = self.plan.run
            for child in self.plan.children:
                runs = self.status(child.spec.step).runs
                key = next(entry.key for entry in runs if entry.id == child.metadata.name)
                name = "@".join(filter(None, (child.spec.step, key)))
                assert name not in self.children or self._was_withdrawn(name), (
                    f"{name} started twice"
                )
                self.children[name] = child

    def _was_withdrawn(self, name: str) -> bool:
        child = self.ended.get(self.children[name].metadata.name)
        return child is not None and not child.status.attempt

    @property
    def active(self) -> list[str]:
        """The names of the children that have not ended."""
        ids = active_children(self.run)
        return [name for name, child in self.children.items() if child.metadata.name in ids]

    @property
    def states(self) -> dict[str, str]:
        """The state of each step."""
        return {status.name: status.state for status in self.run.status.steps}

    def status(self, name: str) -> StepStatus:
        """Return the status of a step."""
        return next(status for status in self.run.status.steps if status.name == name)

    def end(self, *names: str, exit_code: int | None = 0, **fields: Any) -> None:  # noqa: ANN401
        """End children one after another: successfully, unless another result is given."""
        for name in names:
            assert name in self.active
            child = self.children[name]
            defaults = {"state": "FAILED" if exit_code else "SUCCEEDED", "attempt": 1}
            status = RunStatus(
                exit_code=exit_code, finished_at=rfc3339_micro(self.now), **(defaults | fields)
            )
            self.ended[child.metadata.name] = replace(child, status=status)
            self.settle()

    def end_nested(self, name: str, inner: PlannedRun) -> None:
        """End the step that names a workflow, as another run of that workflow has ended."""
        child = self.children[name]
        self.ended[child.metadata.name] = replace(child, status=inner.run.status)
        self.settle()

    def decide(
        self, user: User = BOB, *, is_approved: bool = True, name: str = "approve", **values: str
    ) -> None:
        """Decide on an approval."""
        self.run = decide(self.run, Decision(name, user, is_approved, values=values), self.now)
        self.settle()

    def cancel(self, user: User = ANN, *, is_forced: bool = False) -> list[str]:
        """Cancel the run, and return the children that are to be cancelled."""
        self.run = cancel(self.run, user.name, self.now, is_forced=is_forced)
        self.settle()
        stopped = self.plan.cancellations
        return [name for name, child in self.children.items() if child.metadata.name in stopped]
