"""The OpenAPI documents of custom kinds, one for each version of a group.

kubectl reads from them how it can write objects, and `kubectl explain` the descriptions.
"""

from __future__ import annotations

import gzip
import hashlib
from functools import cache
from importlib.resources import files
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.parts.orchestrator.model import schema
from decube.parts.orchestrator.registry.custom.compiled_schema import compiled_schema

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.cache.catalogue import Catalogue

_META: Final = "io.k8s.apimachinery.pkg.apis.meta.v1."
_SHARED_FROM: Final = "apis_scheduling.k8s.io_v1.json.gz"
"""The smallest document of built-in kinds."""
_METADATA: Final = {
    "allOf": [{"$ref": f"#/components/schemas/{_META}ObjectMeta"}],
    "description": "Standard object's metadata.",
}
_PATCHES: Final = (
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
_TEXTS: Final = {
    "apiVersion": "APIVersion defines the versioned schema of this representation of an object.",
    "kind": "Kind is a string value representing the REST resource this object represents.",
}


def custom_hashes(catalogue: Catalogue) -> dict[str, str]:
    """Return the hash of each document by its path, such as `apis/example.com/v1`."""
    found: dict[str, Any] = {}
    for kind in catalogue:
        if kind.custom is not None:
            digest = found.setdefault(f"apis/{kind.api_version}", hashlib.sha256())
            digest.update(f"{kind.kind} {kind.custom.schema_digest}".encode())
    return {path: digest.hexdigest() for path, digest in found.items()}


def custom_schemas(catalogue: Catalogue) -> dict[str, Any]:
    """Return the schemas of all custom kinds, and those that they refer to."""
    own = {_name(kind): _schema(kind) for kind in catalogue if kind.custom is not None}
    return {**_shared(), **own} if own else {}


def custom_document(catalogue: Catalogue, path: str) -> dict[str, Any]:
    """Return the document with this path."""
    kinds = [kind for kind in catalogue if f"apis/{kind.api_version}" == path and kind.custom]
    schemas = {**_shared()}
    paths: dict[str, Any] = {}
    for kind in kinds:
        schemas[_name(kind)] = _schema(kind)
        paths |= _paths(kind)
    return {
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes CRD Swagger", "version": "v0.1.0"},
        "paths": paths,
        "components": {"schemas": schemas},
    }


def _schema(kind: ResourceKind) -> dict[str, Any]:
    """Return the schema of the objects."""
    custom = kind.custom
    source = compiled_schema(custom).root.source if custom is not None else {}
    identity = {name: {"type": "string", "description": text} for name, text in _TEXTS.items()}
    fields = {**source.get("properties", {}), **identity, "metadata": _METADATA}
    about = {"x-kubernetes-group-version-kind": [_identity(kind)]}
    return {**source, "type": "object", "properties": fields, **about}


def _paths(kind: ResourceKind) -> Iterator[tuple[str, dict[str, Any]]]:
    """Return the URLs of a kind with their methods."""
    root = f"/apis/{kind.api_version}"
    scope = "/namespaces/{namespace}" if kind.is_namespaced else ""
    if scope:
        yield f"{root}/{kind.resource}", {"get": _operation(kind, "list")}
    content = f"{root}{scope}/{kind.resource}"
    yield content, {"get": _operation(kind, "list"), "post": _operation(kind, "post")}
    for part in ("", *(f"/{name}" for name in kind.subresources)):
        methods = ("get", "put", "patch") if part else ("get", "put", "patch", "delete")
        yield f"{content}/{{name}}{part}", {name: _operation(kind, name) for name in methods}


def _operation(kind: ResourceKind, method: str) -> dict[str, Any]:
    """Return what a method of an URL takes and answers."""
    names: Iterable[str] = _PARAMETERS[method]
    body = {"schema": {"$ref": f"#/components/schemas/{_name(kind)}"}}
    found = {
        "parameters": [
            {"name": name, "in": "query", "schema": {"type": "string"}} for name in names
        ],
        "responses": {"200": {"description": "OK", "content": {"application/json": body}}},
        "x-kubernetes-action": method,
        "x-kubernetes-group-version-kind": _identity(kind),
    }
    if method == "patch":
        found["requestBody"] = {"content": {name: {"schema": {}} for name in _PATCHES}}
    elif method in ("post", "put"):
        found["requestBody"] = {"content": {"application/json": body}}
    return found


def _identity(kind: ResourceKind) -> dict[str, str]:
    return {"group": kind.group, "version": kind.version, "kind": kind.kind}


def _name(kind: ResourceKind) -> str:
    """Return the name of a schema: `com.example.v1.Widget`."""
    return ".".join([*reversed(kind.group.split(".")), kind.version, kind.kind])


@cache
def _shared() -> dict[str, Any]:
    """Return the schemas of metadata, which are in all documents."""
    content = files(schema).joinpath("openapi", _SHARED_FROM).read_bytes()
    schemas = msgspec.json.decode(gzip.decompress(content))["components"]["schemas"]
    return {name: one for name, one in schemas.items() if name.startswith(_META)}
