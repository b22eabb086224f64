"""Generates the OpenAPI v3 documents of custom resources, one per group version.

kubectl reads the supported patch types from them, and `kubectl explain` the descriptions.
"""

from __future__ import annotations

import gzip
import hashlib
from functools import cache
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

import msgspec

from decube.kit.version import product_version
from decube.kube import schema

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.kube.kinds import ResourceKind
    from decube.registry.cache.catalogue import ApiGroupKindIndex, KindCatalogue

_META_V1: Final = "io.k8s.apimachinery.pkg.apis.meta.v1."
_META_SOURCE_FILE: Final = "apis_scheduling.k8s.io_v1.json.gz"
"""The smallest built-in document, from which the `meta/v1` schemas are copied."""
_METADATA: Final = {
    "allOf": [{"$ref": f"#/components/schemas/{_META_V1}ObjectMeta"}],
    "description": "Standard object's metadata.",
}
_PATCH_TYPES: Final = (
    "application/apply-patch+yaml",
    "application/json-patch+json",
    "application/merge-patch+json",
)
_PARAMETERS: Final = {
    "delete": ("dryRun", "gracePeriodSeconds", "propagationPolicy"),
    "get": ("resourceVersion",),
    "list": ("continue", "fieldSelector", "labelSelector", "limit", "resourceVersion", "watch"),
    "patch": ("dryRun", "fieldManager", "fieldValidation", "force"),
    "post": ("dryRun", "fieldManager", "fieldValidation"),
    "put": ("dryRun", "fieldManager", "fieldValidation"),
}
_TYPE_META: Final = {
    "kind": {
        "type": "string",
        "description": "Kind is a string value representing the REST resource this object "
        "represents.",
    },
    "apiVersion": {
        "type": "string",
        "description": "APIVersion defines the versioned schema of this representation of an "
        "object.",
    },
}
_hashes_by_group: WeakKeyDictionary[ApiGroupKindIndex, dict[str, str]] = WeakKeyDictionary()


def crd_openapi_hashes(catalogue: KindCatalogue) -> dict[str, str]:
    """Return the hash of each CRD OpenAPI document, by path such as `apis/example.com/v1`."""
    hashes: dict[str, str] = {}
    for group in catalogue.groups().values():
        if group not in _hashes_by_group:
            _hashes_by_group[group] = _openapi_hashes_of_api_group(group)
        hashes |= _hashes_by_group[group]
    return hashes


def _openapi_hashes_of_api_group(group: ApiGroupKindIndex) -> dict[str, str]:
    """Hash the CRD data behind each OpenAPI document of an API group, without building it."""
    digests: dict[str, Any] = {}
    for kind in group.custom_kinds:
        if kind.custom is not None:
            digest = digests.setdefault(f"apis/{kind.api_version}", hashlib.sha256())
            names = kind.kind, kind.list_kind, kind.resource, kind.is_namespaced, *kind.subresources
            schemas = product_version(), kind.custom.schema_digest, kind.custom.selectable_fields
            digest.update(msgspec.json.encode((names, schemas)))
    return {path: digest.hexdigest() for path, digest in digests.items()}


def custom_resource_schemas(kind: ResourceKind) -> dict[str, Any]:
    """Return the schemas of a custom kind and of its list, by name."""
    name = _schema_name(kind)
    list_name = name.removesuffix(kind.kind) + kind.list_kind
    return {name: _custom_resource_schema(kind), list_name: _custom_resource_list_schema(kind)}


def crd_openapi_document(catalogue: KindCatalogue, path: str) -> dict[str, Any]:
    """Return the OpenAPI v3 document of one of the paths in `crd_openapi_hashes`."""
    group = catalogue.groups()[path.split("/")[1]]
    kinds = [kind for kind in group.custom_kinds if path == f"apis/{kind.api_version}"]
    schemas = {**_meta_v1_schemas()}
    paths: dict[str, Any] = {}
    for kind in kinds:
        schemas |= custom_resource_schemas(kind)
        paths |= _openapi_paths(kind)
    return {
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes CRD Swagger", "version": "v0.1.0"},
        "paths": paths,
        "components": {"schemas": schemas},
    }


