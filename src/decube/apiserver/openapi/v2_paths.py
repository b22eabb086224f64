"""The Swagger paths of a kind, with the operation ids from which client generators name methods.

Paths and ids are those of kube-apiserver's `registerResourceHandlers`. kubectl learns from the
parameters of `patch` that the server validates fields and supports dry runs.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.kinds import ResourceKind, Subresource

    DefinitionNames = Mapping[tuple[str, str], str]
    """The names of definitions by `apiVersion` and kind."""

SCALE_DEFINITION: Final = "io.k8s.api.autoscaling.v1.Scale"
_META_V1: Final = "io.k8s.apimachinery.pkg.apis.meta.v1."
_PATCH_TYPES: Final = ("json-patch+json", "merge-patch+json", "apply-patch+yaml")

_WRITE: Final = ("dryRun", "fieldManager", "fieldValidation")
_DELETE: Final = ("dryRun", "gracePeriodSeconds", "orphanDependents", "propagationPolicy")
_SELECT: Final = (
    *("continue", "fieldSelector", "labelSelector", "limit"),
    *("resourceVersion", "resourceVersionMatch", "timeoutSeconds"),
)
_LIST: Final = (*_SELECT, "allowWatchBookmarks", "sendInitialEvents", "watch")
_ATTACH: Final = ("container", "stderr", "stdin", "stdout", "tty")
_STREAM_PARAMETERS: Final = {
    "attach": _ATTACH,
    "exec": ("command", *_ATTACH),
    "log": (
        *("container", "follow", "limitBytes", "previous"),
        *("sinceSeconds", "tailLines", "timestamps"),
    ),
    "portforward": ("ports",),
    "proxy": ("path",),
}
_PARAMETER_TYPES: Final = {
    **dict.fromkeys(("gracePeriodSeconds", "limit", "limitBytes", "ports"), "integer"),
    **dict.fromkeys(("sinceSeconds", "tailLines", "timeoutSeconds"), "integer"),
    **dict.fromkeys(("allowWatchBookmarks", "follow", "force", "orphanDependents"), "boolean"),
    **dict.fromkeys(("previous", "sendInitialEvents", "stderr", "stdin", "stdout"), "boolean"),
    **dict.fromkeys(("timestamps", "tty", "watch"), "boolean"),
}
"""All others are strings."""


class _OpenApiOperationTemplate(NamedTuple):
    """An HTTP method with its `x-kubernetes-action`, `operationId` prefix and query parameters."""

    method: str
    name: str
    id_prefix: str
    parameters: tuple[str, ...] = ()


_OBJECT_ACTIONS: Final = {
    "get": _OpenApiOperationTemplate("get", "get", "read"),
    "update": _OpenApiOperationTemplate("put", "put", "replace", _WRITE),
    "patch": _OpenApiOperationTemplate("patch", "patch", "patch", (*_WRITE, "force")),
    "delete": _OpenApiOperationTemplate("delete", "delete", "delete", _DELETE),
}
_COLLECTION_ACTIONS: Final = {
    "list": _OpenApiOperationTemplate("get", "list", "list", _LIST),
    "create": _OpenApiOperationTemplate("post", "post", "create", _WRITE),
    "deletecollection": _OpenApiOperationTemplate(
        "delete", "deletecollection", "delete", (*_DELETE, *_SELECT)
    ),
}
_WATCH: Final = _OpenApiOperationTemplate("get", "watch", "watch", _LIST)
_WATCH_LIST: Final = _OpenApiOperationTemplate("get", "watchlist", "watch", _LIST)


class _ResourceRoute(NamedTuple):
    """A resource's URL path with one operation. `subject` is the suffix of its `operationId`."""

    path: str
    action: _OpenApiOperationTemplate
    subject: str
    subresource: Subresource | None = None


def openapi_v2_paths_for_kind(
    kind: ResourceKind, names: DefinitionNames
) -> Iterator[tuple[str, Any]]:
    """Yield each path of a kind with its operations."""
    root = f"/apis/{kind.api_version}" if kind.group else f"/api/{kind.version}"
    items: dict[str, dict[str, Any]] = {}
    for route in _routes_for_kind(kind):
        operations = items.setdefault(route.path, {})
        operations[route.action.method] = _build_openapi_operation(kind, route, names)
    for path, operations in items.items():
        parameters = [
            {"name": name, "in": "path", "required": True, "type": "string"}
            for name in re.findall(r"\{(\w+)\}", path)
        ]
        yield root + path, {**operations, "parameters": parameters}


