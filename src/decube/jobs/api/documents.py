"""Converts jobs and runs to the shape of Kubernetes objects, and describes that shape.

The fields are those of job files and of the REST API, so a run has no secret arguments.
"""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec import inspect as types

from decube.jobs.api.rest.runs import RunView, run_view_of
from decube.jobs.namespaces import namespace_of, short_name
from decube.jobs.runs.history import AWAITING_APPROVAL, IN_DOUBT
from decube.jobs.runs.states import awaits_decision
from decube.jobs.types import JobSpec

if TYPE_CHECKING:
    from decube.jobs.runs.types import Run
    from decube.jobs.types import Job
    from decube.model.job_resources import Document, JobResource
    from decube.model.metadata import ObjectMeta

_RUN_METADATA: Final = ("id", "namespace", "labels", "created_at", "resource_version")
_QUALIFIED: Final = ("job", "schedule", "trigger")
_RUN_SPEC: Final = (
    *_QUALIFIED, "user", "arguments", "priority", "scheduled_at", "retry_of", "is_workflow",
    "parent", "step",
)  # fmt: skip
_JSON_TYPES: Final[dict[type[types.Type], str]] = {
    types.StrType: "string",
    types.LiteralType: "string",
    types.IntType: "integer",
    types.FloatType: "number",
    types.BoolType: "boolean",
}
_SECONDS_LENGTH: Final = len("2006-01-02T15:04:05")


def job_document(job: Job) -> Document:
    """Convert a job. Its `spec` is a job file without the name and the labels."""
    metadata = _metadata(job.metadata, job.metadata.name)
    return {
        "metadata": metadata | {"generation": job.metadata.generation},
        "spec": msgspec.to_builtins(job.spec),
    }


def run_document(run: Run) -> Document:
    """Convert a run, without its empty fields. Its state also tells whether it awaits a person."""
    view = run_view_of(run)
    fields = {
        name: short_name(value) if name in _QUALIFIED else value
        for name, value in msgspec.to_builtins(view).items()
        if value not in ("", None, {}, [], ())
    }
    if view.awaiting_approval or awaits_decision(run):
        fields["state"] = AWAITING_APPROVAL if view.awaiting_approval else IN_DOUBT
    return {"metadata": _metadata(run.metadata, run.spec.job), **_spec_and_status(fields)}


def document_schema(resource: JobResource) -> dict[str, Any]:
    """Return the OpenAPI schema of the documents of a resource."""
    if resource == "jobs":
        description = "A job of DeCube. It is read-only here: `decube jobs` changes it."
        properties = {"spec": _schema(types.type_info(JobSpec))}
    else:
        description = "A run of a job of DeCube. It is read-only here: `decube jobs run` starts it."
        parts = _spec_and_status(_schema(types.type_info(RunView))["properties"])
        properties = {name: {"type": "object", "properties": parts[name]} for name in parts}
    return {"type": "object", "description": description, "properties": properties}


def _metadata(metadata: ObjectMeta, job: str) -> Document:
    fields = {
        "name": short_name(metadata.name),
        "namespace": namespace_of(job),
        "uid": metadata.uid or metadata.name,
        "resourceVersion": str(metadata.resource_version),
        "creationTimestamp": f"{metadata.creation_timestamp[:_SECONDS_LENGTH]}Z",
        "labels": metadata.labels,
    }
    return {name: value for name, value in fields.items() if value}


def _spec_and_status(fields: dict[str, Any]) -> dict[str, Any]:
    others = (*_RUN_SPEC, *_RUN_METADATA)
    return {
        "spec": {name: value for name, value in fields.items() if name in _RUN_SPEC},
        "status": {name: value for name, value in fields.items() if name not in others},
    }


def _schema(info: types.Type) -> dict[str, Any]:
    """Return a schema without references, which those of Kubernetes cannot have."""
    match info:
        case types.StructType():
            fields = {field.encode_name: _schema(field.type) for field in info.fields}
            description = inspect.getdoc(info.cls) or ""
            return {"type": "object", "description": description, "properties": fields}
        case types.DictType():
            return {"type": "object", "additionalProperties": _schema(info.value_type)}
        case types.CollectionType():
            return {"type": "array", "items": _schema(info.item_type)}
        case types.UnionType():
            present = [option for option in info.types if not isinstance(option, types.NoneType)]
            if len(present) == 1:
                return _schema(present[0])
    if name := _JSON_TYPES.get(type(info)):
        return {"type": name}
    return {"x-kubernetes-preserve-unknown-fields": True}
