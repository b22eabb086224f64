"""Description of the routes about jobs for the OpenAPI document."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.model import labels
from decube.parts.jobs.api.rest import jobs
from decube.parts.jobs.definitions.validation import VARIABLE_LENGTH_MAX
from decube.serving.rest.openapi.schemas import label_map
from decube.serving.rest.operations import BODY_ERRORS, Operation, json_of
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routes import Description
from decube.serving.rest.routing import STORE_ERRORS

if TYPE_CHECKING:
    from decube.serving.rest.parameters import Schema

_JOB: Final = "hello"
"""Name of the job in the examples, which work one after another."""
_EXAMPLE: Final = {
    "name": _JOB,
    "description": "Greets somebody",
    "command": ["sh", "-c", 'echo "Hello $name"'],
    "env_vars": {"args": [{"name": "name", "description": "Whom to greet", "required": True}]},
}

JOB_NAME: Final[Schema] = {
    "name": "name",
    "in": "path",
    "required": True,
    "description": "The job's name.",
    "schema": {"$ref": "#/components/schemas/JobName"},
    "example": _JOB,
}

_OPERATIONS = (
    Operation(
        method="get",
        path="/api/v1/jobs",
        name="listJobs",
        summary="List jobs",
        parameters=("label_selector", "limit", "continue"),
        answers=json_of(jobs.JobList),
        errors=(410, *STORE_ERRORS),
    ),
    Operation(
        method="post",
        path="/api/v1/jobs",
        name="createJob",
        summary="Publish a job",
        description="The body is Octavius' `metadata.json`, with more fields.",
        body=jobs.JobBody,
        example=_EXAMPLE,
        status=201,
        answers=json_of(jobs.JobStored),
        errors=(409, *BODY_ERRORS, *STORE_ERRORS),
        has_etag=True,
    ),
    Operation(
        method="get",
        path="/api/v1/jobs/{name}",
        name="getJob",
        summary="Read a job",
        parameters=("job_name", "if_none_match"),
        answers=json_of(jobs.JobFound),
        errors=(304, 404, *STORE_ERRORS),
        has_etag=True,
    ),
    Operation(
        method="put",
        path="/api/v1/jobs/{name}",
        name="updateJob",
        summary="Replace the definition of a job",
        description=(
            "Absent fields get their defaults. Runs that exist keep the old definition. With "
            "`resource_version` (in the body or the query) or `If-Match`, the update succeeds only "
            "at that version."
        ),
        parameters=("job_name", "resource_version", "if_match", "if_none_match"),
        body=jobs.JobBody,
        example={**_EXAMPLE, "max_running": 1},
        answers=json_of(jobs.JobStored),
        errors=(404, 409, 412, *BODY_ERRORS, *STORE_ERRORS),
        has_etag=True,
    ),
    Operation(
        method="delete",
        path="/api/v1/jobs/{name}",
        name="deleteJob",
        summary="Delete a job with its secrets",
        description=(
            "Runs that exist continue; one that still needs a secret of the job fails. `deleted` "
            "is false if the job did not exist."
        ),
        parameters=("job_name", "resource_version", "if_match", "if_none_match"),
        answers=json_of(Deleted),
        errors=(409, 412, *STORE_ERRORS),
    ),
)


def _add_rules(schemas: dict[str, Schema], annotations: Schema) -> None:  # noqa: ARG001
    """Add the rules that the types do not express."""
    value = {"pattern": f"^{labels.VALUE_PATTERN}$", "maxLength": labels.NAME_LENGTH_MAX}
    schemas["JobName"] = {"type": "string", "minLength": 1, **value}
    schemas["JobBody"]["properties"]["labels"] |= label_map({"type": "string", **value})
    variable = {"pattern": "^[A-Za-z_][A-Za-z0-9_]*$", "maxLength": VARIABLE_LENGTH_MAX}
    for shape in ("JobParameter", "JobSecretName"):
        schemas[shape]["properties"]["name"] |= variable


JOB_DEFINITION_ROUTES: Final = Description(
    operations=_OPERATIONS,
    parameters={"job_name": JOB_NAME},
    types=(jobs.JobBody, jobs.JobStored, jobs.JobFound, jobs.JobList, jobs.JobView),
    add_rules=_add_rules,
)
