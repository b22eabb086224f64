"""Description of the routes about pods for the OpenAPI document."""

from __future__ import annotations

from decube.model import labels, names
from decube.parts.pods.api import shapes
from decube.parts.pods.api.watch_stream import ErrorLine
from decube.parts.pods.types import PHASE_LENGTH_MAX, PodView
from decube.serving.rest.operations import (
    BODY_ERRORS,
    PRINTABLE,
    STORE_ERRORS,
    Operation,
    Schema,
    json_of,
    map_of,
    ref,
)
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routes import Description

_TYPES = (
    shapes.PodCreation,
    shapes.PodUpdate,
    shapes.PodStored,
    shapes.PodFound,
    shapes.PodList,
    shapes.PodChangeLine,
    shapes.BookmarkLine,
    ErrorLine,
    PodView,
)

_POD = "web"
"""Name of the pod in the examples, which work one after another."""

_PARAMETERS: dict[str, Schema] = {
    "name": {
        "name": "name",
        "in": "path",
        "required": True,
        "description": "The pod's name, a DNS-1123 subdomain.",
        "schema": {"$ref": "#/components/schemas/Name"},
        "example": _POD,
    },
    "namespace": {
        "name": "namespace",
        "in": "query",
        "description": f"The pod's namespace; empty means `{names.NAMESPACE_DEFAULT}`.",
        "schema": {"$ref": "#/components/schemas/Namespace"},
    },
    "namespaces": {
        "name": "namespace",
        "in": "query",
        "description": f"A namespace; empty means `{names.NAMESPACE_DEFAULT}`, and `*` all.",
        "schema": {"anyOf": [{"$ref": "#/components/schemas/Namespace"}, {"const": "*"}]},
    },
    "consistency": {
        "name": "consistency",
        "in": "query",
        "description": (
            "`strong` (the default) contains every acknowledged write; a standby asks its primary. "
            "`local` reads the server's own copy, which can be old on a standby."
        ),
        "schema": {"enum": ["strong", "local"]},
    },
    "watch": {
        "name": "watch",
        "in": "query",
        "description": "Send changes as JSON lines. Not with `limit` and `continue`.",
        "schema": {"type": "boolean"},
    },
    "seen_resource_version": {
        "name": "resource_version",
        "in": "query",
        "description": "With `watch`: the last version seen. Without it, existing pods come first.",
        "schema": {"$ref": "#/components/schemas/ResourceVersion"},
    },
}

_LINE: Schema = {"oneOf": [ref(shapes.PodChangeLine), ref(shapes.BookmarkLine), ref(ErrorLine)]}

_OPERATIONS = (
    Operation(
        method="get",
        path="/api/v1/pods",
        name="listPods",
        summary="List pods, or watch them",
        description=(
            "A list has pages, all at the revision of the first. Pass `continue` of each response "
            "until it is empty. A page can have fewer pods than `limit`.\n\n"
            "With `watch=true` the response is an endless stream of JSON lines. Without "
            "`resource_version` it starts with the existing pods as `ADDED` and one `BOOKMARK`; "
            "then each change is a line. Resume after the last `resource_version` that you "
            "received, of a change or a `BOOKMARK`: no change is lost or repeated. An `ERROR` line "
            "is the last one. After `compacted`, start again without `resource_version`."
        ),
        parameters=(
            "namespaces",
            "label_selector",
            "limit",
            "continue",
            "watch",
            "seen_resource_version",
            "consistency",
        ),
        answers=(*json_of(shapes.PodList), ("application/x-ndjson", _LINE)),
        errors=(410, *STORE_ERRORS),
    ),
    Operation(
        method="post",
        path="/api/v1/pods",
        name="createPod",
        summary="Create a pod",
        body=shapes.PodCreation,
        example={"name": _POD, "status": "running", "labels": {"app": "nginx"}},
        status=201,
        answers=json_of(shapes.PodStored),
        errors=(409, *BODY_ERRORS, *STORE_ERRORS),
        has_etag=True,
    ),
    Operation(
        method="get",
        path="/api/v1/pods/{name}",
        name="getPod",
        summary="Read a pod",
        parameters=("name", "namespace", "consistency", "if_none_match"),
        answers=json_of(shapes.PodFound),
        errors=(304, 404, *STORE_ERRORS),
        has_etag=True,
    ),
    Operation(
        method="put",
        path="/api/v1/pods/{name}",
        name="updatePod",
        summary="Change fields of a pod",
        description=(
            "Absent fields stay. `labels` and `annotations` are replaced as a whole. With "
            "`resource_version` (in the body or the query) or `If-Match`, the update succeeds only "
            "at that version. A pod with containers passes the permissions and admission of the "
            "Kubernetes API: `node_name` needs `pods/binding`, and `status` needs `pods/status`."
        ),
        parameters=("name", "namespace", "resource_version", "if_match", "if_none_match"),
        body=shapes.PodUpdate,
        example={"status": "ready", "labels": {"app": "nginx", "tier": "front"}},
        answers=json_of(shapes.PodStored),
        errors=(404, 409, 412, *BODY_ERRORS, *STORE_ERRORS),
        has_etag=True,
    ),
    Operation(
        method="delete",
        path="/api/v1/pods/{name}",
        name="deletePod",
        summary="Delete a pod",
        description=(
            "`deleted` is false if the pod did not exist. A pod with containers stays until they "
            "have stopped and its finalizers are gone."
        ),
        parameters=("name", "namespace", "resource_version", "if_match", "if_none_match"),
        answers=json_of(Deleted),
        errors=(409, 412, *STORE_ERRORS),
    ),
)


def _add_rules(schemas: dict[str, Schema], annotations: Schema) -> None:
    """Add the rules that the types do not express; `annotations` is the schema of annotations."""
    schemas["Name"] = _text(names.SUBDOMAIN_PATTERN.pattern, names.SUBDOMAIN_LENGTH_MAX)
    schemas["Namespace"] = _text(names.LABEL_PATTERN.pattern, names.LABEL_LENGTH_MAX, or_empty=True)
    schemas["ResourceVersion"] = {"type": "string", "pattern": "^[0-9]{0,18}$"}
    for shape in (shapes.PodCreation, shapes.PodUpdate):
        properties = schemas[shape.__name__]["properties"]
        name = names.SUBDOMAIN_PATTERN.pattern
        properties["name"] |= _text(name, names.SUBDOMAIN_LENGTH_MAX)
        properties["namespace"] |= {"$ref": "#/components/schemas/Namespace"}
        properties["node_name"] |= _text(name, names.SUBDOMAIN_LENGTH_MAX, or_empty=True)
        properties["status"] |= {"pattern": f"^{PRINTABLE}*$", "maxLength": PHASE_LENGTH_MAX}
        properties["labels"] |= map_of(_text(labels.VALUE_PATTERN, labels.NAME_LENGTH_MAX))
        properties["annotations"] |= annotations
        properties["resource_version"] |= {"$ref": "#/components/schemas/ResourceVersion"}
    schemas["PodCreation"]["required"] = ["name"]
    schemas["PodCreation"]["properties"]["resource_version"] |= {"enum": ["", "0"]}


def _text(pattern: str, length_max: int, *, or_empty: bool = False) -> Schema:
    whole = f"^({pattern})?$" if or_empty else f"^{pattern}$"
    return {"type": "string", "pattern": whole, "maxLength": length_max}


POD_ROUTES = Description(
    operations=_OPERATIONS, parameters=_PARAMETERS, types=_TYPES, add_rules=_add_rules
)
