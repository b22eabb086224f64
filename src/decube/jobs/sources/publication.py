"""Stages the jobs and schedules of a commit, or the removal of a source.

Each change passes the service that a user's request would, with the source's owner as its author.
So a source gets every validation and authorization, and the first error leaves nothing behind.
"""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from decube.access.permissions import Attributes, Permission
from decube.jobs.definitions.secrets import JOB_SECRETS
from decube.jobs.definitions.step_warnings import message_warnings, step_warnings
from decube.jobs.namespaces import GLOBAL, beside, namespace_of, short_name
from decube.jobs.schedules.runs import QueueSubmitter
from decube.jobs.schedules.service import ScheduleChange
from decube.jobs.schedules.types import ScheduleSpec
from decube.jobs.sources.contents import DEFINITIONS_MAX, errors_of
from decube.jobs.types import Origin
from decube.kit.errors import Conflict, Exhausted, Invalid, NotFound
from decube.store.types import Delete, KeyRange, Txn

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection

    from decube.access.permissions import Verb
    from decube.access.users import User
    from decube.jobs.api.rest.schedules import ScheduleCreation
    from decube.jobs.api.services import JobServices
    from decube.jobs.choices.service import ChoiceService
    from decube.jobs.schedules.types import Schedule
    from decube.jobs.sources.contents import Contents, JobDefinition
    from decube.jobs.sources.types import Source
    from decube.jobs.types import Job
    from decube.objects.staging import StagedWrites


class _Owned(NamedTuple):
    """The stored jobs and schedules of a source, also those that have left its repository."""

    jobs: list[Job]
    schedules: list[Schedule]


