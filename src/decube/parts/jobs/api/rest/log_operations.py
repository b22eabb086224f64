"""The description of the routes of logs for OpenAPI."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.jobs.api.rest.logs import LogAppended
from decube.parts.jobs.protocol import LogAppends, LogOutcomes
from decube.serving.rest.operations import BODY_ERRORS, Operation, json_of
from decube.serving.rest.routes import Description
from decube.serving.rest.routing import STORE_ERRORS

if TYPE_CHECKING:
    from decube.serving.rest.parameters import Schema

_PATH: Final = "/api/v1/runs/{id}/log"
_TEXT: Final[Schema] = {"type": "string", "format": "binary"}


def _query(name: str, description: str, kind: str = "integer") -> Schema:
    schema: Schema = {"type": kind} if kind == "boolean" else {"type": kind, "minimum": 0}
    return {"name": name, "in": "query", "description": description, "schema": schema}


_PARAMETERS: Final[dict[str, Schema]] = {
    "log_run": {
        "name": "id",
        "in": "path",
        "required": True,
        "description": "The run's id.",
        "schema": {"type": "string", "pattern": "^[1-9][0-9]{18}$"},
    },
    "log_attempt": _query("attempt", "The attempt, from 1. Without it, the latest one."),
    "log_offset": _query("offset", "The first byte, from 0."),
    "log_limit": _query("limit", "The maximum number of bytes."),
    "log_tail": _query("tail", "Only this number of last lines."),
    "log_follow": _query("follow", "Whether to wait for more until the log ends.", "boolean"),
    "log_executor": {
        "name": "name",
        "in": "path",
        "required": True,
        "description": "The executor's name.",
        "schema": {"type": "string", "minLength": 1},
    },
    "append_attempt": {
        **_query("attempt", "The attempt, from 1."),
        "required": True,
    },
    "append_offset": _query("offset", "The offset of these bytes in the log."),
    "append_end": _query("end", "Whether the log ends with these bytes.", "boolean"),
}

LOG_ROUTES: Final = Description(
    operations=(
        Operation(
            method="get",
            path=_PATH,
            name="getRunLog",
            summary="Read or follow the log of a run",
            description=(
                "The bytes as the job wrote them. The headers `decube-log-attempt`, "
                "`decube-log-offset`, `decube-log-size`, `decube-log-complete` and "
                "`decube-run-over` describe the log. "
                "With `Accept: text/event-stream` the log is followed as events, whose ids let a "
                "browser continue; the event `end` is the last one. A WebSocket gets text messages."
            ),
            parameters=(
                "log_run",
                "log_attempt",
                "log_offset",
                "log_limit",
                "log_tail",
                "log_follow",
            ),
            also=(204, 206),
            answers=(("text/plain", _TEXT), ("text/event-stream", {"type": "string"})),
            errors=(401, 403, 404, 416, 429, 503),
        ),
        Operation(
            method="put",
            path=_PATH,
            name="appendRunLog",
            summary="Append to the log of a run, as its executor",
            description=(
                "Bytes before the end of the log are ignored, so that an append can be repeated. "
                "After a gap, a 409 has the `offset` at which to continue in its details; it can "
                "be lower than before, if the server has crashed or is another one. So keep the "
                "log until an append with `end=true` has succeeded: only that waits until "
                "everything is saved."
            ),
            parameters=("log_run", "append_attempt", "append_offset", "append_end"),
            raw_body="application/octet-stream",
            answers=json_of(LogAppended),
            errors=(401, 403, 404, 409, 413, 429, 503),
        ),
        Operation(
            method="post",
            path="/api/v1/executors/{name}/logs",
            name="appendRunLogs",
            summary="Append to the logs of many runs, as their executor",
            description=(
                "As `appendRunLog`, with at most one append for each log. Each has its own outcome."
            ),
            parameters=("log_executor",),
            body=LogAppends,
            example={"appends": []},
            answers=json_of(LogOutcomes),
            errors=(401, 403, *BODY_ERRORS, *STORE_ERRORS),
        ),
    ),
    parameters=_PARAMETERS,
    types=(LogAppended, LogAppends, LogOutcomes),
)
