"""Builds the OpenAPI document from the declarations of all routes.

The schemas contain the constraints of names and labels, so that generated requests are valid.
"""

from __future__ import annotations

import inspect
from dataclasses import dataclass
from types import UnionType
from typing import TYPE_CHECKING, Any, Final, get_args

import msgspec

from decube.serving.rest.errors import ErrorBody
from decube.serving.rest.openapi.schemas import BINARY
from decube.serving.rest.parameters import Path, Schema
from decube.serving.rest.routing import STORE_ERRORS, Argument, Endpoint, RestRoutes, Route

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence


_ERROR_DESCRIPTIONS: Final = {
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
    422: "The JSON violates the schema (`details.field` is the path), or a snapshot is damaged",
    429: "The store cannot accept more at the moment",
    500: "An internal error, or damaged data",
    503: "The store is unavailable",
}
_REF_TEMPLATE: Final = "#/components/schemas/{name}"
_NOT_MODIFIED: Final = 304
_PRECONDITION_FAILED: Final = 412
_TYPE_SCHEMAS: Final[Mapping[type, Schema]] = {
    str: {"type": "string"},
    bool: {"type": "boolean"},
    int: {"type": "integer", "minimum": 0},
}
_ETAGS: Final[Schema] = {
    "type": "string",
    "pattern": r'^(\*|[0-9]{1,18}|(W/)?"[0-9]{1,18}"(, *(W/)?"[0-9]{1,18}")*)$',
}
_IF_MATCH: Final[Schema] = {
    "name": "If-Match",
    "in": "header",
    "description": 'Write only if the object has one of these ETags, like `"12"`; `*` means any.',
    "schema": _ETAGS,
}
_IF_NONE_MATCH: Final[Schema] = {
    "name": "If-None-Match",
    "in": "header",
    "description": "Respond without the object, or do not write, if it has one of these ETags.",
    "schema": _ETAGS,
}


@dataclass(frozen=True, kw_only=True)
class ApiDescription:
    """What all routes of a document have in common."""

    title: str
    description: str
    root: str
    """Where the paths start: relative to the document, so that a proxy may add a prefix."""
    error_type: type
    common_errors: tuple[int, ...]
    json_body_errors: tuple[int, ...]
    error_descriptions: Mapping[int, str]


_REST_API: Final = ApiDescription(
    title="DeCube",
    description="Every response has an `X-Request-ID`: yours, if you send one. With the "
    "orchestrator, `kubernetes/decube/v1/openapi.json` describes backups, images and machines.",
    root=".",
    error_type=ErrorBody,
    common_errors=(400, 401, 403, 421, 500),
    json_body_errors=(413, 415, 422),
    error_descriptions=_ERROR_DESCRIPTIONS,
)