def _custom_resource_schema(kind: ResourceKind) -> dict[str, Any]:
    """Return the schema of a custom kind, like `buildKubeNative`."""
    source = msgspec.json.decode(kind.custom.schema_json) if kind.custom is not None else {}
    _add_embedded_resource_properties(source)
    fields = {**(source.get("properties") or {}), **_TYPE_META, "metadata": _METADATA}
    extension = {"x-kubernetes-group-version-kind": [_group_version_kind(kind)]}
    if selectable := kind.custom and kind.custom.selectable_fields:
        extension["x-kubernetes-selectable-fields"] = [{"fieldPath": path} for path in selectable]
    return {**source, "type": "object", "properties": fields, **extension}


def _add_embedded_resource_properties(schema: object) -> None:
    """Add `apiVersion`, `kind` and `metadata` to embedded objects, like `addEmbeddedProperties`."""
    if not isinstance(schema, dict):
        return
    fields = schema.get("properties") or {}
    for child in (*fields.values(), schema.get("items"), schema.get("additionalProperties")):
        _add_embedded_resource_properties(child)
    if schema.get("x-kubernetes-embedded-resource"):
        schema["properties"] = {**fields, **_TYPE_META, "metadata": _METADATA}
        schema["required"] = [*dict.fromkeys((*(schema.get("required") or ()), *_TYPE_META))]


def _custom_resource_list_schema(kind: ResourceKind) -> dict[str, Any]:
    """Return the schema of a custom kind's list, like `buildListSchema`."""
    items = {"type": "array", "items": {"$ref": f"#/components/schemas/{_schema_name(kind)}"}}
    metadata = {"$ref": f"#/components/schemas/{_META_V1}ListMeta"}
    return {
        "description": f"{kind.list_kind} is a list of {kind.kind}",
        "type": "object",
        "required": ["items"],
        "properties": {**_TYPE_META, "items": items, "metadata": metadata},
        "x-kubernetes-group-version-kind": [{**_group_version_kind(kind), "kind": kind.list_kind}],
    }


def _openapi_paths(kind: ResourceKind) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each URL path of a custom resource with its OpenAPI operations."""
    root = f"/apis/{kind.api_version}"
    scope = "/namespaces/{namespace}" if kind.is_namespaced else ""
    if scope:
        yield f"{root}/{kind.resource}", {"get": _openapi_operation(kind, "list")}
    collection = f"{root}{scope}/{kind.resource}"
    if "create" not in kind.verbs and "delete" not in kind.verbs:
        yield collection, {"get": _openapi_operation(kind, "list")}
        yield f"{collection}/{{name}}", {"get": _openapi_operation(kind, "get")}
        return
    yield (
        collection,
        {"get": _openapi_operation(kind, "list"), "post": _openapi_operation(kind, "post")},
    )
    for subresource in ("", *(f"/{name}" for name in kind.subresources)):
        methods = ("get", "put", "patch") if subresource else ("get", "put", "patch", "delete")
        yield (
            f"{collection}/{{name}}{subresource}",
            {name: _openapi_operation(kind, name) for name in methods},
        )


def _openapi_operation(kind: ResourceKind, method: str) -> dict[str, Any]:
    """Return the OpenAPI operation for one method on a kind."""
    names: Iterable[str] = _PARAMETERS[method]
    body = {"schema": {"$ref": f"#/components/schemas/{_schema_name(kind)}"}}
    operation = {
        "parameters": [
            {"name": name, "in": "query", "schema": {"type": "string"}} for name in names
        ],
        "responses": {"200": {"description": "OK", "content": {"application/json": body}}},
        "x-kubernetes-action": method,
        "x-kubernetes-group-version-kind": _group_version_kind(kind),
    }
    if method == "patch":
        operation["requestBody"] = {"content": {name: {"schema": {}} for name in _PATCH_TYPES}}
    elif method in ("post", "put"):
        operation["requestBody"] = {"content": {"application/json": body}}
    return operation


def _group_version_kind(kind: ResourceKind) -> dict[str, str]:
    return {"group": kind.group, "version": kind.version, "kind": kind.kind}


def _schema_name(kind: ResourceKind) -> str:
    """Return the name of a kind's schema, such as `com.example.v1.Widget`."""
    return ".".join([*reversed(kind.group.split(".")), kind.version, kind.kind])


@cache
def _meta_v1_schemas() -> dict[str, Any]:
    """Return the `meta/v1` schemas, such as `ObjectMeta`, which every document includes."""
    content = schema.DIRECTORY.joinpath("openapi", _META_SOURCE_FILE).read_bytes()
    schemas = msgspec.json.decode(gzip.decompress(content))["components"]["schemas"]
    return {name: definition for name, definition in schemas.items() if name.startswith(_META_V1)}
