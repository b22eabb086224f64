"""Decides against which namespace and name a request about jobs is authorized, for all APIs.

A request without a namespace is authorized cluster-wide, so a RoleBinding never reaches a global
job. A request for a run is authorized in the namespace of that run. A rule with `resourceNames`
applies to a run if it has the run's id, or the name of its job.

A user who may not see a run gets the denial for an unknown id, which names no namespace and no job.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Attributes, Permission
from decube.access.users import ADMINISTRATORS
from decube.jobs.definitions.service_accounts import names_account
from decube.jobs.namespaces import beside, namespace_of, short_name
from decube.jobs.runs.dispatch.queue import run_key
from decube.jobs.runs.ids import is_run_id
from decube.kit.errors import Corrupt, Denied, NotFound, Unauthenticated
from decube.model.names import ALL_NAMESPACES

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.access.users import User
    from decube.jobs.definitions.catalog import JobCatalog
    from decube.jobs.runs.dispatch.summary import RunSummary
    from decube.jobs.runs.storage import RunStorage
    from decube.jobs.runs.types import Run, RunSpec
    from decube.objects.cache import Cache

_GET_RUNS: Final = Permission("get", "runs")
_CREATE_RUNS: Final = Permission("create", "runs")


class JobAuthorization:
    """Finds the attributes that the REST and gRPC servers then check, and record for audit."""

    def __init__(
        self, guard: Guard, storage: RunStorage, runs: Cache[RunSummary], catalog: JobCatalog
    ) -> None:
        self._guard = guard
        self._storage = storage
        self._runs = runs
        self._catalog = catalog

    @staticmethod
    def in_namespace(declared: Attributes, namespace: str) -> Attributes:
        """Return the attributes of a request that names its namespace. `*` is cluster-wide."""
        scope = "" if namespace == ALL_NAMESPACES else namespace
        return Attributes(declared.permission, scope, declared.name)

    def may_depend_on_job(self, user: User, action: Attributes) -> bool:
        """Return whether a role for single jobs could allow what is denied for all."""
        guard = self._guard
        return not self._allows(user, action) and guard.allows_any_object(user, action.permission)

    def for_job(self, user: User, action: Attributes, job: str) -> Attributes:
        """Return the attributes of a request that concerns only the runs of one job."""
        of_job = Attributes(action.permission, action.namespace, short_name(job))
        is_needed = job and not self._allows(user, action) and self._allows(user, of_job)
        return of_job if is_needed else action

    async def for_run(self, user: User, declared: Attributes, run_id: str) -> Attributes:
        """Return the attributes of a request for a run, or for the steps below it."""
        guard, permissions = self._guard, (declared.permission, _GET_RUNS)
        if not guard.is_on or not any(guard.allows_any_object(user, held) for held in permissions):
            return declared
        job = await self._job_of(run_id)
        action = self.for_job(user, self.in_namespace(declared, namespace_of(job)), job)
        reading = self.for_job(user, Attributes(_GET_RUNS, namespace_of(job), run_id), job)
        return action if self._allows(user, action) or self._allows(user, reading) else declared

    async def authorize_read(self, user: User, resource: str, run_id: str) -> None:
        """Check that a user may read a run, or its subresource. Raises `Denied`."""
        await self.authorize_run(user, Permission("get", resource), run_id)

    async def authorize_run(self, user: User, permission: Permission, run_id: str) -> None:
        """Check a permission for a run, as for a request that names it. Raises `Denied`."""
        self.check(user, await self.for_run(user, Attributes(permission, name=run_id), run_id))

    def authorize_job(self, user: User, permission: Permission, job: str) -> None:
        """Check a permission for the runs of a job. Raises `Denied`."""
        self.check(user, self.for_job(user, Attributes(permission, namespace_of(job)), job))

    def check(self, user: User, action: Attributes) -> None:
        """Raise `Denied` unless a user's roles allow an action."""
        self._guard.check(user, action)

    async def authorize_log(self, user: User, run_id: str) -> None:
        """Raise `Denied` if a run's log is restricted to groups that the user is not in.

        The job's current restriction applies. Without one, that of the run's start still does.
        """
        if ADMINISTRATORS in user.groups or not is_run_id(run_id):
            return
        spec = (await self._storage.get(run_id)).spec
        await self._require_log_groups(user, spec.job, spec.log_groups, "logs")

    async def authorize_files(self, user: User, run_id: str) -> None:
        """Raise `Denied` unless a user may have the content of a run's result files.

        Files are not masked. So they are restricted like logs, and those of a run with secrets are
        only for users who could run its job. Steps pass files on, so the whole workflow counts.
        """
        if ADMINISTRATORS in user.groups or not is_run_id(run_id):
            return
        spec = (await self._outermost(await self._storage.get(run_id))).spec
        named = {beside(spec.job, name): job.spec for name, job in spec.step_jobs.items()}
        restrictions = {name: job.log_groups for name, job in named.items()}
        for job, groups in (restrictions | {spec.job: spec.log_groups}).items():
            await self._require_log_groups(user, job, groups, "files")
        if not _has_secrets(spec):
            return
        may_run = Attributes(_CREATE_RUNS, namespace_of(spec.job), short_name(spec.job))
        try:
            self._guard.check(user, may_run)
            for job in (spec.job, *named):
                await self._catalog.authorize(job, user)
        except Denied as error:
            raise Denied(
                f"{user.name} may not read the files of job {spec.job}: they can contain its "
                "secrets, so only users who may run it can",
                user=user.name,
            ) from error

    async def _require_log_groups(
        self, user: User, job: str, at_start: tuple[str, ...], content: str
    ) -> None:
        groups = at_start
        with suppress(NotFound):
            if job:
                groups = (await self._catalog.get(job)).spec.log_groups or at_start
        if groups and set(groups).isdisjoint(user.groups):
            raise Denied(
                f"{user.name} may not read the {content} of job {job}: only members of "
                f"{', '.join(groups)} may",
                user=user.name,
            )

    async def _outermost(self, run: Run) -> Run:
        with suppress(NotFound):  # the history can have dropped a workflow
            while run.spec.parent:
                run = await self._storage.get(run.spec.parent)
        return run

    async def _job_of(self, run_id: str) -> str:
        """Return the job of a run, which never changes; "" if the run is unknown."""
        if not is_run_id(run_id):
            return ""
        if (entry := self._runs.get(run_key(run_id))) is not None:
            return entry.view.spec.job
        with suppress(NotFound, Corrupt):
            return (await self._storage.get(run_id)).spec.job
        return ""

    def _allows(self, user: User, action: Attributes) -> bool:
        try:
            self._guard.check(user, action)
        except Denied, Unauthenticated:
            return False
        return True


def _has_secrets(run: RunSpec) -> bool:
    """Return whether a run or one of its steps gets a secret or a token, or may have got one."""
    is_incomplete = run.is_recreated or bool(run.parent)
    accounts = (run.task.service_account, *(step.service_account for step in run.steps))
    jobs = (job.spec for job in run.step_jobs.values())
    return (
        is_incomplete
        or any((*run.secret_names, *accounts))
        or any(job.env_vars.secrets or names_account(job) for job in jobs)
    )