class Publication:
    """The changes that `user` makes through one source. `actions` lists them for the audit log."""

    def __init__(
        self,
        services: JobServices,
        choices: ChoiceService,
        stage: StagedWrites,
        source: str,
        user: User,
    ) -> None:
        self.actions: list[Attributes] = []
        self.left: list[str] = []
        self.warnings: list[str] = []
        self._services = services
        self._source = source
        self._user = user
        self._stage = stage
        self._jobs = services.jobs.for_source(source, stage)
        catalog = services.catalog.cached()
        catalog.get = self._jobs.get
        self._runs = QueueSubmitter(services.runs, catalog, services.dispatcher)
        self._schedules = services.schedules.for_source(source, stage, self._runs)
        self._schedules.admit_choices = choices.with_jobs(self._jobs.get).admit_stored

    async def publish(self, source: Source, commit: str, contents: Contents) -> None:
        """Stage a commit. Deletions come first, so that nothing can go on naming a deleted job."""
        owned, spec = await self._read_owned(), source.spec
        for schedule in owned.schedules:
            if (own := schedule.metadata.name) not in contents.schedules:
                await self._drop_schedule(own, is_deleted=spec.prune, is_released=False)
        for job in owned.jobs:
            if job.metadata.name not in contents.jobs:
                await self._drop_job(job, is_deleted=spec.prune, is_released=False)
        if len(self.left) + len(contents.jobs) + len(contents.schedules) > DEFINITIONS_MAX:
            raise Exhausted(
                f"a source has at most {DEFINITIONS_MAX} jobs and schedules, with the "
                f"{len(self.left)} that have left its repository: prune those"
            )
        for name, definition in contents.jobs.items():
            file = f"{spec.path}/{definition.file}".removeprefix("/")
            with errors_of(f"{definition.file}, job {short_name(name)}"):
                await self._publish_job(name, definition, spec.adopt)
                origin = Origin(self._source, commit, file, contents.scripts)
                await self._jobs.set_origin(name, origin)
            warnings = (*step_warnings(definition.spec.steps), *message_warnings(definition.spec))
            self.warnings += (f"{definition.file}: {warning}" for warning in warnings)
        for name, (creation, file) in contents.schedules.items():
            with errors_of(f"{file}, schedule {short_name(name)}"):
                await self._publish_schedule(name, creation, spec.adopt)

    async def remaining(self, left: Collection[str]) -> tuple[str, ...]:
        """Return those of the objects that have `left` which users have not deleted or changed."""
        owned = await self._read_owned() if left else _Owned([], [])
        names = {f"job/{job.metadata.name}" for job in owned.jobs}
        names |= {f"schedule/{schedule.metadata.name}" for schedule in owned.schedules}
        return tuple(name for name in left if name in names)

    async def withdraw(self, *, is_deleted: bool) -> None:
        """Stage the release of all that the source has published, or its deletion."""
        owned = await self._read_owned()
        for schedule in owned.schedules:
            await self._drop_schedule(
                schedule.metadata.name, is_deleted=is_deleted, is_released=True
            )
        for job in owned.jobs:
            await self._drop_job(job, is_deleted=is_deleted, is_released=True)

    async def _publish_job(self, name: str, job: JobDefinition, adopt: Collection[str]) -> None:
        stored, author = await _find(self._jobs.get, name), self._user
        if stored is None:
            self._authorize("create", "jobs", name)
            await self._jobs.create(name, job.spec, job.labels, author=author)
            return
        origin = stored.origin
        if not self._owns(stored):
            manager = origin.source if origin and origin.state == "managed" else ""
            _require_adoption(name, manager, adopt)
        self._authorize("update", "jobs", name)
        version = str(stored.metadata.resource_version)
        await self._jobs.update(name, job.spec, job.labels, resource_version=version, author=author)

    async def _publish_schedule(
        self, name: str, creation: ScheduleCreation, adopt: Collection[str]
    ) -> None:
        stored, user = await _find(self._schedules.get, name), self._user
        change = _with_defaults(name, creation)
        if stored is None:
            self._authorize("create", "schedules", name)
            stored = await self._schedules.create(name, change, user)
        elif self._is_current(stored, change):
            # An update would skip a launch time that is due now. The job can have changed, though.
            self._services.access.authorize(user, Permission("update", "schedules"), name)
            await self._runs.authorize(stored.spec.job, user)
            arguments = await self._runs.admit(user, stored.spec.job, {}, stored.spec.arguments)
            stored = replace(stored, spec=replace(stored.spec, arguments=arguments))
        else:
            if stored.spec.source != self._source:
                _require_adoption(name, stored.spec.manager, adopt)
            self._authorize("update", "schedules", name)
            version = stored.metadata.resource_version
            stored = await self._schedules.update(name, change, user, expected=version)
        if stored.spec.arguments.secret:
            raise Invalid("a secret parameter does not belong in Git: give the job a secret")

    def _is_current(self, schedule: Schedule, change: ScheduleChange) -> bool:
        spec, user = schedule.spec, self._user
        return (
            (spec.manager, spec.user, spec.groups) == (self._source, user.name, user.groups)
            and spec.method == user.method
            and change.applied_to(spec) == spec
            and change.arguments == spec.arguments.plain
        )

    async def _drop_job(self, job: Job, *, is_deleted: bool, is_released: bool) -> None:
        name, origin, version = job.metadata.name, job.origin, job.metadata.resource_version
        if is_deleted:
            self._authorize("delete", "jobs", name)
            # Here its secrets need no condition of their own, of which a commit has few.
            secrets = KeyRange(JOB_SECRETS.checked_key(GLOBAL, name))
            await self._stage.txn(Txn(success=(Delete(secrets),)))
            await self._jobs.delete(name, resource_version=str(version))
        elif origin is not None:
            self.left.append(f"job/{name}")
            await self._jobs.set_origin(
                name, replace(origin, state="released" if is_released else "left"), expected=version
            )

    async def _drop_schedule(self, name: str, *, is_deleted: bool, is_released: bool) -> None:
        if is_deleted:
            self._authorize("delete", "schedules", name)
            await self._schedules.delete(name)
        else:
            self.left.append(f"schedule/{name}")
            await self._schedules.disown(name, is_released=is_released)

    def _authorize(self, verb: Verb, resource: str, name: str) -> None:
        permission = Permission(verb, resource)
        # As for a request: `resourceNames` cannot allow a creation.
        checked = name.removesuffix(short_name(name)) if verb == "create" else name
        self._services.access.authorize(self._user, permission, checked)
        self.actions.append(Attributes(permission, namespace_of(name), short_name(name)))

    def _owns(self, job: Job) -> bool:
        origin = job.origin
        return origin is not None and origin.source == self._source and origin.state != "released"

    async def _read_owned(self) -> _Owned:
        owned, namespace = _Owned([], []), namespace_of(self._source)
        token = ""
        while True:
            jobs = await self._services.jobs.list(namespace=namespace, continue_token=token)
            owned.jobs.extend(filter(self._owns, jobs.items))
            if not (token := jobs.continue_token):
                break
        while True:
            page = await self._services.schedules.list(0, token, namespace=namespace)
            owned.schedules.extend(item for item in page.items if item.spec.source == self._source)
            if not (token := page.continue_token):
                return owned


async def _find[T](get: Callable[[str], Awaitable[T]], name: str) -> T | None:
    try:
        return await get(name)
    except NotFound:
        return None


def _require_adoption(name: str, manager: str, patterns: Collection[str]) -> None:
    """Raise `Conflict` unless a source may take over an object that is not its own."""
    if manager:
        raise Conflict(f"it is managed by source {manager}: remove it there first", reason="Taken")
    if not any(fnmatchcase(short_name(name), pattern) for pattern in patterns):
        raise Conflict(
            f"it exists, and is not from this source: rename it, or take it over with `--adopt "
            f"{short_name(name)}` in `decube jobs sources update`",
            reason="Taken",
        )


def _with_defaults(name: str, creation: ScheduleCreation) -> ScheduleChange:
    """Return the change that also resets absent fields. Without `paused`, users decide that."""
    fields = {field: getattr(creation, field) for field in ScheduleChange.__struct_fields__}
    for field in ("time_zone", "overlap", "catch_up_seconds", "machines"):
        if fields[field] is UNSET:
            fields[field] = getattr(ScheduleSpec(), field)
    fields |= {"arguments": fields["arguments"] or {}, "job": beside(name, fields["job"])}
    return ScheduleChange(**fields)