def _routes_for_kind(kind: ResourceKind) -> Iterator[_ResourceRoute]:
    scope = "/namespaces/{namespace}" if kind.is_namespaced else ""
    subject = f"Namespaced{kind.kind}" if kind.is_namespaced else kind.kind
    collection = f"{scope}/{kind.resource}"
    item = f"{collection}/{{name}}"
    for verb in kind.verbs:
        if verb in _OBJECT_ACTIONS:
            yield _ResourceRoute(item, _OBJECT_ACTIONS[verb], subject)
        elif verb in _COLLECTION_ACTIONS:
            prefix = "Collection" if verb == "deletecollection" else ""
            yield _ResourceRoute(collection, _COLLECTION_ACTIONS[verb], prefix + subject)
    everywhere = f"/{kind.resource}"
    if scope and "list" in kind.verbs:
        yield _ResourceRoute(
            everywhere, _COLLECTION_ACTIONS["list"], f"{kind.kind}ForAllNamespaces"
        )
    if "watch" in kind.verbs and kind.custom is None:
        yield _ResourceRoute(f"/watch{item}", _WATCH, subject)
        yield _ResourceRoute(f"/watch{collection}", _WATCH_LIST, f"{subject}List")
        if scope:
            yield _ResourceRoute(
                f"/watch{everywhere}", _WATCH_LIST, f"{kind.kind}ListForAllNamespaces"
            )
    for name, subresource in kind.subresources.items():
        yield from _subresource_routes(f"{item}/{name}", subject + name.title(), subresource)


def _subresource_routes(
    path: str, subject: str, subresource: Subresource
) -> Iterator[_ResourceRoute]:
    parameters = _STREAM_PARAMETERS.get(subresource.name)
    if parameters is None:
        for verb in subresource.verbs:
            action = _OBJECT_ACTIONS.get(verb) or _COLLECTION_ACTIONS[verb]
            yield _ResourceRoute(path, action, subject, subresource)
    elif subresource.name == "log":
        yield _ResourceRoute(
            path, _OpenApiOperationTemplate("get", "get", "read", parameters), subject, subresource
        )
    else:
        is_proxy = subresource.name == "proxy"
        others = ("delete", "head", "options", "patch", "put") if is_proxy else ()
        for method in ("get", "post", *others):
            action = _OpenApiOperationTemplate(method, "connect", "connect", parameters)
            name = method.title() + subject
            yield _ResourceRoute(path, action, name, subresource)
            if is_proxy:
                yield _ResourceRoute(f"{path}/{{path}}", action, f"{name}WithPath", subresource)


def _build_openapi_operation(
    kind: ResourceKind, route: _ResourceRoute, names: DefinitionNames
) -> dict[str, Any]:
    action, target = route.action, route.subresource or kind
    group, _, version = target.api_version.rpartition("/")
    words = re.split(r"[.-]", kind.group.removesuffix(".k8s.io") or "core")
    group_name = "".join(word[:1].upper() + word[1:] for word in words)
    request, response = _request_and_response_schemas(kind, route, names)
    parameters: list[dict[str, Any]] = [
        {"name": name, "in": "query", "type": _PARAMETER_TYPES.get(name, "string")}
        for name in action.parameters
    ]
    if request is not None:
        is_required = action.method != "delete"
        parameters.append(
            {"name": "body", "in": "body", "required": is_required, "schema": request}
        )
    consumed = ["*/*"]
    if action.name == "patch":
        strategic = () if kind.custom else ("strategic-merge-patch+json",)
        consumed = [f"application/{name}" for name in (*_PATCH_TYPES, *strategic)]
    codes = {"post": {"201": "Created"}, "put": {"201": "Created"}}.get(action.name, {})
    return {
        "operationId": f"{action.id_prefix}{group_name}{kind.version.capitalize()}{route.subject}",
        "tags": [f"{group_name[0].lower()}{group_name[1:]}_{kind.version}"],
        "consumes": consumed,
        "produces": ["*/*" if "type" in response else "application/json"],
        "parameters": parameters,
        "responses": {
            code: {"description": description, "schema": response}
            for code, description in {"200": "OK", **codes}.items()
        },
        "x-kubernetes-action": action.name,
        "x-kubernetes-group-version-kind": {
            "group": group,
            "kind": target.kind,
            "version": version,
        },
    }


def _request_and_response_schemas(
    kind: ResourceKind, route: _ResourceRoute, names: DefinitionNames
) -> tuple[dict[str, str] | None, dict[str, str]]:
    """Return the schemas of the request, if it has a body, and of the response."""
    target = route.subresource or kind
    if route.subresource and route.subresource.name in _STREAM_PARAMETERS:
        return None, {"type": "string"}
    item = _definition_ref(names[target.api_version, target.kind])
    match route.action.name:
        case "list":
            return None, _definition_ref(names[kind.api_version, kind.list_kind])
        case "watch" | "watchlist":
            return None, _definition_ref(f"{_META_V1}WatchEvent")
        case "delete" | "deletecollection":
            return _definition_ref(f"{_META_V1}DeleteOptions"), _definition_ref(f"{_META_V1}Status")
        case "patch":
            return _definition_ref(f"{_META_V1}Patch"), item
        case name:
            return None if name == "get" else item, item


def _definition_ref(name: str) -> dict[str, str]:
    return {"$ref": f"#/definitions/{name}"}
