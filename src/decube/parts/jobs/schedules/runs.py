"""What schedules need from runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

import msgspec
from msgspec.structs import replace

from decube.model.names import Name, Namespace
from decube.parts.jobs.runs.storage import RUNS, is_absent
from decube.parts.jobs.runs.types import RunRequest
from decube.parts.jobs.schedules.types import Arguments
from decube.parts.jobs.types import Notification

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.access.users import User
    from decube.model.metadata import ResourceVersion
    from decube.objects.companions import Companions
    from decube.parts.jobs.definitions.catalog import Catalogue
    from decube.parts.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.parts.jobs.runs.service import Runs
    from decube.parts.jobs.schedules.runs import ScheduledRun


class ScheduledRun(msgspec.Struct, frozen=True, kw_only=True):
    """A run of a schedule. With `is_alone` it waits until no other one of them runs."""

    id: Name
    job: str
    arguments: Arguments
    schedule: str
    scheduled_at: str
    is_alone: bool = False
    notify: tuple[Notification, ...] = ()


class RunSubmitter(Protocol):
    """The service of runs."""

    async def check(
        self, user: User, job: str, arguments: Mapping[str, str], kept: Arguments
    ) -> Arguments:
        """Check whether a user may run a job with these arguments and those that were `kept`.

        Returns all of them. Raises `NotFound` without the job, `Invalid` and `Denied`.
        """
        ...

    def new_id(self) -> Name:
        """Return the id for a new run."""
        ...

    async def queue(self, user: User, run: ScheduledRun, *, companions: Companions) -> None:
        """Queue a run in one transaction with `companions`.

        Raises like `check`, and `Conflict` if one of the conditions fails.
        """
        ...

    async def unfinished(self, schedule: str, seen: ResourceVersion) -> Sequence[Name]:
        """Return the unfinished runs of a schedule, with all that were queued up to a version."""
        ...

    async def cancel(self, run_id: Name, by: User) -> None:
        """Cancel a run, if it is unfinished."""
        ...


# MERGED Runs as schedules see them.


class RunsForSchedules:
    """Implements `schedules.runs.Runs`."""

    def __init__(self, runs: Runs, catalogue: Catalogue, dispatcher: Dispatcher) -> None:
        self._runs = runs
        self._catalogue = catalogue
        self._dispatcher = dispatcher
        self.new_id = runs.new_id

    async def check(
        self, user: User, job: str, arguments: Mapping[str, str], kept: Arguments
    ) -> Arguments:
        """Check whether a user may run a job with these arguments and those that were kept."""
        found = await self._catalogue.get(job)
        given = {**kept.plain, **self._catalogue.open(kept.secret), **arguments}
        secret = (await self._catalogue.check(found, user, given)).secret
        # Without defaults: each run gets those that the job has then.
        plain = {name: value for name, value in given.items() if name not in secret}
        hidden = {name: value for name, value in given.items() if name in secret}
        return Arguments(plain, await self._catalogue.seal(hidden))

    async def queue(self, user: User, run: ScheduledRun, *, companions: Companions) -> None:
        """Queue a run in one transaction with `companions`."""
        secret = self._catalogue.open(run.arguments.secret)
        request = RunRequest(
            job=run.job,
            arguments={**run.arguments.plain, **secret},
            schedule=run.schedule,
            scheduled_at=run.scheduled_at,
            is_alone=run.is_alone,
            notify=run.notify,
        )
        # The schedule must not name a run that another server made with the same id.
        is_new = is_absent(RUNS.key(Namespace(""), run.id))
        companions = replace(companions, compares=(*companions.compares, is_new))
        await self._runs.queue(user, request, run_id=run.id, companions=companions)

    async def unfinished(self, schedule: str, seen: ResourceVersion) -> Sequence[Name]:
        """Return the unfinished runs of a schedule, with all that were queued up to a version."""
        return await self._dispatcher.unfinished(schedule, seen)

    async def cancel(self, run_id: Name, by: User) -> None:
        """Cancel a run, if it is unfinished."""
        await self._runs.cancel(run_id, by)
