"""Proctor's routes for schedules, in API versions 1 and 2.

A Proctor schedule is a DeCube schedule with a numeric name. The number is a hash of the job and its
arguments, so the store rejects a duplicate, as Proctor does.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.jobs.compat.proctor.messages import (
    BAD_REQUEST,
    CONFLICT,
    CREATED,
    NO_CONTENT,
    NOT_FOUND,
    OK,
    decode_body,
    json_response,
    text_response,
)
from decube.jobs.compat.proctor.rest import NOT_A_NUMBER, proctor_delete, proctor_get, proctor_post
from decube.jobs.definitions.validation import validate_receivers
from decube.jobs.namespaces import GLOBAL, qualify
from decube.jobs.schedules.recurrence import parse_cron
from decube.jobs.schedules.service import ScheduleChange
from decube.jobs.types import Job, Notification
from decube.kit.errors import AlreadyExists, Invalid, NotFound
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.permissions import needs

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.jobs.api.services import JobServices
    from decube.jobs.schedules.types import Schedule
    from decube.serving.rest.routing import Endpoint

_TAGS, _GROUP = "proctor/tags", "proctor/group"
_SECONDS_FIELD: Final = "0 "
"""Proctor's cron expressions begin with a field for seconds."""
_ID_BITS: Final = 63


class ProctorScheduleRoutes:
    """The HTTP handlers for schedules in one version of Proctor's API."""

    def __init__(self, services: JobServices, dialect: ScheduleDialect) -> None:
        self._services = services
        self._dialect = dialect
        self._user_of = services.access.user_of
        self._schedules = services.schedules

    def endpoints(self) -> list[Endpoint]:
        """Return the schedule routes under this API version's path."""
        collection = self._dialect.path
        path = f"{collection}/{{name}}"
        return [
            proctor_post(collection, needs("create", "schedules")).bind(self.create),
            proctor_get(collection, needs("list", "schedules")).bind(self.list_schedules),
            proctor_get(path, needs("get", "schedules", name="name")).bind(self.get_schedule),
            proctor_delete(path, needs("delete", "schedules", name="name")).bind(self.remove),
        ]

    async def create(self, scope: Scope, body: bytes) -> ASGIApp:
        """Create a schedule."""
        try:
            return await self._create_schedule(scope, body)
        except Invalid as error:
            return self._text_response(BAD_REQUEST, error.message)

    async def _create_schedule(self, scope: Scope, body: bytes) -> ASGIApp:
        user = self._user_of(scope)
        requested = self._dialect.read(body)
        receivers = _validate_schedule(requested)
        try:
            job = await self._services.jobs.get(qualify(GLOBAL, requested.job_name))
        except Invalid, NotFound:
            return self._text_response(NOT_FOUND, "Metadata not found")
        arguments = requested.args
        change = ScheduleChange(job=requested.job_name, cron=requested.cron, arguments=arguments)
        try:
            schedule = await self._schedules.create(
                _schedule_name(job, arguments),
                change,
                user,
                annotations={_TAGS: requested.tags, _GROUP: requested.group},
                notify=receivers,
            )
        except AlreadyExists:
            return self._text_response(CONFLICT, "Schedule job name and args duplicate is found")
        return json_response(CREATED, self._to_response_body(schedule))

    async def list_schedules(self, scope: Scope) -> ASGIApp:
        """Read the schedules that are not paused."""
        self._user_of(scope)
        views = [
            self._to_response_body(schedule)
            async for schedule in self._schedules.scan()
            if schedule.metadata.name.isdigit() and not schedule.spec.is_paused
        ]
        return json_response(OK, views) if views else self._text_response(NO_CONTENT)

    async def get_schedule(self, scope: Scope, name: str) -> ASGIApp:
        """Read a schedule."""
        self._user_of(scope)
        if not (name.isascii() and name.isdigit()):
            return self._text_response(BAD_REQUEST, NOT_A_NUMBER)
        try:
            return json_response(OK, self._to_response_body(await self._schedules.get(name)))
        except Invalid, NotFound:
            return self._text_response(NOT_FOUND, "Schedule list is not found")

    async def remove(self, scope: Scope, name: str) -> ASGIApp:
        """Delete a schedule."""
        self._user_of(scope)
        if not (name.isascii() and name.isdigit()):
            return self._text_response(BAD_REQUEST, NOT_A_NUMBER)
        await self._schedules.delete(name)
        return self._text_response(OK, "Schedule delete is successful", name)

    def _to_response_body(self, schedule: Schedule) -> object:
        return self._dialect.view(_to_proctor_schedule(schedule))

    def _text_response(self, status: int, message: str = "", name: str = "") -> ASGIApp:
        """Return a plain-text response, worded as this version of Proctor's API words it."""
        return text_response(
            status, self._dialect.messages.get(message, message).replace("{id}", name)
        )