def openapi_json(
    version: str, parts: Sequence[RestRoutes], api: ApiDescription = _REST_API
) -> bytes:
    """Return the OpenAPI document of the routes of all parts."""
    paths: dict[str, dict[str, Schema]] = {}
    for part in parts:
        for endpoint in part.endpoints:
            if (route := endpoint.route).documented:
                operation = _build_operation(endpoint, api)
                paths.setdefault(route.template, {})[route.method.lower()] = operation
    types: dict[type, None] = {}
    _replace_types(paths, types.setdefault)
    # Classes of the same name get that of their module as a prefix.
    refs, schemas = msgspec.json.schema_components(types, ref_template=_REF_TEMPLATE)
    paths = _replace_types(paths, dict(zip(types, refs, strict=True)).get)
    for part in parts:
        if part.refine_schemas is not None:
            part.refine_schemas(schemas)
    return msgspec.json.encode(
        {
            "openapi": "3.1.0",
            "info": {
                "title": api.title,
                "version": version,
                "description": api.description,
                "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
            },
            "servers": [{"url": api.root}],
            "paths": paths,
            "components": {
                "schemas": schemas,
                "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            },
            # Without access control, no token is needed.
            "security": [{}, {"token": []}],
        }
    )


def _build_operation(endpoint: Endpoint, api: ApiDescription) -> Schema:
    """Return the OpenAPI operation object of an endpoint."""
    route = endpoint.route
    first_line, *paragraphs = (inspect.getdoc(endpoint.handler) or "").split("\n\n")
    summary = first_line.removesuffix(".")
    parameters = [_openapi_parameter(argument) for argument in endpoint.signature.arguments]
    errors = {*api.common_errors, *route.errors}
    if route.conditional:
        parameters += [_IF_MATCH, _IF_NONE_MATCH]
        errors.add(_PRECONDITION_FAILED)
    elif route.etag and route.method == "GET":
        parameters.append(_IF_NONE_MATCH)
        errors.add(_NOT_MODIFIED)
    if route.deferred_body or endpoint.signature.body_type not in (None, bytes):
        errors.update(api.json_body_errors)
    content = endpoint.signature.return_type if route.response is None else route.response
    success = _success_response(route, summary, content)
    operation = {
        "operationId": route.operation_id or _to_camel_case(endpoint.handler.__name__),
        "summary": summary,
        "description": "\n\n".join(paragraph.replace("\n", " ") for paragraph in paragraphs),
        "x-decube-permission": str(route.permission),
        "parameters": parameters,
        "requestBody": _openapi_request_body(endpoint),
        "responses": {
            **{str(status): success for status in (route.status, *route.other_statuses)},
            **{str(status): _error_response(status, api) for status in sorted(errors)},
        },
    }
    return _drop_empty_values(operation)


def _openapi_parameter(argument: Argument) -> Schema:
    parameter = argument.parameter
    schema = parameter.schema or _TYPE_SCHEMAS[argument.type]
    if parameter.maximum is not None:
        schema = {**schema, "maximum": parameter.maximum}
    if parameter.pattern and argument.type is str:
        schema = {**schema, "pattern": f"^(?:{parameter.pattern})$"}
    is_in_path = isinstance(parameter, Path)
    return _drop_empty_values(
        {
            "name": argument.name,
            "in": "path" if is_in_path else "query",
            "required": is_in_path or parameter.required,
            "description": parameter.description,
            "schema": schema,
            "example": parameter.example,
        }
    )


def _openapi_request_body(endpoint: Endpoint) -> Schema | None:
    if endpoint.route.binary_body:
        return {"required": True, "content": {"application/octet-stream": {"schema": BINARY}}}
    body_type = endpoint.route.deferred_body or endpoint.signature.body_type
    if body_type is None:
        return None
    content: Schema = {"schema": body_type}
    if endpoint.route.example is not None:
        content["example"] = endpoint.route.example
    return {
        "required": not endpoint.signature.is_body_optional,
        "content": {"application/json": content},
    }


def _success_response(
    route: Route, summary: str, content: type | UnionType | Mapping[str, type | Schema]
) -> Schema:
    schemas = {"application/json": content} if isinstance(content, type | UnionType) else content
    response: Schema = {
        "description": summary,
        "content": {media_type: {"schema": schema} for media_type, schema in schemas.items()},
    }
    if route.etag:
        etag = {"description": "The resource version", "schema": {"type": "string"}}
        response["headers"] = {"ETag": etag}
    return response


def _error_response(status: int, api: ApiDescription) -> Schema:
    response: Schema = {"description": api.error_descriptions[status]}
    if status != _NOT_MODIFIED:
        response["content"] = {"application/json": {"schema": api.error_type}}
    if status in STORE_ERRORS:
        delay = {"description": "Seconds to wait", "schema": {"type": "integer", "minimum": 1}}
        response["headers"] = {"Retry-After": delay}
    return response


def _replace_types(node: Any, replacement: Callable[[type], object]) -> Any:  # noqa: ANN401 - JSON
    """Return a JSON tree with a replacement for each class in it."""
    if isinstance(node, type):
        return replacement(node)
    if isinstance(node, UnionType):
        return {"anyOf": [replacement(member) for member in get_args(node)]}
    if isinstance(node, dict):
        return {key: _replace_types(value, replacement) for key, value in node.items()}
    if isinstance(node, list):
        return [_replace_types(value, replacement) for value in node]
    return node


def _drop_empty_values(fields: Schema) -> Schema:
    return {name: value for name, value in fields.items() if value}


def _to_camel_case(snake_case: str) -> str:
    first, *rest = snake_case.split("_")
    return first + "".join(word.capitalize() for word in rest)
