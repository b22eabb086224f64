"""The interface through which schedules queue and cancel runs, and its implementation."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Protocol

import msgspec
from msgspec.structs import replace

from decube.jobs.definitions.validation import RECEIVERS_MAX
from decube.jobs.runs.dispatch.queue import run_id_of
from decube.jobs.runs.ids import created_at
from decube.jobs.runs.states import awaits_decision, fail_pending, is_finished
from decube.jobs.runs.storage import RUNS
from decube.jobs.runs.types import Run, RunRequest, RunSpec
from decube.jobs.schedules.types import StoredArguments
from decube.jobs.types import NO_CHOICE, Job, MachineChoice, Notification
from decube.kit.errors import Conflict, Corrupt, Denied, Invalid, NotFound
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, Namespace
from decube.model.timestamps import rfc3339
from decube.store.types import is_absent

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from decube.access.users import User
    from decube.jobs.definitions.arguments import RunArguments
    from decube.jobs.definitions.catalog import JobCatalog, UnsetSecret
    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.jobs.runs.dispatch.summary import RunSummary
    from decube.jobs.runs.service import RunService
    from decube.jobs.schedules.types import Schedule, ScheduleSpec
    from decube.model.metadata import ResourceVersion
    from decube.objects.cache_storage import Entry
    from decube.objects.objects import Companions
    from decube.store.types import Operation


class ScheduledRun(msgspec.Struct, frozen=True, kw_only=True):
    """A run to queue for a schedule. With `is_alone`, it waits for the schedule's other runs."""

    id: Name
    job: str
    arguments: StoredArguments
    schedule: str
    scheduled_at: str
    machines: MachineChoice = NO_CHOICE
    is_alone: bool = False
    notify: tuple[Notification, ...] = ()
    authors: tuple[str, ...] = ()
    idempotency_key: str = ""


class RunSubmitter(Protocol):
    """The operations on runs that schedules need."""

    async def authorize(self, name: str, user: User) -> None:
        """Raise `Denied` unless a user may run a job, and all that its steps name."""
        ...

    async def admit(
        self, user: User, job: str, arguments: Mapping[str, str], kept: StoredArguments
    ) -> StoredArguments:
        """Validate new arguments of a job, merged with stored ones. Call `authorize` first.

        Returns the merged arguments for storage. Raises `NotFound`, `Invalid` and `Denied`.
        """
        ...

    def new_id(self) -> Name:
        """Return the id for a new run."""
        ...

    async def queue(self, user: User, run: ScheduledRun, *, companions: Companions) -> None:
        """Queue a schedule's run, in the same transaction as the caller's other writes.

        Raises like `admit`, and `Conflict` if a comparison of `companions` fails.
        """
        ...

    async def unfinished(self, schedule: str, seen: ResourceVersion) -> Sequence[Name]:
        """Return a schedule's unfinished runs, at least as fresh as a given resourceVersion."""
        ...

    async def cancel(self, run_id: Name, by: User) -> None:
        """Cancel a run, if it is unfinished."""
        ...

    async def find_by_key(self, user: User, schedule: Schedule, key: str) -> Name | None:
        """Return the run that a user has triggered with an idempotency key, if any.

        Raises `Conflict` if that run is not of this schedule.
        """
        ...

    async def unset_secrets(self, job: str) -> Sequence[UnsetSecret]:
        """Return the secrets for which the runs of a job would wait."""
        ...

    async def obstacles(
        self, schedules: Sequence[Schedule], changed: Job
    ) -> list[tuple[Schedule, str]]:
        """Return the schedules that could not start with a job's new definition, and why."""
        ...

    async def stall_reason(self, run_id: Name) -> str:
        """Return why an unfinished run makes no progress, or "" if it does."""
        ...

    async def prepare_failure(
        self, user: User, run: ScheduledRun, reason: str
    ) -> Sequence[Operation]:
        """Return the writes that record a run as failed, without an attempt, and notify of it."""
        ...


