"""Builds the OpenAPI document from the declarations of all routes.

The schemas contain the constraints of names and labels, so that generated requests are valid.
"""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.serving.rest.errors import ErrorBody
from decube.serving.rest.openapi.schemas import BINARY
from decube.serving.rest.parameters import Path, Schema
from decube.serving.rest.routing import STORE_ERRORS, Argument, Endpoint, RestRoutes, Route

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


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
_NOT_MODIFIED: Final = 304
_PRECONDITION_FAILED: Final = 412
_COMMON_ERRORS: Final = (400, 401, 403, 421, 500)
_JSON_BODY_ERRORS: Final = (413, 415, 422)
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


def openapi_json(version: str, parts: Sequence[RestRoutes]) -> bytes:
    """Return the OpenAPI document of the routes of all parts."""
    paths: dict[str, dict[str, Schema]] = {}
    for part in parts:
        for endpoint in part.endpoints:
            if (route := endpoint.route).documented:
                paths.setdefault(route.template, {})[route.method.lower()] = _build_operation(
                    endpoint
                )
    types: dict[type, None] = {}
    paths = _replace_types_by_refs(paths, types)
    _, schemas = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    for part in parts:
        if part.refine_schemas is not None:
            part.refine_schemas(schemas)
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
                "schemas": schemas,
                "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            },
            # Without access control, no token is needed.
            "security": [{}, {"token": []}],
        }
    )


def _build_operation(endpoint: Endpoint) -> Schema:
    """Return the OpenAPI operation object of an endpoint."""
    route = endpoint.route
    first_line, *paragraphs = (inspect.getdoc(endpoint.handler) or "").split("\n\n")
    summary = first_line.removesuffix(".")
    parameters = [_openapi_parameter(argument) for argument in endpoint.signature.arguments]
    errors = {*_COMMON_ERRORS, *route.errors}
    if route.conditional:
        parameters += [_IF_MATCH, _IF_NONE_MATCH]
        errors.add(_PRECONDITION_FAILED)
    elif route.etag and route.method == "GET":
        parameters.append(_IF_NONE_MATCH)
        errors.add(_NOT_MODIFIED)
    if endpoint.signature.body_type not in (None, bytes):
        errors.update(_JSON_BODY_ERRORS)
    success = _success_response(route, summary, route.response or endpoint.signature.return_type)
    operation = {
        "operationId": route.operation_id or _to_camel_case(endpoint.handler.__name__),
        "summary": summary,
        "description": "\n\n".join(paragraph.replace("\n", " ") for paragraph in paragraphs),
        "parameters": parameters,
        "requestBody": _openapi_request_body(endpoint),
        "responses": {
            **{str(status): success for status in (route.status, *route.other_statuses)},
            **{str(status): _error_response(status) for status in sorted(errors)},
        },
    }
    return _drop_empty_values(operation)


def _openapi_parameter(argument: Argument) -> Schema:
    parameter = argument.parameter
    schema = parameter.schema or _TYPE_SCHEMAS[argument.type]
    if parameter.maximum is not None:
        schema = {**schema, "maximum": parameter.maximum}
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
    if endpoint.signature.body_type is None:
        return None
    content = _drop_empty_values(
        {"schema": endpoint.signature.body_type, "example": endpoint.route.example}
    )
    return {
        "required": not endpoint.signature.is_body_optional,
        "content": {"application/json": content},
    }


def _success_response(
    route: Route, summary: str, content: type | Mapping[str, type | Schema]
) -> Schema:
    schemas = {"application/json": content} if isinstance(content, type) else content
    response: Schema = {
        "description": summary,
        "content": {media_type: {"schema": schema} for media_type, schema in schemas.items()},
    }
    if route.etag:
        etag = {"description": "The resource version", "schema": {"type": "string"}}
        response["headers"] = {"ETag": etag}
    return response


def _error_response(status: int) -> Schema:
    response: Schema = {"description": _ERROR_DESCRIPTIONS[status]}
    if status != _NOT_MODIFIED:
        response["content"] = {"application/json": {"schema": ErrorBody}}
    if status in STORE_ERRORS:
        delay = {"description": "Seconds to wait", "schema": {"type": "integer", "minimum": 1}}
        response["headers"] = {"Retry-After": delay}
    return response


def _replace_types_by_refs(node: Any, types: dict[type, None]) -> Any:  # noqa: ANN401 - JSON
    """Replace each class in a JSON tree by a `$ref`, and add the class to `types`."""
    if isinstance(node, type):
        types[node] = None
        return {"$ref": f"#/components/schemas/{node.__name__}"}
    if isinstance(node, dict):
        return {key: _replace_types_by_refs(value, types) for key, value in node.items()}
    if isinstance(node, list):
        return [_replace_types_by_refs(value, types) for value in node]
    return node


def _drop_empty_values(fields: Schema) -> Schema:
    return {name: value for name, value in fields.items() if value}


def _to_camel_case(snake_case: str) -> str:
    first, *rest = snake_case.split("_")
    return first + "".join(word.capitalize() for word in rest)
