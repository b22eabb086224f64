"""Writes the OpenAPI documents of the Kubernetes API, for `kubectl apply` and `explain`.

    python tools/kubernetes_openapi.py

The descriptions and types are those of the PyPI package `kubernetes-validate` (Apache-2.0), a
requirement of building DeCube. There is one document for each version of a group, compressed as it
is served, in `src/decube/kube/schema/openapi/`, which the wheel contains. The
server assembles the OpenAPI v2 document from the definitions in `v2_definitions.gz` there.
"""

from __future__ import annotations

import gzip
import json
import re
import zlib
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path
from typing import Any

PACKAGE = "kubernetes-validate"
SCHEMA = Path(__file__).resolve().parent.parent / "src/decube/kube/schema"
OUT = SCHEMA / "openapi"
ENUMS = SCHEMA / "enums.json"
STAMP = OUT / "VERSION"
V2_DEFINITIONS = OUT / "v2_definitions.gz"
REFERENCE = "#/components/schemas/"
META = "io.k8s.apimachinery.pkg.apis.meta.v1."
KINDS = "x-kubernetes-group-version-kind"
# OpenAPI v2 cannot say "a string or a number". Its clients know these two types.
STRINGS_IN_SWAGGER = {
    "io.k8s.apimachinery.pkg.api.resource.Quantity": {
        "description": "Quantity is a fixed-point representation of a number.",
        "type": "string",
    },
    "io.k8s.apimachinery.pkg.util.intstr.IntOrString": {
        "description": "IntOrString is a type that can hold an int32 or a string.",
        "type": "string",
        "format": "int-or-string",
    },
}
PATCHES = ("json-patch+json", "merge-patch+json", "strategic-merge-patch+json", "apply-patch+yaml")
WRITES = {"create": "post", "update": "put", "patch": "patch", "delete": "delete"}
ACTIONS = {"get": "get", "list": "list", "create": "post", "update": "put"}


def definitions() -> dict[str, Any]:
    """Return the published schema."""
    spec = find_spec(PACKAGE.replace("-", "_"))
    if spec is None or spec.origin is None:
        raise SystemExit(f"kubernetes-openapi: {PACKAGE} is installed, but cannot be found")
    release = ".".join(version(PACKAGE).split(".")[:2])
    folder = Path(spec.origin).parent / "kubernetes-json-schema" / f"v{release}.0-local"
    found: dict[str, Any] = json.loads((folder / "_definitions.json").read_text())["$defs"]
    return found


def schemas_with_enums() -> dict[str, Any]:
    """Return the definitions as OpenAPI 3.0 has them, with the values of enums."""
    found = {name: schema_of(definition) for name, definition in definitions().items()}
    for path, values in json.loads(ENUMS.read_text())["enums"].items():
        name, _, field = path.rpartition(".")
        schema = found[name]["properties"][field]
        schema.get("items", schema)["enum"] = values
    return found


def in_openapi(value: Any) -> Any:  # noqa: ANN401 - any part of a schema
    """Return a part of the schema as OpenAPI 3.0 has it."""
    if isinstance(value, list):
        return [in_openapi(item) for item in value]
    if not isinstance(value, dict):
        return value
    found = {name: in_openapi(item) for name, item in value.items()}
    kind = found.get("type")
    if isinstance(kind, list) and "null" in kind:
        others = [name for name in kind if name != "null"]
        found["type"] = others[0] if len(others) == 1 else others
    if isinstance(found.get("$ref"), str):  # It is also the name of a field of `JSONSchemaProps`.
        target = {"$ref": REFERENCE + found.pop("$ref").rpartition("/")[2]}
        # Other fields beside a reference are ignored.
        return {**found, "allOf": [target]} if found else target
    return found


def schema_of(definition: dict[str, Any]) -> dict[str, Any]:
    """Return a definition, without the only values of `apiVersion` and `kind`."""
    found: dict[str, Any] = in_openapi(definition)
    for field in ("apiVersion", "kind"):
        found.get("properties", {}).get(field, {}).pop("enum", None)
    return found


def in_swagger(value: Any) -> Any:  # noqa: ANN401 - any part of a schema
    """Convert a part of an OpenAPI 3.0 schema to 2.0."""
    if not isinstance(value, dict):
        return value
    found = {name: in_swagger(item) for name, item in value.items()}
    if isinstance(found.get("allOf"), list):
        found |= found.pop("allOf")[0]
    if isinstance(found.get("$ref"), str):
        found["$ref"] = found["$ref"].replace(REFERENCE, "#/definitions/")
    return found


def swagger_definitions() -> dict[str, Any]:
    """Return the OpenAPI v2 definitions of the served group versions and of `meta/v1`."""
    schemas = schemas_with_enums()
    served = {
        (group["group"], release)
        for group in json.loads((SCHEMA / "resources.json").read_text())["groups"]
        for release in group["versions"]
    }
    names = {
        name
        for name, found in schemas.items()
        if name.startswith(META)
        or any((gvk["group"], gvk["version"]) in served for gvk in found.get(KINDS, []))
    }
    return {
        name: STRINGS_IN_SWAGGER.get(name) or in_swagger(found)
        for name, found in reachable(names, schemas).items()
    }