class QueueSubmitter:
    """The `RunSubmitter` that uses the real run queue."""

    def __init__(self, runs: RunService, catalog: JobCatalog, dispatcher: Dispatcher) -> None:
        self._runs = runs
        self._catalog = catalog
        self._dispatcher = dispatcher
        self.new_id = runs.new_id
        self.authorize = catalog.authorize
        self.unset_secrets = catalog.unset_secrets

    async def admit(
        self, user: User, job: str, arguments: Mapping[str, str], kept: StoredArguments
    ) -> StoredArguments:
        """Validate new arguments of a job, merged with stored ones."""
        definition = await self._catalog.get(job)
        kept_secret = self._catalog.open(kept.secret)
        given = {**kept.plain, **kept_secret, **arguments}
        for parameter in definition.spec.env_vars.args:
            if parameter.name in kept_secret and not parameter.secret:
                raise Invalid(
                    f"parameter {parameter.name} is not secret in job {job}, whose runs would show "
                    "the schedule's secret value: give the arguments again",
                    field=parameter.name,
                )
            if parameter.type == "file" and parameter.name in given:
                raise Invalid(
                    f"a schedule cannot have the file parameter {parameter.name}: uploads expire",
                    field=parameter.name,
                )
        secret = (await _admit_run(self._catalog, definition, user, given)).secret
        # Defaults are not stored: each run gets the job's defaults at its launch.
        plain = {name: value for name, value in given.items() if name not in secret}
        secret_values = {name: value for name, value in given.items() if name in secret}
        return StoredArguments(plain, await self._catalog.seal(secret_values))

    async def queue(self, user: User, run: ScheduledRun, *, companions: Companions) -> None:
        """Queue a schedule's run, in the same transaction as the caller's other writes."""
        secret = self._catalog.open(run.arguments.secret)
        request = RunRequest(
            job=run.job,
            arguments={**run.arguments.plain, **secret},
            machines=run.machines,
            schedule=run.schedule,
            scheduled_at=run.scheduled_at,
            is_alone=run.is_alone,
            notify=run.notify,
            earlier_users=run.authors,
            idempotency_key=run.idempotency_key,
        )
        # The schedule must not refer to a run that another server created with the same id.
        is_new = is_absent(RUNS.key(Namespace(""), run.id))
        companions = replace(companions, compares=(*companions.compares, is_new))
        await self._runs.queue(user, request, run_id=run.id, companions=companions)

    async def unfinished(self, schedule: str, seen: ResourceVersion) -> Sequence[Name]:
        """Return a schedule's unfinished runs, at least as fresh as a given resourceVersion."""
        return await self._dispatcher.unfinished(schedule, seen)

    async def cancel(self, run_id: Name, by: User) -> None:
        """Cancel a run, if it is unfinished."""
        await self._runs.cancel(run_id, by)

    async def find_by_key(self, user: User, schedule: Schedule, key: str) -> Name | None:
        """Return the run that a user has triggered with an idempotency key, if any."""
        run = await self._runs.find_by_key(user, schedule.spec.job, key)
        if run is None:
            return None
        if run.spec.schedule != schedule.metadata.name:
            raise Conflict(
                f"run {run.metadata.name} has the same idempotency key, and is not of schedule "
                f"{schedule.metadata.name}"
            )
        return run.metadata.name

    async def obstacles(
        self, schedules: Sequence[Schedule], changed: Job
    ) -> list[tuple[Schedule, str]]:
        """Return the schedules that could not start with a job's new definition, and why."""
        catalog = self._catalog.cached(changed)
        jobs = (schedule.spec.job for schedule in schedules)
        affected = await catalog.jobs_reaching(changed.metadata.name, jobs)
        return [
            (schedule, reason)
            for schedule in schedules
            if schedule.spec.job in affected and (reason := await _obstacle(catalog, schedule.spec))
        ]

    async def stall_reason(self, run_id: Name) -> str:
        """Return why an unfinished run makes no progress, or "" if it does."""
        try:
            run = await self._runs.get(run_id)
            may_proceed = run.spec.is_workflow and not awaits_decision(run)
            if may_proceed and (step := self._stalled_step_of(run_id)):
                run = await self._runs.get(step)
        except NotFound:
            return ""
        except Corrupt as error:
            return error.message
        status = run.status
        if is_finished(run):
            return ""
        if status.state == "LOST" or awaits_decision(run):
            doubt = "is lost" if status.state == "LOST" else "is in doubt"
            return f"run {run.metadata.name} {doubt}, and waits for a decision: {status.reason}"
        # The delay before a retry is part of a run's progress.
        if status.state != "PENDING" or (status.attempt and not status.is_blocked):
            return ""
        reason = status.reason or self._dispatcher.with_pending_reason(run).status.reason
        return f"run {run_id} is still waiting: {reason or 'all executors are busy'}"

    async def prepare_failure(
        self, user: User, run: ScheduledRun, reason: str
    ) -> Sequence[Operation]:
        """Return the writes that record a run as failed, without an attempt, and notify of it."""
        job = await self._find_job(run.job) or Job(ObjectMeta(name=Name(run.job)))
        now = created_at(run.id)
        spec = RunSpec(
            job=run.job,
            arguments=run.arguments.plain,
            secret_arguments=run.arguments.secret,
            machines=run.machines,
            earlier_users=run.authors,
            user=user.name,
            priority=job.spec.priority,
            schedule=run.schedule,
            scheduled_at=run.scheduled_at,
            notify=(*job.spec.notify, *run.notify)[:RECEIVERS_MAX],
        )
        metadata = ObjectMeta(
            name=run.id, creation_timestamp=rfc3339(now), labels=job.metadata.labels
        )
        return self._runs.prepare_record(fail_pending(Run(metadata, spec), reason, now))

    async def _find_job(self, name: str) -> Job | None:
        try:
            return await self._catalog.get(name)
        except NotFound, Invalid, Corrupt:
            return None

    def _stalled_step_of(self, workflow: str) -> str:
        """Return a run below a workflow's run that holds it up, or "".

        A step that waits for an executor does so only if no other step is active.
        """
        waiting, is_active = "", False
        for entry in self._runs_below(workflow):
            status = entry.view.status
            if status.is_blocked or status.state == "LOST":
                return run_id_of(entry)
            if status.state == "PENDING" and not status.attempt:
                waiting = waiting or run_id_of(entry)
            elif not entry.view.spec.is_workflow:
                is_active = True
        return "" if is_active else waiting

    def _runs_below(self, workflow: str) -> Iterator[Entry[RunSummary]]:
        for entry in self._dispatcher.runs.select("parent", workflow):
            yield entry
            yield from self._runs_below(run_id_of(entry))


async def _admit_run(
    catalog: JobCatalog, job: Job, user: User, given: Mapping[str, str]
) -> RunArguments:
    """Authorize a run and validate its arguments, also for the jobs of a workflow's steps."""
    arguments = await catalog.admit(job, user, given)
    if job.spec.steps:
        await catalog.admit_steps(job, user, arguments)
    return arguments


async def _obstacle(catalog: JobCatalog, schedule: ScheduleSpec) -> str:
    """Return why a schedule's run could not start, or ""."""
    await asyncio.sleep(0)  # cached reads never suspend
    job, arguments = await catalog.get(schedule.job), schedule.arguments
    try:
        given = {**arguments.plain, **catalog.open(arguments.secret)}
        await _admit_run(catalog, job, schedule.owner, given)
        unset = await catalog.unset_secrets(schedule.job)
    except (Invalid, Denied, Corrupt) as error:
        return error.message
    if not unset:
        return ""
    return f"secret {unset[0].name} has no value: set it with `{unset[0].command}`"
