"""Description of the routes about schedules for the OpenAPI document."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.jobs.api.rest import schedules
from decube.parts.jobs.api.rest.schedules import NEXT_TIMES_MAX
from decube.parts.jobs.schedules.service import ScheduleChange
from decube.serving.rest.operations import BODY_ERRORS, Operation, json_of
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routes import Description
from decube.serving.rest.routing import STORE_ERRORS

if TYPE_CHECKING:
    from decube.serving.rest.parameters import Schema

_ROOT: Final = "/api/v1/schedules"
_ONE: Final = f"{_ROOT}/{{name}}"
_EXAMPLE: Final = {"cron": "0 3 * * *", "time_zone": "Europe/Berlin"}

_NEXT: Final[Schema] = {
    "name": "next",
    "in": "query",
    "description": "The number of next times of each schedule; 0 means 1.",
    "schema": {"type": "integer", "minimum": 0, "maximum": NEXT_TIMES_MAX},
}

SCHEDULE_ROUTES: Final = Description(
    operations=(
        Operation(
            method="get",
            path=_ROOT,
            name="listSchedules",
            summary="List schedules",
            parameters=("limit", "continue", "next"),
            answers=json_of(schedules.ScheduleList),
            errors=(410, *STORE_ERRORS),
        ),
        Operation(
            method="post",
            path=_ROOT,
            name="createSchedule",
            summary="Run a job at certain times",
            description=(
                "`cron` has five fields or is a word like `@daily`, in the clock of `time_zone`. "
                "`at` is the date of a single run. The response has the next times."
            ),
            body=schedules.ScheduleCreation,
            example={"name": "nightly", "job": "hello", "arguments": {"name": "Ann"}, **_EXAMPLE},
            status=201,
            answers=json_of(schedules.ScheduleFound),
            errors=(404, 409, *BODY_ERRORS, *STORE_ERRORS),
        ),
        Operation(
            method="get",
            path=_ONE,
            name="getSchedule",
            summary="Read a schedule",
            parameters=("schedule_name",),
            answers=json_of(schedules.ScheduleFound),
            errors=(404, *STORE_ERRORS),
        ),
        Operation(
            method="put",
            path=_ONE,
            name="updateSchedule",
            summary="Change fields of a schedule",
            description="Absent fields stay. Its runs then belong to the user of this request.",
            parameters=("schedule_name",),
            body=ScheduleChange,
            example=_EXAMPLE,
            answers=json_of(schedules.ScheduleFound),
            errors=(404, 409, *BODY_ERRORS, *STORE_ERRORS),
        ),
        Operation(
            method="delete",
            path=_ONE,
            name="deleteSchedule",
            summary="Delete a schedule",
            description="Its runs stay.",
            parameters=("schedule_name",),
            answers=json_of(Deleted),
            errors=(409, *STORE_ERRORS),
        ),
        Operation(
            method="post",
            path=f"{_ONE}/pause",
            name="pauseSchedule",
            summary="Pause a schedule",
            parameters=("schedule_name",),
            answers=json_of(schedules.ScheduleFound),
            errors=(404, 409, *STORE_ERRORS),
        ),
        Operation(
            method="post",
            path=f"{_ONE}/resume",
            name="resumeSchedule",
            summary="Resume a schedule",
            description="The times of the pause are not caught up.",
            parameters=("schedule_name",),
            answers=json_of(schedules.ScheduleFound),
            errors=(404, 409, *STORE_ERRORS),
        ),
        Operation(
            method="post",
            path=f"{_ONE}/trigger",
            name="triggerSchedule",
            summary="Start a run of a schedule now",
            description="`overlap` applies: by default, only if no earlier run is unfinished.",
            parameters=("schedule_name",),
            status=201,
            answers=json_of(schedules.ScheduleTriggered),
            errors=(404, 409, *STORE_ERRORS),
        ),
    ),
    parameters={
        "next": _NEXT,
        "schedule_name": {
            "name": "name",
            "in": "path",
            "required": True,
            "description": "The schedule's name.",
            "schema": {"type": "string"},
            "example": "nightly",
        },
    },
    types=(
        ScheduleChange,
        schedules.ScheduleCreation,
        schedules.ScheduleFound,
        schedules.ScheduleList,
        schedules.ScheduleTriggered,
        schedules.ScheduleView,
    ),
)