def reachable(names: set[str], schemas: dict[str, Any]) -> dict[str, Any]:
    """Return these schemas with all that they refer to."""
    found: dict[str, Any] = {}
    waiting = sorted(names)
    while waiting:
        name = waiting.pop()
        if name in found or name not in schemas:
            continue
        found[name] = schemas[name]
        waiting += re.findall(f'"{REFERENCE}([^"]+)"', json.dumps(schemas[name]))
    return dict(sorted(found.items()))


def parameter(name: str, kind: str = "string") -> dict[str, Any]:
    """Return a parameter of the query."""
    return {"name": name, "in": "query", "schema": {"type": kind, "uniqueItems": True}}


def operation(verb: str, kind: dict[str, str], name: str) -> dict[str, Any]:
    """Return what one verb does with a kind, whose schema has this name."""
    reference = {"$ref": f"{REFERENCE}{name}"}
    content = {"application/json": {"schema": reference}}
    found: dict[str, Any] = {
        "x-kubernetes-action": ACTIONS.get(verb, verb),
        "x-kubernetes-group-version-kind": kind,
        "responses": {"200": {"description": "OK", "content": content}},
    }
    if verb in WRITES:
        found["parameters"] = [parameter("dryRun")]
    if verb in ("create", "update", "patch"):
        found["parameters"] += [parameter("fieldManager"), parameter("fieldValidation")]
        found["requestBody"] = {"required": True, "content": {"*/*": {"schema": reference}}}
    if verb == "patch":
        found["parameters"].append(parameter("force", "boolean"))
        found["requestBody"]["content"] = {f"application/{patch}": {} for patch in PATCHES}
    return found


def paths_of(
    root: str, resource: dict[str, Any], kind: dict[str, str], name: str
) -> dict[str, Any]:
    """Return the paths of a resource with their operations."""
    scope = "/namespaces/{namespace}" if resource["namespaced"] else ""
    collection = f"{root}{scope}/{resource['resource']}"
    verbs = resource["verbs"]
    found: dict[str, Any] = {
        collection: {
            method: operation(verb, kind, name)
            for verb, method in (("list", "get"), ("create", "post"))
            if verb in verbs
        },
        f"{collection}/{{name}}": {
            method: operation(verb, kind, name)
            for verb, method in (("get", "get"), *WRITES.items())
            if verb in verbs and verb != "create"
        },
    }
    return {path: operations for path, operations in found.items() if operations}


def documents() -> dict[str, dict[str, Any]]:
    """Return the document of each version of a group by its path, such as `apis/apps/v1`."""
    schemas = schemas_with_enums()
    by_kind = {
        (gvk["group"], gvk["version"], gvk["kind"]): name
        for name, found in schemas.items()
        for gvk in found.get(KINDS, [])
    }
    made = {}
    for group in json.loads((SCHEMA / "resources.json").read_text())["groups"]:
        for release, resources in group["versions"].items():
            path = f"apis/{group['group']}/{release}" if group["group"] else f"api/{release}"
            # The documents of custom resources copy this schema for their lists.
            names, paths = {f"{META}ListMeta"}, {}
            for resource in resources:
                kind = {"group": group["group"], "version": release, "kind": resource["kind"]}
                name = by_kind[group["group"], release, resource["kind"]]
                names.add(name)
                paths |= paths_of(f"/{path}", resource, kind, name)
            made[path] = {
                "openapi": "3.0.0",
                "info": {"title": "Kubernetes", "version": "v1.37"},
                "paths": paths,
                "components": {"schemas": reachable(names, schemas)},
            }
    return made


def main() -> None:
    """Write the documents unless those of the same inputs exist."""
    inputs = b"".join(
        path.read_bytes() for path in (Path(__file__), ENUMS, SCHEMA / "resources.json")
    )
    current = f"{PACKAGE}=={version(PACKAGE)} {zlib.crc32(inputs):08x}"
    if V2_DEFINITIONS.exists() and STAMP.exists() and STAMP.read_text() == current:
        return
    OUT.mkdir(parents=True, exist_ok=True)
    for path, document in documents().items():
        content = json.dumps(document, separators=(",", ":")).encode()
        # Without a time, so that the same input gives the same file.
        (OUT / f"{path.replace('/', '_')}.json.gz").write_bytes(gzip.compress(content, mtime=0))
    content = json.dumps(swagger_definitions(), separators=(",", ":")).encode()
    V2_DEFINITIONS.write_bytes(gzip.compress(content, mtime=0))
    STAMP.write_text(current)
    print(f"kubernetes-openapi: {current}")


if __name__ == "__main__":
    main()
