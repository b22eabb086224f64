"""The OpenAPI document, from the descriptions of all parts.

The schemas contain the rules for names and labels, so that generated requests are valid.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.serving.rest.errors import ErrorBody
from decube.serving.rest.operations import (
    COMMON_PARAMETERS,
    STORE_ERRORS,
    Operation,
    Schema,
    map_of,
    ref,
)
from decube.serving.rest.responses import Deleted

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.serving.rest.routes import Description

_REASONS = {
    304: "`If-None-Match` contains the ETag",
    400: "A parameter, header, name, label or the JSON is invalid; `details.field` names it",
    401: "The credentials of the user are missing or wrong, or the snapshot location rejects those "
    "of the server",
    403: "The user may not do this, or the server may not use the snapshot location or has no key "
    "for an encrypted snapshot",
    404: "The object does not exist",
    409: "The object exists already, or has the version in `details.resource_version`",
    410: "The requested revision was compacted: list again",
    412: "`If-Match` or `If-None-Match` does not allow it",
    413: "The body is too large",
    415: "The body is not `application/json`",
    416: "The object is shorter than the `Range`",
    421: "A listener on loopback does not accept this `Host`",
    422: "The JSON has another shape (`details.field` is the path), or a snapshot is damaged",
    429: "The store cannot accept more at the moment",
    500: "An internal error, or damaged data",
    503: "The store is unavailable",
}
_NOT_MODIFIED = 304
_ALWAYS = (400, 401, 403, 421, 500)


def openapi_json(version: str, descriptions: Sequence[Description]) -> bytes:
    """Return the document that describes the routes of all parts."""
    parameters = dict(COMMON_PARAMETERS)
    for description in descriptions:
        parameters.update(description.parameters)
    paths: dict[str, dict[str, Schema]] = {}
    for description in descriptions:
        for operation in description.operations:
            described = _operation(operation, parameters)
            paths.setdefault(operation.path, {})[operation.method] = described
    return msgspec.json.encode(
        {
            "openapi": "3.1.0",
            "info": {
                "title": "DeCube",
                "version": version,
                "description": "Every response has an `X-Request-ID`: yours, if you send one.",
                "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
            },
            # Relative to the document, so that a proxy may add a path prefix.
            "servers": [{"url": "."}],
            "paths": paths,
            "components": {
                "schemas": _schemas(descriptions),
                "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            },
            # Without access control, no token is needed.
            "security": [{}, {"token": []}],
        }
    )


def _operation(operation: Operation, parameters: dict[str, Schema]) -> Schema:
    described: Schema = {
        "operationId": operation.name,
        "summary": operation.summary,
        "responses": {
            **{str(s): _answer(operation) for s in (operation.status, *operation.also)},
            **{str(status): _error(status) for status in sorted((*_ALWAYS, *operation.errors))},
        },
    }
    if operation.description:
        described["description"] = operation.description
    if operation.parameters:
        described["parameters"] = [parameters[name] for name in operation.parameters]
    if operation.body is not None:
        content: Schema = {"application/json": {"schema": ref(operation.body)}}
        if operation.example is not None:
            content["application/json"]["example"] = operation.example
        described["requestBody"] = {"required": operation.body_required, "content": content}
    if operation.raw_body:
        content = {operation.raw_body: {"schema": {"type": "string", "format": "binary"}}}
        described["requestBody"] = {"required": True, "content": content}
    return described


def _answer(operation: Operation) -> Schema:
    answer: Schema = {
        "description": operation.summary,
        "content": {media_type: {"schema": schema} for media_type, schema in operation.answers},
    }
    if operation.has_etag:
        tag = {"description": "The resource version", "schema": {"type": "string"}}
        answer["headers"] = {"ETag": tag}
    return answer


def _error(status: int) -> Schema:
    answer: Schema = {"description": _REASONS[status]}
    if status != _NOT_MODIFIED:
        answer["content"] = {"application/json": {"schema": ref(ErrorBody)}}
    if status in STORE_ERRORS:
        wait = {"description": "Seconds to wait", "schema": {"type": "integer", "minimum": 1}}
        answer["headers"] = {"Retry-After": wait}
    return answer


def _schemas(descriptions: Sequence[Description]) -> dict[str, Schema]:
    """Return the schemas of all bodies, with the rules that their types do not express."""
    types = [shape for description in descriptions for shape in description.types]
    _, schemas = msgspec.json.schema_components(
        [*types, Deleted, ErrorBody], ref_template="#/components/schemas/{name}"
    )
    annotations = map_of({"type": "string"})
    for description in descriptions:
        description.add_rules(schemas, annotations)
    return schemas
