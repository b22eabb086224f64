"""The REST routes that say what the user may do with a job, a run or a schedule.

An action is checked as its request would be: with the permission that its route declares, and then
by its service. So every user may ask, and learns no more than from trying.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.permissions import Attributes
from decube.jobs.api.rest.authentication import JobNamespace
from decube.jobs.api.rest.files import FileRoutes
from decube.jobs.api.rest.jobs import JobName
from decube.jobs.api.rest.logs import LogRoutes
from decube.jobs.api.rest.runs import RunId, RunRoutes
from decube.jobs.api.rest.schedules import ScheduleName, ScheduleRoutes
from decube.jobs.api.rest.steps import StepRoutes
from decube.jobs.namespaces import qualify
from decube.jobs.runs.ids import validate_run_id
from decube.jobs.runs.states import awaited_approvals
from decube.jobs.workflows.approvals import authorize_decision
from decube.kit.errors import Conflict, Denied, Invalid, NotFound
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import STORE_ERRORS, get, permission_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.access.users import User
    from decube.jobs.api.authorization import JobAuthorization
    from decube.jobs.api.services import JobServices
    from decube.jobs.runs.types import Run
    from decube.serving.rest.routing import Handler

    Check = Callable[[], Awaitable[object]]

REVIEW: Final = needs("create", "selfsubjectaccessreviews", group="authorization.k8s.io")
_REJECTIONS: Final = (Denied, NotFound, Conflict, Invalid)


class Actions(msgspec.Struct, frozen=True):
    """The actions that the user may take now, and the reason against each of the others."""

    allowed: list[str]
    denied: dict[str, str]


class ActionRoutes:
    """The handlers that list the actions of the user."""

    def __init__(self, services: JobServices) -> None:
        self._services = services
        self._authorization = services.authorization

    @get("/api/v1/jobs/{name}/actions", REVIEW, errors=STORE_ERRORS)
    async def list_job_actions(
        self, scope: Scope, name: JobName, namespace: JobNamespace = ""
    ) -> Actions:
        """Say whether the user may `run` a job."""
        user, job = user_of(scope), qualify(namespace, name)

        async def run() -> None:
            self._authorization.authorize_job(user, permission_of(RunRoutes.create_run), job)
            await self._services.runs.authorize(job, user)

        return await actions_of({"run": run})

    @get("/api/v1/runs/{id}/actions", REVIEW, errors=STORE_ERRORS)
    async def list_run_actions(self, scope: Scope, run_id: RunId) -> Actions:
        """Say what the user may do with a run.

        The actions are `read`, `read_log`, `download_files`, `cancel`, `retry`,
        `retry_from_failed`, `retry_from_step`, and for each step that awaits approval
        `approve/STEP` and `reject/STEP`.
        """
        run = _RunChecks(self._services, user_of(scope), validate_run_id(run_id))
        return await actions_of(run.checks() | await run.decisions())

    @get("/api/v1/schedules/{name}/actions", REVIEW, errors=STORE_ERRORS)
    async def list_schedule_actions(
        self, scope: Scope, name: ScheduleName, namespace: JobNamespace = ""
    ) -> Actions:
        """Say whether the user may `trigger`, `pause` and `resume` a schedule."""
        user, schedule = user_of(scope), qualify(namespace, name)
        services = self._services

        async def trigger() -> None:
            check_route(self._authorization, user, ScheduleRoutes.trigger_schedule, namespace)
            await services.runs.authorize((await services.schedules.get(schedule)).spec.job, user)

        async def pause() -> None:
            check_route(self._authorization, user, ScheduleRoutes.pause_schedule, namespace, name)

        async def resume() -> None:
            check_route(self._authorization, user, ScheduleRoutes.resume_schedule, namespace, name)
            await services.schedules.get_authorized(schedule, user)

        return await actions_of({"trigger": trigger, "pause": pause, "resume": resume})


class _RunChecks:
    """The checks of one user's actions on one run."""

    def __init__(self, services: JobServices, user: User, run_id: str) -> None:
        self._services = services
        self._user = user
        self._id = run_id

    def checks(self) -> dict[str, Check]:
        return {
            "read": self._read,
            "read_log": self._read_log,
            "download_files": self._download_files,
            "cancel": lambda: self._require(RunRoutes.cancel_run),
            "retry": self._retry,
            "retry_from_failed": lambda: self._retry(is_from_failed=True),
            "retry_from_step": lambda: self._retry(is_from_step=True),
        }

    async def decisions(self) -> dict[str, Check]:
        """Return the checks of approvals. Only a reader of the run learns their names."""
        try:
            run = await self._read()
        except Denied, NotFound:
            return {}
        routes = {"approve": StepRoutes.approve_step, "reject": StepRoutes.reject_step}
        return {
            f"{decision}/{step}": partial(self._decide, route, run, step)
            for step in awaited_approvals(run)
            for decision, route in routes.items()
        }

    async def _read(self) -> Run:
        await self._require(StepRoutes.list_run_steps)
        return await self._services.runs.get(self._id)

    async def _read_log(self) -> None:
        await self._require(LogRoutes.get_run_log)
        await self._services.authorization.authorize_log(self._user, self._id)

    async def _download_files(self) -> None:
        await self._require(FileRoutes.download_run_file)
        await self._services.authorization.authorize_files(self._user, self._id)

    async def _retry(self, *, is_from_failed: bool = False, is_from_step: bool = False) -> None:
        await self._require(RunRoutes.retry_run)
        run = await self._services.workflows.get_retryable(
            self._id, self._user, is_from_failed=is_from_failed, is_from_step=is_from_step
        )
        await self._services.runs.authorize(run.spec.job, self._user)

    async def _decide(self, route: Handler, run: Run, step: str) -> None:
        await self._require(route)
        authorize_decision(run, step, self._user)

    async def _require(self, route: Handler) -> None:
        await self._services.authorization.authorize_run(self._user, permission_of(route), self._id)


def check_route(
    authorization: JobAuthorization, user: User, route: Handler, namespace: str, name: str = ""
) -> None:
    """Raise `Denied` unless a user has the permission that a route declares."""
    declared = Attributes(permission_of(route), name=name)
    authorization.check(user, authorization.in_namespace(declared, namespace))


async def actions_of(checks: Mapping[str, Check]) -> Actions:
    """Run the check of each action, and sort the actions by its result."""
    actions = Actions([], {})
    for name, check in checks.items():
        try:
            await check()
        except _REJECTIONS as error:
            actions.denied[name] = error.message
        else:
            actions.allowed.append(name)
    return actions
