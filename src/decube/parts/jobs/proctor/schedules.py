"""Proctor's routes about schedules.

A schedule of Proctor is one of DeCube whose name is a number. The number follows from the job and
its arguments, so that the store refuses a second schedule with the same ones.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final

import msgspec
from litestar import delete, get, post
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.kit.errors import AlreadyExists, Invalid, NotFound
from decube.parts.jobs.notifications.rules import check_receivers
from decube.parts.jobs.proctor.answers import (
    BAD_REQUEST,
    CONFLICT,
    CREATED,
    NO_CONTENT,
    NOT_FOUND,
    OK,
    json,
    text,
)
from decube.parts.jobs.proctor.dialects import ProctorSchedule
from decube.parts.jobs.proctor.rest import NO_NUMBER
from decube.parts.jobs.schedules.recurrence import parse_cron
from decube.parts.jobs.schedules.service import ScheduleChange
from decube.parts.jobs.types import Notification
from decube.serving.rest.permissions import needs

if TYPE_CHECKING:
    from litestar.handlers import HTTPRouteHandler

    from decube.parts.jobs.proctor.dialects import Dialect
    from decube.parts.jobs.schedules.types import Schedule
    from decube.parts.jobs.services import JobServices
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
        receivers = _check(wanted)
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


def _check(wanted: ProctorSchedule) -> tuple[Notification, ...]:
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
