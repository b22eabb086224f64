"""The interface through which schedules queue and cancel runs, and its implementation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

import msgspec
from msgspec.structs import replace

from decube.model.names import Name, Namespace
from decube.parts.jobs.runs.storage import RUNS, is_absent
from decube.parts.jobs.runs.types import RunRequest
from decube.parts.jobs.schedules.types import StoredArguments
from decube.parts.jobs.types import Notification

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.access.users import User
    from decube.model.metadata import ResourceVersion
    from decube.objects.objects import Companions
    from decube.parts.jobs.definitions.catalog import JobCatalog
    from decube.parts.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.parts.jobs.runs.service import RunService


class ScheduledRun(msgspec.Struct, frozen=True, kw_only=True):
    """A run to queue for a schedule. With `is_alone`, it waits for the schedule's other runs."""

    id: Name
    job: str
    arguments: StoredArguments
    schedule: str
    scheduled_at: str
    is_alone: bool = False
    notify: tuple[Notification, ...] = ()


class RunSubmitter(Protocol):
    """The operations on runs that schedules need."""

    async def admit(
        self, user: User, job: str, arguments: Mapping[str, str], kept: StoredArguments
    ) -> StoredArguments:
        """Authorize a user to run a job, and validate new arguments merged with stored ones.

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


class QueueSubmitter:
    """The `RunSubmitter` that uses the real run queue."""

    def __init__(self, runs: RunService, catalog: JobCatalog, dispatcher: Dispatcher) -> None:
        self._runs = runs
        self._catalog = catalog
        self._dispatcher = dispatcher
        self.new_id = runs.new_id

    async def admit(
        self, user: User, job: str, arguments: Mapping[str, str], kept: StoredArguments
    ) -> StoredArguments:
        """Authorize a user to run a job, and validate new arguments merged with stored ones."""
        definition = await self._catalog.get(job)
        given = {**kept.plain, **self._catalog.open(kept.secret), **arguments}
        secret = (await self._catalog.admit(definition, user, given)).secret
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
            schedule=run.schedule,
            scheduled_at=run.scheduled_at,
            is_alone=run.is_alone,
            notify=run.notify,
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
