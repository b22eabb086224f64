"""Bodies of requests and responses about jobs.

A job is flat: the fields of Octavius' `metadata.json` and those of `JobSpec`, beside its name and
labels. Requests refuse unknown fields at every level. Stored jobs keep those of newer releases.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, Literal

import msgspec
from litestar import delete, get, post, put
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope
from msgspec import UNSET, UnsetType

from decube.kit.errors import Invalid
from decube.model.names import shown
from decube.model.selector_text import parse_selector
from decube.parts.jobs.types import (
    EnvVars,
    Job,
    JobSpec,
    Notification,
    Parameter,
    Retries,
    SecretName,
)
from decube.serving.rest.access import set_object
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.parameters import read_query
from decube.serving.rest.permissions import needs
from decube.serving.rest.preconditions import CHECKS_CONDITIONS, read_condition
from decube.serving.rest.queries import read_count
from decube.serving.rest.responses import Deleted, Header, json_response

JOBS_PATH: Final = "/api/v1/jobs"
JOB_PATH: Final = "/api/v1/jobs/{name:str}"
_CONDITIONAL: Final = {CHECKS_CONDITIONS: True}


class JobParameter(Parameter, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A parameter. It reaches the job as an environment variable."""


class JobSecretName(SecretName, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A secret that the job needs."""


class JobRetries(Retries, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """How often a failed run is started again."""


class JobNotification(Notification, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A receiver that learns when a run of the job ends."""


class JobVariables(EnvVars, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The environment variables of a job."""

    secrets: tuple[JobSecretName, ...] = ()
    args: tuple[JobParameter, ...] = ()


class JobBody(JobSpec, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A job to publish. Absent fields have their defaults, also in an update.

    In an update, `name` must be that in the URL or absent. With `resource_version`, it succeeds
    only at that version. The last four fields are those of the server, and have no effect.
    """

    name: str = ""
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    env_vars: JobVariables = JobVariables()
    retries: JobRetries = JobRetries()
    notify: tuple[JobNotification, ...] = ()
    resource_version: str = ""
    created_at: str | UnsetType = UNSET
    updated_at: str | UnsetType = UNSET
    uid: str | UnsetType = UNSET
    generation: int | UnsetType = UNSET

    def spec(self) -> JobSpec:
        """Return what is stored: values of the stored types, which can be compared."""
        return msgspec.convert(msgspec.to_builtins(self), JobSpec)


class JobView(JobSpec, frozen=True, kw_only=True, omit_defaults=False):
    """A published job."""

    name: str
    labels: dict[str, str]
    created_at: str
    updated_at: str
    resource_version: str
    uid: str
    generation: int


class JobStored(msgspec.Struct, frozen=True):
    """A published job, after a write."""

    job: JobView
    success: Literal[True] = True


class JobFound(msgspec.Struct, frozen=True):
    """The requested job."""

    job: JobView
    found: Literal[True] = True


class JobList(msgspec.Struct, frozen=True):
    """A page of jobs at `resource_version`.

    `count` is the number on this page. `continue` is the token of the next page, or "".
    `unreadable` is the number of omitted keys whose value is not a job, and `unreadable_names`
    contains the first of them.
    """

    jobs: list[JobView]
    count: int
    resource_version: str
    continue_token: str = msgspec.field(name="continue", default="")
    unreadable: int = 0
    unreadable_names: tuple[str, ...] = ()


def job_view_of(job: Job) -> JobView:
    """Return the flat form of a job."""
    metadata = job.metadata
    return JobView(
        **msgspec.structs.asdict(job.spec),
        name=metadata.name,
        labels=metadata.labels,
        created_at=metadata.creation_timestamp,
        updated_at=metadata.update_timestamp,
        resource_version=str(metadata.resource_version),
        uid=metadata.uid,
        generation=metadata.generation,
    )


# MERGED The routes of jobs: `/api/v1/jobs` and `/api/v1/jobs/{name}`.

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from litestar.handlers import HTTPRouteHandler

    from decube.access.permissions import Verb
    from decube.parts.jobs.api.local_access import LocalAccess
    from decube.parts.jobs.definitions.service import DefinitionService
    from decube.parts.jobs.types import Job
    from decube.serving.rest.permissions import RoutePermission

    Unblock = Callable[[str], Awaitable[None]]


_OK, _CREATED = 200, 201
_bodies = BodyReader(JobBody)


class JobRoutes:
    """Request handlers. `unblock` lets the runs of a job try again that wait for its secrets."""

    def __init__(self, jobs: DefinitionService, access: LocalAccess, unblock: Unblock) -> None:
        self._jobs = jobs
        self._access = access
        self._unblock = unblock

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        return [
            get(JOBS_PATH, opt=needs("list", "jobs"))(self.list_jobs),
            post(JOBS_PATH, opt=needs("create", "jobs"))(self.create_job),
            get(JOB_PATH, opt=_of_job("get"))(self.get_job),
            put(JOB_PATH, opt={**_of_job("update"), **_CONDITIONAL})(self.update_job),
            delete(JOB_PATH, status_code=_OK, opt={**_of_job("delete"), **_CONDITIONAL})(
                self.delete_job
            ),
        ]

    async def list_jobs(self, scope: Scope) -> ASGIApp:
        """Read a page of jobs."""
        self._access.user_of(scope)
        parameters = read_query(scope, ("label_selector", "limit", "continue"))
        page = await self._jobs.list(
            parse_selector(parameters.get("label_selector", "")),
            limit=read_count(parameters, "limit"),
            continue_token=parameters.get("continue", ""),
        )
        jobs = [job_view_of(job) for job in page.items]
        return json_response(
            _OK,
            JobList(
                jobs,
                len(jobs),
                str(page.resource_version),
                page.continue_token,
                page.unreadable,
                page.unreadable_names,
            ),
        )

    async def get_job(self, scope: Scope) -> ASGIApp:
        """Read a job."""
        self._access.user_of(scope)
        read_query(scope, ())
        view = job_view_of(await self._jobs.get(scope["path_params"]["name"]))
        return json_response(_OK, JobFound(view), _etag(view))

    async def create_job(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Publish a job."""
        self._access.user_of(scope)
        read_query(scope, ())
        job = await _bodies.read_large(scope, body)
        set_object(scope, job.name)
        if not job.name:
            raise Invalid("name is required", field="name")
        if job.resource_version not in ("", "0"):
            raise Invalid(
                "resource_version must be empty: a new job has none", field="resource_version"
            )
        view = job_view_of(await self._jobs.create(job.name, job.spec(), job.labels))
        return json_response(_CREATED, JobStored(view), _etag(view))

    async def update_job(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Replace the definition of a job."""
        self._access.user_of(scope)
        parameters = read_query(scope, ("resource_version",))
        name, job = scope["path_params"]["name"], await _bodies.read_large(scope, body)
        if job.name not in ("", name):
            raise Invalid(
                f"name {shown(job.name)} differs from {shown(name)} in the URL: it cannot change",
                field="name",
            )
        condition = read_condition(
            scope, parameters.get("resource_version", ""), job.resource_version
        )
        spec = job.spec()

        async def write(version: str) -> Job:
            return await self._jobs.update(name, spec, job.labels, resource_version=version)

        view = job_view_of(await condition.write("job", partial(self._jobs.get, name), write))
        return json_response(_OK, JobStored(view), _etag(view))

    async def delete_job(self, scope: Scope) -> ASGIApp:
        """Delete a job with its secrets."""
        self._access.user_of(scope)
        name = scope["path_params"]["name"]
        parameters = read_query(scope, ("resource_version",))
        condition = read_condition(scope, parameters.get("resource_version", ""))

        async def write(version: str) -> bool:
            return await self._jobs.delete(name, resource_version=version)

        is_deleted = await condition.write("job", partial(self._jobs.get, name), write)
        # Runs that wait for a secret end now.
        await self._unblock(name)
        return json_response(_OK, Deleted(is_deleted))


def _of_job(verb: Verb) -> dict[str, RoutePermission]:
    return needs(verb, "jobs", name="name")


def _etag(view: JobView) -> Header:
    return (b"etag", f'"{view.resource_version}"'.encode())
