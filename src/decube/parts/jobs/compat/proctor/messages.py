"""Bodies of Proctor's API. As in Go, unknown fields are ignored."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec
from msgspec.structs import replace

from decube.kit.errors import Invalid, NotFound
from decube.parts.jobs.runs.dispatch.environment import tag_of
from decube.parts.jobs.types import EnvVars, JobSpec, Parameter, SecretName
from decube.serving.rest.responses import Response

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from litestar.types import ASGIApp

    from decube.parts.jobs.runs.types import Run
    from decube.parts.jobs.types import Job

_STATUSES: Final = {"PENDING": "CREATED", "ASSIGNED": "CREATED", "SUCCEEDED": "SUCCEEDED"}
_STARTED, _FAILED = "POD_READY", "FAILED"
_TEXTS: Final = ("description", "image_name", "author", "contributors", "organization")
T = TypeVar("T")
_TEXT: Final = ((b"content-type", b"text/plain; charset=utf-8"),)


class ExecutionRequest(msgspec.Struct, frozen=True):
    """A job to run."""

    name: str = ""
    args: dict[str, str] = {}
    callback_url: str = ""


class Execution(msgspec.Struct, frozen=True):
    """A run. Proctor's client waits for the status SUCCEEDED or FAILED."""

    id: int
    job_name: str
    name: str
    image_tag: str
    created_at: str
    updated_at: str
    status: str


class Variable(msgspec.Struct, frozen=True):
    """A parameter or a secret."""

    name: str = ""
    description: str = ""


class Variables(msgspec.Struct, frozen=True):
    """The variables of a job."""

    secrets: tuple[Variable, ...] = ()
    args: tuple[Variable, ...] = ()


class Metadata(msgspec.Struct, frozen=True):
    """A job."""

    name: str = ""
    description: str = ""
    image_name: str = ""
    env_vars: Variables = Variables()
    authorized_groups: tuple[str, ...] = ()
    author: str = ""
    contributors: str = ""
    organization: str = ""

    def applied_to(self, spec: JobSpec) -> JobSpec:
        """Return a job with this metadata. What Proctor does not know stays as it is."""
        known = {each.name: each for each in spec.env_vars.args}
        args = tuple(
            replace(known.get(each.name, Parameter(each.name)), description=each.description)
            for each in self.env_vars.args
        )
        secrets = tuple(SecretName(each.name, each.description) for each in self.env_vars.secrets)
        return replace(
            spec,
            **{name: getattr(self, name) for name in _TEXTS},
            authorized_groups=self.authorized_groups,
            env_vars=EnvVars(secrets, args),
        )


class SecretsRequest(msgspec.Struct, frozen=True):
    """All secrets of a job."""

    job_name: str = ""
    secrets: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"SecretsRequest(job_name={self.job_name!r})"


def metadata_of(job: Job) -> Metadata:
    """Return the metadata of a job."""
    spec = job.spec
    return Metadata(
        **{name: getattr(spec, name) for name in _TEXTS},
        name=job.metadata.name,
        authorized_groups=spec.authorized_groups,
        env_vars=Variables(
            tuple(Variable(each.name, each.description) for each in spec.env_vars.secrets),
            tuple(Variable(each.name, each.description) for each in spec.env_vars.args),
        ),
    )


def execution_of(run: Run) -> Execution:
    """Return a run as Proctor shows it."""
    meta, spec, status = run.metadata, run.spec, run.status
    is_over = bool(status.finished_at)
    latest = status.finished_at or status.started_at or status.assigned_at
    return Execution(
        id=int(meta.name),
        job_name=spec.job,
        name=f"{spec.job}-{meta.name}",
        image_tag=tag_of(spec.task.image_name),
        created_at=_go_time(meta.creation_timestamp),
        updated_at=_go_time(latest or meta.creation_timestamp),
        status=_STATUSES.get(status.state, _FAILED if is_over else _STARTED),
    )


def _go_time(text: str) -> str:
    """Return a time as Go prints it."""
    return f"{datetime.fromisoformat(text):%Y-%m-%d %H:%M:%S.%f} +0000 UTC"


# MERGED Bodies of Proctor's API as Go reads them, and responses: JSON, or an error as plain text.


OK, CREATED, NO_CONTENT, BAD_REQUEST, NOT_FOUND, CONFLICT = 200, 201, 204, 400, 404, 409


def text(status: int, message: str = "") -> Response:
    """Return a response with a text."""
    return Response(status, message.encode(), _TEXT)


def json(status: int, content: object) -> Response:
    """Return a response with JSON."""
    return Response(status, msgspec.json.encode(content))


def decoded(kind: type[T], body: bytes, message: str) -> T:
    """Decode a body, in which null is an empty value.

    Raises `Invalid` with the message that Proctor has for this route.
    """
    try:
        return msgspec.convert(_without_nulls(msgspec.json.decode(body)), kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Invalid(message) from error


def _without_nulls(value: Any) -> Any:  # noqa: ANN401 - what JSON holds
    if isinstance(value, dict):
        return {name: _without_nulls(one) for name, one in value.items() if one is not None}
    if isinstance(value, list):
        return [_without_nulls(one) for one in value if one is not None]
    return value


async def answered(work: Awaitable[ASGIApp]) -> ASGIApp:
    """Return a response, also for the errors that Proctor's client prints."""
    try:
        return await work
    except Invalid as error:
        return text(BAD_REQUEST, error.message)
    except NotFound as error:
        return text(NOT_FOUND, error.message)