def _validate_schedule(requested: ProctorSchedule) -> tuple[Notification, ...]:
    """Validate a schedule in Proctor's order, and return its mail receivers. Raises `Invalid`."""
    if not requested.tags:
        raise Invalid("Schedule tag(s) are missing")
    try:
        parse_cron(requested.cron, "UTC")
    except Invalid as error:
        raise Invalid("Schedule cron format is invalid") from error
    emails = requested.notification_emails.split(",")
    receivers = tuple(Notification("mail", to=email.strip()) for email in emails)
    try:
        validate_receivers(receivers, ())
    except Invalid as error:
        raise Invalid("Email is invalid") from error
    if not requested.group:
        raise Invalid("Schedule group is missing")
    return receivers


def _schedule_name(job: Job, arguments: dict[str, str]) -> str:
    """Derive a schedule's numeric id from its job and its non-secret arguments."""
    secret = {parameter.name for parameter in job.spec.env_vars.args if parameter.secret}
    plain = sorted((name, value) for name, value in arguments.items() if name not in secret)
    digest = hashlib.sha256(msgspec.json.encode((job.metadata.name, plain))).digest()
    return str(int.from_bytes(digest[:8], "big") >> (64 - _ID_BITS))


def _to_proctor_schedule(schedule: Schedule) -> ProctorSchedule:
    meta, spec = schedule.metadata, schedule.spec
    return ProctorSchedule(
        id=int(meta.name),
        job_name=spec.job,
        args=spec.arguments.plain,
        tags=meta.annotations.get(_TAGS, ""),
        cron=f"{_SECONDS_FIELD}{spec.cron}",
        notification_emails=",".join(receiver.to for receiver in spec.notify),
        user_email=spec.user,
        group=meta.annotations.get(_GROUP, ""),
        enabled=not spec.is_paused,
        created_at=meta.creation_timestamp,
        updated_at=meta.update_timestamp,
    )


class ProctorSchedule(msgspec.Struct, frozen=True, rename="camel"):
    """A schedule in Proctor's API version 2. Emails and tags are comma-separated."""

    id: int = 0
    job_name: str = ""
    args: dict[str, str] = {}
    tags: str = ""
    cron: str = ""
    notification_emails: str = ""
    user_email: str = ""
    group: str = ""
    enabled: bool = True
    created_at: str = ""
    updated_at: str = ""


class ProctorScheduleV1(msgspec.Struct, frozen=True):
    """A schedule in Proctor's API version 1."""

    id: str = ""
    name: str = ""
    args: dict[str, str] = {}
    notification_emails: str = ""
    time: str = ""
    tags: str = ""
    group_name: str = ""


class ScheduleDialect(NamedTuple):
    """What differs between versions of Proctor's schedule API: path, encoding and messages."""

    path: str
    read: Callable[[bytes], ProctorSchedule]
    view: Callable[[ProctorSchedule], object]
    messages: Mapping[str, str]


def _decode_v2_schedule(body: bytes) -> ProctorSchedule:
    return decode_body(ProctorSchedule, body, "Malformed request")


def _decode_v1_schedule(body: bytes) -> ProctorSchedule:
    given = decode_body(ProctorScheduleV1, body, "Malformed request")
    return ProctorSchedule(
        job_name=given.name,
        args=given.args,
        tags=given.tags,
        cron=given.time,
        notification_emails=given.notification_emails,
        group=given.group_name,
    )


def _to_v1_schedule(schedule: ProctorSchedule) -> ProctorScheduleV1:
    return ProctorScheduleV1(
        id=str(schedule.id),
        name=schedule.job_name,
        args=schedule.args,
        notification_emails=schedule.notification_emails,
        time=schedule.cron,
        tags=schedule.tags,
        group_name=schedule.group,
    )


V2: Final = ScheduleDialect("/schedule", _decode_v2_schedule, lambda schedule: schedule, {})
V1: Final = ScheduleDialect(
    "/jobs/schedule",
    _decode_v1_schedule,
    _to_v1_schedule,
    {
        "Malformed request": "malformed request",
        "Schedule tag(s) are missing": "Tag(s) are missing",
        "Schedule cron format is invalid": "Cron expression invalid",
        "Email is invalid": "Provided invalid Email ID",
        "Schedule group is missing": "Group Name is missing",
        "Metadata not found": "proc name non existent",
        "Schedule job name and args duplicate is found": "provided duplicate combination of job "
        "name and args for scheduling",
        "Failed to translate path parameter to uint64": "Invalid Job ID",
        "Schedule list is not found": "Job not found",
        "Schedule delete is successful": "Successfully unscheduled Job ID: {id}",
    },
)
