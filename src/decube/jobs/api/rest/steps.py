"""The REST routes of the steps of workflows: `/api/v1/runs/{id}/steps`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.jobs.api.rest.runs import RunId, RunView, run_view_of
from decube.jobs.workflows.approvals import Decision
from decube.jobs.workflows.views import StepView
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import STORE_ERRORS, get, post

if TYPE_CHECKING:
    from decube.jobs.api.services import JobServices
    from decube.jobs.runs.types import Run

_EXAMPLE: Final = {"comment": "checked on staging"}
StepName = Annotated[str, Path("The name of a step that is an approval.", example="approve")]


class StepDecision(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The request body that approves or rejects a step. The run keeps the `comment`.

    `values` are the arguments for the parameters of the approval. A rejection has none.
    """

    comment: str = ""
    values: dict[str, str] = {}


class RunSteps(msgspec.Struct, frozen=True):
    """A run with its steps, each after those that it needs. Only workflows have steps."""

    run: RunView
    steps: list[StepView]


async def run_steps_of(services: JobServices, run: Run) -> RunSteps:
    """Convert a stored run to its API representation with steps."""
    view = run_view_of(services.dispatcher.with_pending_reason(run))
    return RunSteps(view, await services.workflows.steps_of(run))


class StepRoutes:
    """The REST handlers that read, approve and reject the steps of workflows."""

    def __init__(self, services: JobServices) -> None:
        self._services = services

    @get("/api/v1/runs/{id}/steps", needs("get", "runs", name="id"), errors=(404, *STORE_ERRORS))
    async def list_run_steps(self, run_id: RunId) -> RunSteps:
        """Read the steps of a run.

        Each execution of a step is a run with its own id, log and files.
        """
        return await run_steps_of(self._services, await self._services.runs.get(run_id))

    @post(
        "/api/v1/runs/{id}/steps/{step}/approve",
        needs("create", "runs/approve", name="id"),
        example=_EXAMPLE,
        errors=(404, 409, *STORE_ERRORS),
    )
    async def approve_step(
        self, scope: Scope, run_id: RunId, step: StepName, body: StepDecision | None
    ) -> RunSteps:
        """Approve a step.

        Only a member of the step's groups may, and not the user who requested the run.
        """
        return await self._decide(scope, run_id, step, body or StepDecision(), is_approved=True)

    @post(
        "/api/v1/runs/{id}/steps/{step}/reject",
        needs("create", "runs/reject", name="id"),
        example=_EXAMPLE,
        errors=(404, 409, *STORE_ERRORS),
    )
    async def reject_step(
        self, scope: Scope, run_id: RunId, step: StepName, body: StepDecision | None
    ) -> RunSteps:
        """Reject a step, which then fails.

        Those who may approve it may also reject it.
        """
        return await self._decide(scope, run_id, step, body or StepDecision(), is_approved=False)

    async def _decide(
        self, scope: Scope, run_id: str, step: str, body: StepDecision, *, is_approved: bool
    ) -> RunSteps:
        decision = Decision(step, user_of(scope), is_approved, body.comment, body.values)
        set_object(scope, f"{run_id}/{decision.step}")
        run = await self._services.workflows.decide(run_id, decision)
        return await run_steps_of(self._services, run)
