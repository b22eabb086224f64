"""Proctor's routes about schedules.

A schedule of Proctor is one of DeCube whose name is a number. The number follows from the job and
its arguments, so that the store refuses a second schedule with the same ones.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from litestar import delete, get, post
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.kit.errors import AlreadyExists, Invalid, NotFound
from decube.parts.jobs.compat.proctor.messages import (
    BAD_REQUEST,
    CONFLICT,
    CREATED,
    NO_CONTENT,
    NOT_FOUND,
    OK,
    decoded,
    json,
    text,
)
from decube.parts.jobs.compat.proctor.rest import NO_NUMBER
from decube.parts.jobs.definitions.validation import check_receivers
from decube.parts.jobs.schedules.recurrence import parse_cron
from decube.parts.jobs.schedules.service import ScheduleChange
from decube.parts.jobs.types import Notification
from decube.serving.rest.permissions import needs

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from litestar.handlers import HTTPRouteHandler

    from decube.parts.jobs.api.services import JobServices
    from decube.parts.jobs.schedules.types import Schedule
    from decube.parts.jobs.types import Job

_TAGS, _GROUP = "proctor/tags", "proctor/group"
_SECONDS: Final = "0 "
"""Proctor's own expressions begin with the second."""
_ID_BITS: Final = 63


