"""The REST routes of schedules: `/api/v1/schedules`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from msgspec import UNSET, UnsetType

from decube.jobs.api.rest.authentication import JobNamespace, ListedNamespace
from decube.jobs.api.rest.runs import IdempotencyKey, choice_view_of
from decube.jobs.namespaces import namespace_of, qualify
from decube.jobs.schedules.recurrence import cron_step_warnings
from decube.jobs.schedules.service import ScheduleChange, ScheduleService
from decube.jobs.schedules.types import Overlap, Schedule
from decube.jobs.types import MachineChoice
from decube.kit.errors import Invalid
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.parameters import ContinueToken, Limit, Path, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post, put

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime

NEXT_TIMES: Final = 5
"""The number of launch times in the response for a single schedule."""
NEXT_TIMES_MAX: Final = 200
_TIMES_PER_YIELD: Final = 20
"""A list request yields to the event loop after computing this many launch times."""
_EXAMPLE: Final = {"cron": "0 3 * * *", "time_zone": "Europe/Berlin"}
_UPDATE: Final = needs("update", "schedules", name="name")

ScheduleName = Annotated[str, Path("The schedule's name.", example="nightly")]
NextCount = Annotated[
    int,
    Query(
        "The number of next times of each schedule; 0 means 1.", name="next", maximum=NEXT_TIMES_MAX
    ),
]
NextDays = Annotated[
    int, Query("Leave out next times beyond so many days, except the first; 0 means no limit.")
]


class ScheduleCreation(ScheduleChange, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The request body that creates a schedule: `name`, `job`, and either `cron` or `at`."""

    name: str


