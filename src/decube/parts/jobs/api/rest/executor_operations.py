"""Description of the routes of executors for the OpenAPI document."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.jobs import protocol
from decube.parts.jobs.api.rest import executors
from decube.parts.jobs.types import Retries, Task
from decube.serving.rest.operations import BODY_ERRORS, Operation, json_of
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routes import Description
from decube.serving.rest.routing import STORE_ERRORS

if TYPE_CHECKING:
    from decube.serving.rest.parameters import Schema

_NAME: Final[Schema] = {
    "name": "name",
    "in": "path",
    "required": True,
    "description": "The executor's name.",
    "schema": {"type": "string", "minLength": 1},
}
_SESSION: Final[Schema] = {**_NAME, "name": "session", "description": "The id of its session."}
_ROOT: Final = "/api/v1/executors"
_ERRORS: Final = (409, *BODY_ERRORS, *STORE_ERRORS)

EXECUTOR_ROUTES: Final = Description(
    operations=(
        Operation(
            method="get",
            path=_ROOT,
            name="listExecutors",
            summary="List the connected executors",
            answers=json_of(executors.ExecutorList),
            errors=STORE_ERRORS,
        ),
        Operation(
            method="post",
            path=f"{_ROOT}/{{name}}/sessions",
            name="openExecutorSession",
            summary="Register a process of an executor",
            parameters=("executor_name",),
            body=protocol.Registration,
            example={"instance": "6f1c2a", "capacity": 4},
            status=201,
            answers=json_of(protocol.Session),
            errors=_ERRORS,
        ),
        Operation(
            method="delete",
            path=f"{_ROOT}/{{name}}/sessions/{{session}}",
            name="endExecutorSession",
            summary="End the session of an executor",
            parameters=("executor_name", "executor_session"),
            answers=json_of(Deleted),
            errors=(409, *STORE_ERRORS),
        ),
        Operation(
            method="post",
            path=f"{_ROOT}/{{name}}/work",
            name="getWork",
            summary="Wait for runs to start or to stop",
            parameters=("executor_name",),
            body=protocol.WorkRequest,
            example={"session": "0123456789abcdef01234567", "free": 1, "wait_seconds": 0},
            answers=json_of(protocol.Work),
            errors=_ERRORS,
        ),
        Operation(
            method="post",
            path=f"{_ROOT}/{{name}}/reports",
            name="reportAttempts",
            summary="Report what became of attempts",
            parameters=("executor_name",),
            body=protocol.Reports,
            example={"session": "0123456789abcdef01234567", "reports": []},
            answers=json_of(protocol.Verdicts),
            errors=_ERRORS,
        ),
    ),
    parameters={"executor_name": _NAME, "executor_session": _SESSION},
    types=(
        executors.ExecutorList,
        executors.ExecutorView,
        protocol.Registration,
        protocol.AttemptId,
        protocol.Session,
        protocol.WorkRequest,
        protocol.Work,
        protocol.Assignment,
        protocol.Stop,
        protocol.Reports,
        protocol.Report,
        protocol.Verdicts,
        Task,
        Retries,
    ),
)