class ProctorScheduleRoutes:
    """Request handlers for one version."""

    def __init__(self, services: JobServices, dialect: Dialect) -> None:
        self._services = services
        self._dialect = dialect
        self._user_of = services.access.user_of
        self._schedules = services.schedules

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        every = self._dialect.path
        path = f"{every}/{{name:str}}"
        remove = needs("delete", "schedules", name="name")
        return [
            post(every, opt=needs("create", "schedules"))(self.create),
            get(every, opt=needs("list", "schedules"))(self.list_all),
            get(path, opt=needs("get", "schedules", name="name"))(self.get_one),
            delete(path, status_code=OK, opt=remove)(self.remove),
        ]

    async def create(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Create a schedule."""
        try:
            return await self._create(scope, body)
        except Invalid as error:
            return self._text(BAD_REQUEST, error.message)

    async def _create(self, scope: Scope, body: bytes) -> ASGIApp:
        user = self._user_of(scope)
        wanted = self._dialect.read(body)
        receivers = _validate_schedule(wanted)
        try:
            job = await self._services.jobs.get(wanted.job_name)
        except (Invalid, NotFound):
            return self._text(NOT_FOUND, "Metadata not found")
        arguments = wanted.args
        change = ScheduleChange(job=wanted.job_name, cron=wanted.cron, arguments=arguments)
        try:
            schedule = await self._schedules.create(
                _name_of(job, arguments),
                change,
                user,
                annotations={_TAGS: wanted.tags, _GROUP: wanted.group},
                notify=receivers,
            )
        except AlreadyExists:
            return self._text(CONFLICT, "Schedule job name and args duplicate is found")
        return json(CREATED, self._view(schedule))

    async def list_all(self, scope: Scope) -> ASGIApp:
        """Read the schedules that are not paused."""
        self._user_of(scope)
        found: list[object] = []
        token = ""
        while True:
            page = await self._schedules.list(continue_token=token)
            found += [
                self._view(each)
                for each in page.items
                if each.metadata.name.isdigit() and not each.spec.paused
            ]
            token = page.continue_token
            if not token:
                return json(OK, found) if found else self._text(NO_CONTENT)

    async def get_one(self, scope: Scope) -> ASGIApp:
        """Read a schedule."""
        self._user_of(scope)
        name = scope["path_params"]["name"]
        if not (name.isascii() and name.isdigit()):
            return self._text(BAD_REQUEST, NO_NUMBER)
        try:
            return json(OK, self._view(await self._schedules.get(name)))
        except (Invalid, NotFound):
            return self._text(NOT_FOUND, "Schedule list is not found")

    async def remove(self, scope: Scope) -> ASGIApp:
        """Delete a schedule."""
        self._user_of(scope)
        name = scope["path_params"]["name"]
        if not (name.isascii() and name.isdigit()):
            return self._text(BAD_REQUEST, NO_NUMBER)
        await self._schedules.delete(name)
        return self._text(OK, "Schedule delete is successful", name)

    def _view(self, schedule: Schedule) -> object:
        return self._dialect.view(_view_of(schedule))

    def _text(self, status: int, message: str = "", name: str = "") -> ASGIApp:
        """Return a text of version 2, or what the other version has for it."""
        return text(status, self._dialect.texts.get(message, message).replace("{id}", name))


def _validate_schedule(wanted: ProctorSchedule) -> tuple[Notification, ...]:
    """Check a schedule in Proctor's order, and return who gets mail. Raises `Invalid`."""
    if not wanted.tags:
        raise Invalid("Schedule tag(s) are missing")
    try:
        parse_cron(wanted.cron, "UTC")
    except Invalid as error:
        raise Invalid("Schedule cron format is invalid") from error
    emails = wanted.notification_emails.split(",")
    receivers = tuple(Notification("mail", to=email.strip()) for email in emails)
    try:
        check_receivers(receivers, ())
    except Invalid as error:
        raise Invalid("Email is invalid") from error
    if not wanted.group:
        raise Invalid("Schedule group is missing")
    return receivers


def _name_of(job: Job, arguments: dict[str, str]) -> str:
    """Return the id of a schedule. Nobody can find out secret arguments from it."""
    secret = {each.name for each in job.spec.env_vars.args if each.secret}
    plain = sorted((name, value) for name, value in arguments.items() if name not in secret)
    digest = hashlib.sha256(msgspec.json.encode((job.metadata.name, plain))).digest()
    return str(int.from_bytes(digest[:8], "big") >> (64 - _ID_BITS))


def _view_of(schedule: Schedule) -> ProctorSchedule:
    meta, spec = schedule.metadata, schedule.spec
    return ProctorSchedule(
        id=int(meta.name),
        job_name=spec.job,
        args=spec.arguments.plain,
        tags=meta.annotations.get(_TAGS, ""),
        cron=f"{_SECONDS}{spec.cron}",
        notification_emails=",".join(each.to for each in spec.notify),
        user_email=spec.user,
        group=meta.annotations.get(_GROUP, ""),
        enabled=not spec.paused,
        created_at=meta.creation_timestamp,
        updated_at=meta.update_timestamp,
    )


# MERGED The two versions of Proctor's schedules: paths, fields and texts.


class ProctorSchedule(msgspec.Struct, frozen=True, rename="camel"):
    """A schedule of version 2. `notification_emails` and `tags` are separated by commas."""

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


class FirstSchedule(msgspec.Struct, frozen=True):
    """A schedule of version 1."""

    id: str = ""
    name: str = ""
    args: dict[str, str] = {}
    notification_emails: str = ""
    time: str = ""
    tags: str = ""
    group_name: str = ""


class Dialect(NamedTuple):
    """A version. `texts` has those that differ from version 2."""

    path: str
    read: Callable[[bytes], ProctorSchedule]
    view: Callable[[ProctorSchedule], object]
    texts: Mapping[str, str]


def _read_second(body: bytes) -> ProctorSchedule:
    return decoded(ProctorSchedule, body, "Malformed request")


def _read_first(body: bytes) -> ProctorSchedule:
    given = decoded(FirstSchedule, body, "Malformed request")
    return ProctorSchedule(
        job_name=given.name,
        args=given.args,
        tags=given.tags,
        cron=given.time,
        notification_emails=given.notification_emails,
        group=given.group_name,
    )


def _view_first(schedule: ProctorSchedule) -> FirstSchedule:
    return FirstSchedule(
        id=str(schedule.id),
        name=schedule.job_name,
        args=schedule.args,
        notification_emails=schedule.notification_emails,
        time=schedule.cron,
        tags=schedule.tags,
        group_name=schedule.group,
    )


SECOND: Final = Dialect("/schedule", _read_second, lambda schedule: schedule, {})
FIRST: Final = Dialect(
    "/jobs/schedule",
    _read_first,
    _view_first,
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
