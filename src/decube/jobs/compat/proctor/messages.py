"""The request and response bodies of Proctor's API.

Bodies are decoded as Go does it: unknown fields are ignored, and null is the zero value. Errors are
plain text.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import replace

from decube.jobs.runs.dispatch.environment import image_tag
from decube.jobs.types import EnvVars, Job, JobSpec, Parameter, SecretName
from decube.kit.errors import Invalid, NotFound
from decube.serving.rest.responses import Response

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from decube.jobs.runs.types import Run
    from decube.serving.rest.asgi import ASGIApp

_STATUSES: Final = {"PENDING": "CREATED", "ASSIGNED": "CREATED", "SUCCEEDED": "SUCCEEDED"}
_STARTED, _FAILED = "POD_READY", "FAILED"
_STRING_FIELDS: Final = ("description", "image_name", "author", "contributors", "organization")
_TEXT_HEADERS: Final = ((b"content-type", b"text/plain; charset=utf-8"),)


class ExecutionRequest(msgspec.Struct, frozen=True):
    """Proctor's request to run a job."""

    name: str = ""
    args: dict[str, str] = {}
    callback_url: str = ""


class ProctorExecution(msgspec.Struct, frozen=True):
    """A run in Proctor's format. Its client polls until `status` is SUCCEEDED or FAILED."""

    id: int
    job_name: str
    name: str
    image_tag: str
    created_at: str
    updated_at: str
    status: str


class ProctorVariable(msgspec.Struct, frozen=True):
    """A parameter or a secret of a job, in Proctor's format."""

    name: str = ""
    description: str = ""


class ProctorVariables(msgspec.Struct, frozen=True):
    """The secrets and parameters of a job, in Proctor's format."""

    secrets: tuple[ProctorVariable, ...] = ()
    args: tuple[ProctorVariable, ...] = ()


class ProctorMetadata(msgspec.Struct, frozen=True):
    """A job definition in Proctor's format."""

    name: str = ""
    description: str = ""
    image_name: str = ""
    env_vars: ProctorVariables = ProctorVariables()
    authorized_groups: tuple[str, ...] = ()
    author: str = ""
    contributors: str = ""
    organization: str = ""

    def applied_to(self, spec: JobSpec) -> JobSpec:
        """Return a job spec updated from this Proctor definition; other fields are kept."""
        parameters = {variable.name: variable for variable in spec.env_vars.args}
        args = tuple(
            replace(
                parameters.get(variable.name, Parameter(variable.name)),
                description=variable.description,
            )
            for variable in self.env_vars.args
        )
        declared = {secret.name: secret for secret in spec.env_vars.secrets}
        secrets = tuple(
            replace(
                declared.get(variable.name, SecretName(variable.name)),
                description=variable.description,
            )
            for variable in self.env_vars.secrets
        )
        return replace(
            spec,
            **{name: getattr(self, name) for name in _STRING_FIELDS},
            authorized_groups=self.authorized_groups,
            env_vars=EnvVars(secrets, args),
        )


class SecretsRequest(msgspec.Struct, frozen=True):
    """Proctor's request to replace all secrets of a job."""

    job_name: str = ""
    secrets: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"SecretsRequest(job_name={self.job_name!r})"


def metadata_of(job: Job) -> ProctorMetadata:
    """Convert a job to Proctor's format."""
    spec = job.spec
    return ProctorMetadata(
        **{name: getattr(spec, name) for name in _STRING_FIELDS},
        name=job.metadata.name,
        authorized_groups=spec.authorized_groups,
        env_vars=ProctorVariables(
            tuple(
                ProctorVariable(variable.name, variable.description)
                for variable in spec.env_vars.secrets
            ),
            tuple(
                ProctorVariable(variable.name, variable.description)
                for variable in spec.env_vars.args
            ),
        ),
    )


def execution_of(run: Run) -> ProctorExecution:
    """Convert a run to Proctor's format."""
    meta, spec, status = run.metadata, run.spec, run.status
    is_finished = bool(status.finished_at)
    latest = status.finished_at or status.started_at or status.assigned_at
    return ProctorExecution(
        id=int(meta.name),
        job_name=spec.job,
        name=f"{spec.job}-{meta.name}",
        image_tag=image_tag(spec.task.image_name),
        created_at=_format_go_time(meta.creation_timestamp),
        updated_at=_format_go_time(latest or meta.creation_timestamp),
        status=_STATUSES.get(status.state, _FAILED if is_finished else _STARTED),
    )


def _format_go_time(timestamp: str) -> str:
    """Format an RFC 3339 timestamp like Go's `Time.String`."""
    return f"{datetime.fromisoformat(timestamp):%Y-%m-%d %H:%M:%S.%f} +0000 UTC"


OK, CREATED, NO_CONTENT, BAD_REQUEST, NOT_FOUND, CONFLICT = 200, 201, 204, 400, 404, 409


def text_response(status: int, message: str = "") -> Response:
    """Return a plain-text response."""
    return Response(status, message.encode(), _TEXT_HEADERS)


def json_response(status: int, content: object) -> Response:
    """Return a JSON response."""
    return Response(status, msgspec.json.encode(content))


def decode_body[T](kind: type[T], body: bytes, message: str) -> T:
    """Decode a JSON body, treating null as absent.

    Raises `Invalid` with `message`, which is Proctor's error message for the route.
    """
    try:
        return msgspec.convert(_remove_nulls(msgspec.json.decode(body)), kind)
    except (msgspec.DecodeError, RecursionError) as error:
        raise Invalid(message) from error


def _remove_nulls(value: Any) -> Any:  # noqa: ANN401 - what JSON holds
    if isinstance(value, dict):
        return {
            name: _remove_nulls(element) for name, element in value.items() if element is not None
        }
    if isinstance(value, list):
        return [_remove_nulls(element) for element in value if element is not None]
    return value


async def with_text_errors(handler: Awaitable[ASGIApp]) -> ASGIApp:
    """Await a handler, and turn `Invalid` and `NotFound` into Proctor's plain-text errors."""
    try:
        return await handler
    except Invalid as error:
        return text_response(BAD_REQUEST, error.message)
    except NotFound as error:
        return text_response(NOT_FOUND, error.message)
