"""The REST routes of sources: `/api/v1/jobsources`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final, Literal

import msgspec
from msgspec import UNSET, UnsetType

from decube.jobs.api.rest.actions import REVIEW, Actions, actions_of, check_route
from decube.jobs.api.rest.authentication import JobNamespace, ListedNamespace
from decube.jobs.namespaces import namespace_of, qualify
from decube.jobs.sources.service import SourceChange
from decube.jobs.sources.types import RESOURCE, Source, SourceSettings, SyncFailure
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.parameters import ContinueToken, Limit, Path, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post, put

if TYPE_CHECKING:
    from decube.jobs.api.authorization import JobAuthorization
    from decube.jobs.sources.service import SourceService

_SOURCES: Final = "/api/v1/jobsources"
_SOURCE: Final = "/api/v1/jobsources/{name}"
_WAIT_S_MAX: Final = 60
_WRITE_ERRORS: Final = (404, 409, *STORE_ERRORS)

SourceName = Annotated[str, Path("The source's name.", example="runbooks")]
WaitSeconds = Annotated[
    int,
    Query("Respond when the sync has ended, or after this many seconds.", maximum=_WAIT_S_MAX),
]
DeleteJobs = Annotated[bool, Query("Also delete its schedules, and its jobs with their secrets.")]


class SourceCreation(SourceChange, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The request body that adds a source: `name`, `url`, and other fields of an update."""

    name: str


class SourceView(SourceSettings, frozen=True, kw_only=True, omit_defaults=False):
    """A source as the API returns it, without its token or key. It publishes as `user`.

    `commit` is published since `synced_at`. The latest sync ended at `checked_at`, and has changed
    nothing if it has a `failure`. `left` names what is kept although the repository has lost it.
    """

    name: str
    namespace: str | UnsetType = UNSET
    state: Literal["Pending", "Synced", "Failed"]
    has_credential: bool
    user: str
    commit: str
    synced_at: str
    checked_at: str
    failure: SyncFailure | None
    jobs: tuple[str, ...]
    schedules: tuple[str, ...]
    left: tuple[str, ...]
    warnings: tuple[str, ...]
    created_at: str
    resource_version: str


class SourceFound(msgspec.Struct, frozen=True):
    """The response with one source."""

    source: SourceView


class SourceList(msgspec.Struct, frozen=True):
    """A page of sources. `continue` is the token of the next one, or "".

    `unreadable` is the number of omitted keys whose value is not a source, and `unreadable_names`
    contains the first of them.
    """

    jobsources: list[SourceView]
    count: int
    continue_token: str = msgspec.field(name="continue", default="")
    unreadable: int = 0
    unreadable_names: tuple[str, ...] = ()


def source_view_of(source: Source) -> SourceView:
    """Convert a stored source to its API representation."""
    meta, spec, status = source.metadata, source.spec, source.status
    return SourceView(
        **{field: getattr(spec, field) for field in SourceSettings.__struct_fields__},
        name=meta.name,
        namespace=namespace_of(meta.name) or UNSET,
        state="Pending" if source.is_pending else "Failed" if status.failure else "Synced",
        has_credential=bool(spec.credential),
        user=spec.user,
        commit=status.commit,
        synced_at=status.synced_at,
        checked_at=status.checked_at,
        failure=status.failure,
        jobs=status.jobs,
        schedules=status.schedules,
        left=status.left,
        warnings=status.warnings,
        created_at=meta.creation_timestamp,
        resource_version=str(meta.resource_version),
    )


class SourceRoutes:
    """The handlers of the routes that manage sources."""

    def __init__(self, sources: SourceService, authorization: JobAuthorization) -> None:
        self._sources = sources
        self._authorization = authorization

    @get(_SOURCES, needs("list", RESOURCE), errors=(410, *STORE_ERRORS))
    async def list_job_sources(
        self, limit: Limit = 0, continue_token: ContinueToken = "", namespace: ListedNamespace = ""
    ) -> SourceList:
        """List the Git repositories that jobs come from."""
        page = await self._sources.list(limit, continue_token, namespace=namespace)
        views = [source_view_of(source) for source in page.items]
        return SourceList(
            views, len(views), page.continue_token, page.unreadable, page.unreadable_names
        )

    @post(
        _SOURCES,
        needs("create", RESOURCE),
        # Without `jobs.git.allowed_networks`, this example connects nowhere.
        example={"name": "runbooks", "url": "https://localhost/ops/runbooks.git", "path": "jobs"},
        status=201,
        errors=_WRITE_ERRORS,
    )
    async def create_job_source(
        self,
        scope: Scope,
        body: SourceCreation,
        namespace: JobNamespace = "",
        wait: WaitSeconds = 0,
    ) -> SourceFound:
        """Keep the jobs and schedules of a Git repository in sync.

        They are published with the rights of the user of this request.
        """
        set_object(scope, body.name)
        source = await self._sources.create(qualify(namespace, body.name), body, user_of(scope))
        return await self._respond(source, wait)

    @get(_SOURCE, needs("get", RESOURCE, name="name"), errors=(404, *STORE_ERRORS))
    async def get_job_source(
        self, name: SourceName, namespace: JobNamespace = "", wait: WaitSeconds = 0
    ) -> SourceFound:
        """Read a source, and the result of its latest sync."""
        return await self._respond(await self._sources.get(qualify(namespace, name)), wait)

    @put(
        _SOURCE,
        needs("update", RESOURCE, name="name"),
        example={"ref": "main"},
        errors=_WRITE_ERRORS,
    )
    async def update_job_source(
        self,
        scope: Scope,
        name: SourceName,
        body: SourceChange,
        namespace: JobNamespace = "",
        wait: WaitSeconds = 0,
    ) -> SourceFound:
        """Change fields of a source, and sync it.

        Absent fields are unchanged. It then publishes with the rights of the user of this request.
        """
        source = await self._sources.update(qualify(namespace, name), body, user_of(scope))
        return await self._respond(source, wait)

    @post(f"{_SOURCE}/sync", needs("create", f"{RESOURCE}/sync", name="name"), errors=_WRITE_ERRORS)
    async def sync_job_source(
        self, name: SourceName, namespace: JobNamespace = "", wait: WaitSeconds = 0
    ) -> SourceFound:
        """Fetch and publish a source now.

        Its `state` is `Pending` until the leader has done so.
        """
        source = await self._sources.request_sync(qualify(namespace, name))
        return await self._respond(source, wait)

    @get(f"{_SOURCE}/actions", REVIEW, errors=STORE_ERRORS)
    async def list_job_source_actions(
        self, scope: Scope, name: SourceName, namespace: JobNamespace = ""
    ) -> Actions:
        """Say whether the user may `sync` a source."""

        async def sync() -> None:
            route = SourceRoutes.sync_job_source
            check_route(self._authorization, user_of(scope), route, namespace, name)

        return await actions_of({"sync": sync})

    @delete(_SOURCE, needs("delete", RESOURCE, name="name"), errors=(409, *STORE_ERRORS))
    async def delete_job_source(
        self,
        scope: Scope,
        name: SourceName,
        *,
        namespace: JobNamespace = "",
        delete_jobs: DeleteJobs = False,
    ) -> Deleted:
        """Remove a source.

        Its jobs and schedules stay at their commit, and users can change them.
        """
        name, user = qualify(namespace, name), user_of(scope)
        return Deleted(await self._sources.delete(name, user, deletes_jobs=delete_jobs))

    async def _respond(self, source: Source, wait_s: int) -> SourceFound:
        return SourceFound(source_view_of(await self._sources.wait_until_synced(source, wait_s)))
