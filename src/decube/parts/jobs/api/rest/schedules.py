"""Bodies of requests and responses about schedules."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec
from litestar import delete, get, post, put
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.kit.errors import Invalid
from decube.parts.jobs.schedules.service import ScheduleChange
from decube.parts.jobs.schedules.types import Overlap
from decube.serving.rest.access import set_object
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.parameters import read_query
from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_count
from decube.serving.rest.responses import Deleted, json_response

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from datetime import datetime

    from litestar.handlers import HTTPRouteHandler

    from decube.access.users import User
    from decube.parts.jobs.schedules.service import ScheduleService
    from decube.parts.jobs.schedules.types import Schedule
SCHEDULES: Final = "/api/v1/schedules"
SCHEDULE: Final = f"{SCHEDULES}/{{name:str}}"
LIST_PARAMETERS: Final = ("limit", "continue", "next")
NEXT_TIMES: Final = 5
NEXT_TIMES_MAX: Final = 200
_AT_ONCE: Final = 20
"""Next times of a list that are computed before other requests get a turn."""
_changes = BodyReader(ScheduleChange)


class ScheduleCreation(ScheduleChange, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A schedule to create: `name`, `job`, and either `cron` or `at`."""

    name: str


class ScheduleView(msgspec.Struct, frozen=True, kw_only=True):
    """A schedule. Secret arguments are not shown.

    `next` has the next times, with the offset of the time zone. `last_time` is the latest time that
    was decided: it has a run, or a reason why there is none.
    """

    name: str
    job: str
    cron: str
    time_zone: str
    at: str
    arguments: dict[str, str]
    overlap: Overlap
    catch_up_seconds: int
    paused: bool
    user: str
    next: list[str]
    last_time: str
    last_run: str
    last_reason: str
    created_at: str
    updated_at: str
    resource_version: str


class ScheduleFound(msgspec.Struct, frozen=True):
    """One schedule."""

    schedule: ScheduleView


class ScheduleList(msgspec.Struct, frozen=True):
    """A page of schedules. `continue` is the token of the next one, or "".

    `unreadable` is the number of omitted keys whose value is not a schedule, and `unreadable_names`
    contains the first of them.
    """

    schedules: list[ScheduleView]
    count: int
    continue_token: str = msgspec.field(name="continue", default="")
    unreadable: int = 0
    unreadable_names: tuple[str, ...] = ()


class ScheduleTriggered(msgspec.Struct, frozen=True):
    """The id of the new run."""

    id: str


def schedule_view_of(schedule: Schedule, upcoming: Sequence[datetime]) -> ScheduleView:
    """Return the flat form of a schedule with its next times."""
    meta, spec, status = schedule.metadata, schedule.spec, schedule.status
    return ScheduleView(
        name=meta.name,
        job=spec.job,
        cron=spec.cron,
        time_zone=spec.time_zone,
        at=spec.at,
        arguments=spec.arguments.plain,
        overlap=spec.overlap,
        catch_up_seconds=spec.catch_up_seconds,
        paused=spec.paused,
        user=spec.user,
        next=[moment.isoformat(timespec="seconds") for moment in upcoming],
        last_time=status.last_time,
        last_run=status.last_run,
        last_reason=status.last_reason,
        created_at=meta.creation_timestamp,
        updated_at=meta.update_timestamp,
        resource_version=str(meta.resource_version),
    )


# MERGED The routes of schedules: `/api/v1/schedules`, `/api/v1/schedules/NAME`, and actions below it.


_OK, _CREATED = 200, 201
_creations = BodyReader(ScheduleCreation)