class ScheduleView(msgspec.Struct, frozen=True, kw_only=True):
    """A schedule as the API returns it, without its secret arguments.

    `next` lists the next launch times, with the offset of the time zone. `last_time` is the latest
    launch time, which has either `last_run` or, if it was skipped, `last_reason`.

    `skipped_count` counts the times that `overlap` skipped while an earlier run was executing.
    `missed_count` counts all other times without a run; these are failed runs in the history.
    A schedule from Git has the `source` that manages it.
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
    skipped_count: int
    missed_count: int
    last_missed_time: str
    last_missed_reason: str
    created_at: str
    updated_at: str
    resource_version: str
    namespace: str | UnsetType = UNSET
    machines: MachineChoice | UnsetType = UNSET
    source: str | UnsetType = UNSET


class ScheduleFound(msgspec.Struct, frozen=True, omit_defaults=True):
    """The response with one schedule, and any `warnings` about its cron expression."""

    schedule: ScheduleView
    warnings: tuple[str, ...] = ()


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
    """The response to triggering a schedule: the id of the new run."""

    id: str


def format_times(times: Sequence[datetime]) -> list[str]:
    """Format launch times for the API, with the offsets of their time zone."""
    return [time.isoformat(timespec="seconds") for time in times]


def schedule_view_of(schedule: Schedule, upcoming: list[str]) -> ScheduleView:
    """Convert a stored schedule and its next launch times to the API representation."""
    meta, spec, status = schedule.metadata, schedule.spec, schedule.status
    return ScheduleView(
        name=meta.name,
        namespace=namespace_of(meta.name) or UNSET,
        source=spec.manager or UNSET,
        job=spec.job,
        cron=spec.cron,
        time_zone=spec.time_zone,
        at=spec.at,
        arguments=spec.arguments.plain,
        overlap=spec.overlap,
        catch_up_seconds=spec.catch_up_seconds,
        machines=choice_view_of(spec.machines),
        paused=spec.is_paused,
        user=spec.user,
        next=upcoming,
        last_time=status.last_time,
        last_run=status.last_run,
        last_reason=status.last_reason,
        skipped_count=status.skipped_count,
        missed_count=status.missed_count,
        last_missed_time=status.last_missed_time,
        last_missed_reason=status.last_missed_reason,
        created_at=meta.creation_timestamp,
        updated_at=meta.update_timestamp,
        resource_version=str(meta.resource_version),
    )


class ScheduleRoutes:
    """The handlers of the schedule routes."""

    def __init__(self, schedules: ScheduleService) -> None:
        self._schedules = schedules

    @get("/api/v1/schedules", needs("list", "schedules"), errors=(410, *STORE_ERRORS))
    async def list_schedules(
        self,
        limit: Limit = 0,
        continue_token: ContinueToken = "",
        next_count: NextCount = 0,
        next_days: NextDays = 0,
        namespace: ListedNamespace = "",
    ) -> ScheduleList:
        """List schedules."""
        page = await self._schedules.list(limit, continue_token, namespace=namespace)
        count = next_count or 1
        if count > NEXT_TIMES_MAX:
            raise Invalid(f"next is above {NEXT_TIMES_MAX}", field="next")
        views: list[ScheduleView] = []
        times: dict[tuple[object, ...], list[str]] = {}  # many schedules have the same timing
        for schedule in page.items:
            if len(views) * count % _TIMES_PER_YIELD < count:
                await asyncio.sleep(0)
            spec = schedule.spec
            if (timing := (spec.cron, spec.at, spec.time_zone, spec.is_paused)) not in times:
                times[timing] = format_times(self._schedules.next_times(schedule, count, next_days))
            views.append(schedule_view_of(schedule, times[timing]))
        return ScheduleList(
            views, len(views), page.continue_token, page.unreadable, page.unreadable_names
        )

    @post(
        "/api/v1/schedules",
        needs("create", "schedules"),
        example={"name": "nightly", "job": "hello", "arguments": {"name": "Ann"}, **_EXAMPLE},
        status=201,
        errors=(404, 409, *STORE_ERRORS),
    )
    async def create_schedule(
        self, scope: Scope, body: ScheduleCreation, namespace: JobNamespace = ""
    ) -> ScheduleFound:
        """Create a schedule that runs a job.

        `cron` has five fields or is a macro like `@daily`, evaluated in `time_zone`. `at` is the
        date of a single run. The response lists the next launch times.
        """
        set_object(scope, body.name)
        name = qualify(namespace, body.name)
        return self._to_response(await self._schedules.create(name, body, user_of(scope)))

    @get(
        "/api/v1/schedules/{name}",
        needs("get", "schedules", name="name"),
        errors=(404, *STORE_ERRORS),
    )
    async def get_schedule(self, name: ScheduleName, namespace: JobNamespace = "") -> ScheduleFound:
        """Read a schedule."""
        return self._to_response(await self._schedules.get(qualify(namespace, name)))

    @put("/api/v1/schedules/{name}", _UPDATE, example=_EXAMPLE, errors=(404, 409, *STORE_ERRORS))
    async def update_schedule(
        self, scope: Scope, name: ScheduleName, body: ScheduleChange, namespace: JobNamespace = ""
    ) -> ScheduleFound:
        """Change fields of a schedule.

        Absent fields are unchanged. Its runs then belong to the user of this request.
        """
        name = qualify(namespace, name)
        return self._to_response(await self._schedules.update(name, body, user_of(scope)))

    @delete(
        "/api/v1/schedules/{name}",
        needs("delete", "schedules", name="name"),
        errors=(409, *STORE_ERRORS),
    )
    async def delete_schedule(self, name: ScheduleName, namespace: JobNamespace = "") -> Deleted:
        """Delete a schedule.

        Its runs are kept.
        """
        return Deleted(await self._schedules.delete(qualify(namespace, name)))

    @post("/api/v1/schedules/{name}/pause", _UPDATE, errors=(404, 409, *STORE_ERRORS))
    async def pause_schedule(
        self, scope: Scope, name: ScheduleName, namespace: JobNamespace = ""
    ) -> ScheduleFound:
        """Pause a schedule."""
        name = qualify(namespace, name)
        schedule = await self._schedules.set_paused(name, user_of(scope), paused=True)
        return self._to_response(schedule)

    @post("/api/v1/schedules/{name}/resume", _UPDATE, errors=(404, 409, *STORE_ERRORS))
    async def resume_schedule(
        self, scope: Scope, name: ScheduleName, namespace: JobNamespace = ""
    ) -> ScheduleFound:
        """Resume a schedule.

        Launch times during the pause are not caught up.
        """
        name = qualify(namespace, name)
        schedule = await self._schedules.set_paused(name, user_of(scope), paused=False)
        return self._to_response(schedule)

    @post(
        "/api/v1/schedules/{name}/trigger",
        needs("create", "runs"),
        status=201,
        errors=(404, 409, *STORE_ERRORS),
    )
    async def trigger_schedule(
        self,
        scope: Scope,
        name: ScheduleName,
        namespace: JobNamespace = "",
        idempotency_key: IdempotencyKey = "",
    ) -> ScheduleTriggered:
        """Start a run of a schedule now.

        `overlap` applies: by default, only if no earlier run is unfinished.
        """
        run_id = await self._schedules.trigger(
            qualify(namespace, name), user_of(scope), idempotency_key
        )
        set_object(scope, run_id)
        return ScheduleTriggered(run_id)

    def _to_response(self, schedule: Schedule) -> ScheduleFound:
        upcoming = format_times(self._schedules.next_times(schedule, NEXT_TIMES))
        return ScheduleFound(
            schedule_view_of(schedule, upcoming), cron_step_warnings(schedule.spec.cron)
        )
