"""Description of the routes about runs for the OpenAPI document."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.jobs.api.rest import runs
from decube.parts.jobs.runs.types import Attempt
from decube.serving.rest.operations import BODY_ERRORS, Operation, json_of
from decube.serving.rest.routes import Description
from decube.serving.rest.routing import STORE_ERRORS

if TYPE_CHECKING:
    from decube.serving.rest.parameters import Schema

_EXAMPLE: Final = {"job": "hello", "arguments": {"name": "Ann"}}


def _filter(name: str, description: str) -> Schema:
    return {"name": name, "in": "query", "description": description, "schema": {"type": "string"}}


_PARAMETERS: Final[dict[str, Schema]] = {
    "run_id": {
        "name": "id",
        "in": "path",
        "required": True,
        "description": "The run's id, 19 digits.",
        "schema": {"type": "string", "pattern": "^[1-9][0-9]{18}$"},
    },
    "run_job": _filter("job", "Only runs of this job."),
    "run_user": _filter("user", "Only runs of this user."),
    "run_state": _filter(
        "state",
        "Only runs in this state, such as `RUNNING`. `IN_DOUBT`: those that wait for a decision.",
    ),
    "run_schedule": _filter("schedule", "Only runs of this schedule."),
    "run_wait": {
        "name": "wait",
        "in": "query",
        "description": "Answer when the run has finished, or after this number of seconds.",
        "schema": {"type": "integer", "minimum": 0, "maximum": 60},
    },
}

RUN_ROUTES: Final = Description(
    operations=(
        Operation(
            method="get",
            path="/api/v1/runs",
            name="listRuns",
            summary="List runs",
            description="The newest first. A page can have fewer than `limit` and a successor.",
            parameters=(
                "run_job",
                "run_user",
                "run_state",
                "run_schedule",
                "limit",
                "continue",
            ),
            answers=json_of(runs.RunList),
            errors=STORE_ERRORS,
        ),
        Operation(
            method="post",
            path="/api/v1/runs",
            name="createRun",
            summary="Run a job",
            description=(
                "The run is queued durably before the response. All arguments are checked first."
            ),
            body=runs.RunCreation,
            example=_EXAMPLE,
            status=201,
            answers=json_of(runs.RunFound),
            errors=(404, 409, *BODY_ERRORS, *STORE_ERRORS),
        ),
        Operation(
            method="post",
            path="/api/v1/runs/batch",
            name="createRuns",
            summary="Run jobs many times",
            description="If one run is invalid, none is queued.",
            body=runs.RunBatch,
            example={"runs": [_EXAMPLE]},
            status=201,
            answers=json_of(runs.RunsQueued),
            errors=(404, 409, *BODY_ERRORS, *STORE_ERRORS),
        ),
        Operation(
            method="get",
            path="/api/v1/runs/{id}",
            name="getRun",
            summary="Read a run",
            parameters=("run_id", "run_wait"),
            answers=json_of(runs.RunFound),
            errors=(404, *STORE_ERRORS),
        ),
        Operation(
            method="post",
            path="/api/v1/runs/{id}/cancel",
            name="cancelRun",
            summary="Cancel a run",
            description="If an executor has it, the run ends when the executor has stopped it.",
            parameters=("run_id",),
            answers=json_of(runs.RunFound),
            errors=(404, 409, *STORE_ERRORS),
        ),
        Operation(
            method="post",
            path="/api/v1/runs/{id}/retry",
            name="retryRun",
            summary="Run a finished run again",
            description="A run in doubt that waits for a decision ends as `LOST` first.",
            parameters=("run_id",),
            status=201,
            answers=json_of(runs.RunFound),
            errors=(404, 409, *STORE_ERRORS),
        ),
    ),
    parameters=_PARAMETERS,
    types=(
        runs.RunCreation,
        runs.RunBatch,
        runs.RunFound,
        runs.RunsQueued,
        runs.RunList,
        runs.RunView,
        Attempt,
    ),
)