class ScheduleRoutes:
    """Request handlers. `user_of` returns the user of a request, or refuses it."""

    def __init__(self, schedules: ScheduleService, user_of: Callable[[Scope], User]) -> None:
        self._schedules = schedules
        self._user_of = user_of

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        change = needs("update", "schedules", name="name")
        return [
            get(SCHEDULES, opt=needs("list", "schedules"))(self.list_schedules),
            post(SCHEDULES, opt=needs("create", "schedules"))(self.create_schedule),
            get(SCHEDULE, opt=needs("get", "schedules", name="name"))(self.get_schedule),
            put(SCHEDULE, opt=change)(self.update_schedule),
            delete(SCHEDULE, status_code=_OK, opt=needs("delete", "schedules", name="name"))(
                self.delete_schedule
            ),
            post(f"{SCHEDULE}/pause", status_code=_OK, opt=change)(self.pause_schedule),
            post(f"{SCHEDULE}/resume", status_code=_OK, opt=change)(self.resume_schedule),
            post(f"{SCHEDULE}/trigger", opt=needs("create", "runs"))(self.trigger_schedule),
        ]

    async def list_schedules(self, scope: Scope) -> ASGIApp:
        """Read a page of schedules, each with its next times."""
        self._user_of(scope)
        parameters = read_query(scope, LIST_PARAMETERS)
        page = await self._schedules.list(
            read_count(parameters, "limit"), parameters.get("continue", "")
        )
        count = read_count(parameters, "next") or 1
        if count > NEXT_TIMES_MAX:
            raise Invalid(f"next is above {NEXT_TIMES_MAX}", field="next")
        views: list[ScheduleView] = []
        for schedule in page.items:
            if len(views) * count % _AT_ONCE < count:
                await asyncio.sleep(0)
            views.append(schedule_view_of(schedule, self._schedules.next_times(schedule, count)))
        listed = ScheduleList(
            views, len(views), page.continue_token, page.unreadable, page.unreadable_names
        )
        return json_response(_OK, listed)

    async def create_schedule(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Create a schedule."""
        user = self._user_of(scope)
        read_query(scope, ())
        creation = await _creations.read_large(scope, body)
        set_object(scope, creation.name)
        return self._answer(await self._schedules.create(creation.name, creation, user), _CREATED)

    async def get_schedule(self, scope: Scope) -> ASGIApp:
        """Read a schedule."""
        self._user_of(scope)
        read_query(scope, ())
        return self._answer(await self._schedules.get(_name(scope)))

    async def update_schedule(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Change fields of a schedule."""
        user = self._user_of(scope)
        read_query(scope, ())
        change = await _changes.read_large(scope, body)
        return self._answer(await self._schedules.update(_name(scope), change, user))

    async def delete_schedule(self, scope: Scope) -> ASGIApp:
        """Delete a schedule."""
        self._user_of(scope)
        read_query(scope, ())
        return json_response(_OK, Deleted(await self._schedules.delete(_name(scope))))

    async def pause_schedule(self, scope: Scope) -> ASGIApp:
        """Start no runs until the schedule is resumed."""
        return await self._set_paused(scope, paused=True)

    async def resume_schedule(self, scope: Scope) -> ASGIApp:
        """Start runs again."""
        return await self._set_paused(scope, paused=False)

    async def trigger_schedule(self, scope: Scope) -> ASGIApp:
        """Start a run now."""
        user = self._user_of(scope)
        read_query(scope, ())
        run_id = await self._schedules.trigger(_name(scope), user)
        set_object(scope, run_id)
        return json_response(_CREATED, ScheduleTriggered(run_id))

    async def _set_paused(self, scope: Scope, *, paused: bool) -> ASGIApp:
        self._user_of(scope)
        read_query(scope, ())
        return self._answer(await self._schedules.set_paused(_name(scope), paused=paused))

    def _answer(self, schedule: Schedule, status: int = _OK) -> ASGIApp:
        upcoming = self._schedules.next_times(schedule, NEXT_TIMES)
        return json_response(status, ScheduleFound(schedule_view_of(schedule, upcoming)))


def _name(scope: Scope) -> str:
    name: str = scope["path_params"]["name"]
    return name
