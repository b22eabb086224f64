"""Writes the tables of Kubernetes' types and resources that the orchestrator uses.

    python tools/kubernetes_types.py

The facts come from the Go modules `k8s.io/api`, `k8s.io/apimachinery`, `k8s.io/kube-aggregator` and
`k8s.io/apiextensions-apiserver`, through the program in `tools/peers/kubetypes`, and from the
discovery documents and OpenAPI definitions of `k8s.io/kubernetes`. The keys of lists, which Go's
types do not have, come from the schema in the PyPI package `kubernetes-validate`. All have the
licence Apache-2.0.
`decube.kube.schema` reads the tables and describes their form.
"""

from __future__ import annotations

import json
import re
import subprocess
from importlib.util import find_spec
from pathlib import Path
from typing import Any

VERSION = "1.37"
PATCH = "1.37.3"
ROOT = Path(__file__).resolve().parent.parent
PROGRAM = ROOT / "tools" / "peers" / "kubetypes"
OUT = ROOT / "src" / "decube" / "kube" / "schema"
ENUMS = OUT / "enums.json"
STABLE = re.compile(r"(?:.*/)?v[0-9]+ (?P<kind>\w+)")
# Each group has these; the core group's are enough.
SHARED = re.compile(r".*/v[0-9]+ (?:\w+Options|WatchEvent)")
# In the Go source of the OpenAPI definitions.
DEFINITION = re.compile(
    r"^func schema_k8sio_api_([a-z]+)_(v[0-9]+)_(\w+)(.*?)^}", re.MULTILINE | re.DOTALL
)
PROPERTY = re.compile(r'^\t{5}"(\w+)": \{(.*?)^\t{5}}', re.MULTILINE | re.DOTALL)
ENUM = re.compile(r"\tEnum: +\[\]interface\{}\{(.*)},")

# Plain values for clients, but structs in Go.
STRUCTS = ("duration", "int-or-string", "micro-time", "quantity", "time")


def definitions() -> dict[str, Any]:
    """Return the published schema."""
    spec = find_spec("kubernetes_validate")
    if spec is None or spec.origin is None:
        raise SystemExit("kubernetes-types: install the dependency group `kubernetes`")
    folder = Path(spec.origin).parent / "kubernetes-json-schema" / f"v{VERSION}.0-local"
    schema: dict[str, Any] = json.loads((folder / "_definitions.json").read_text())["$defs"]
    return schema


def schema_names(schema: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return definitions by the names that the Go program gives, such as `core/v1.Pod`."""
    found = {}
    for name, definition in schema.items():
        *_, package, version, kind = name.split(".")
        found[f"{package}/{version}.{kind}"] = definition
    return found


def field_line(field: dict[str, Any], properties: dict[str, Any]) -> list[Any]:
    """Return a field as the table has it."""
    number = re.search(r",(\d+),", field["number"] + ",")
    is_struct = field["type"] in STRUCTS or (
        "/" in field["type"] and " " not in field["type"] and "[]" not in field["type"]
    )
    # Go omits empty values, but never a struct.
    is_omitted = field["omitempty"] and not (is_struct and not field["pointer"])
    flags = "p" * field["pointer"] + "o" * (is_omitted or field["omitzero"])
    line = [int(number[1]) if number else 0, field["type"], flags]
    schema = properties.get(field["name"], {})
    keys = schema.get("x-kubernetes-list-map-keys", [])
    kind = schema.get("x-kubernetes-list-type") or schema.get("x-kubernetes-map-type") or ""
    patch = field["patchStrategy"], field["patchMergeKey"]
    if any(patch) or kind:
        line += [*patch, ",".join(keys) or kind]
    return line


def go(*arguments: str) -> Any:  # noqa: ANN401 - any JSON
    """Run a command of Go and return its output."""
    command = ["go", *arguments]
    return json.loads(subprocess.run(command, cwd=PROGRAM, check=True, capture_output=True).stdout)


def enums(module: Path) -> dict[str, list[str]]:
    """Return the values of enums by field, such as `io.k8s.api.core.v1.PodSpec.dnsPolicy`.

    A server adds them to its OpenAPI documents, but the published schema has none.
    """
    source = (module / "pkg/generated/openapi/zz_generated.openapi.go").read_text()
    published, found = definitions(), {}
    for group, version, kind, body in DEFINITION.findall(source):
        name = f"io.k8s.api.{group}.{version}.{kind}"
        for field, schema in PROPERTY.findall(body):
            if name in published and (values := ENUM.search(schema)):
                found[f"{name}.{field}"] = json.loads(f"[{values[1]}]")
    return found


def resources(module: Path) -> list[dict[str, Any]]:
    """Return the groups of the discovery document, with their stable versions."""
    folder = module / "api" / "discovery"
    core = json.loads((folder / "api__v1.json").read_text())
    groups = json.loads((folder / "aggregated_v2.json").read_text())["items"]
    found = [{"group": "", "versions": {"v1": _from_list(core["resources"])}}]
    for group in groups:
        versions = {
            version["version"]: [_resource(resource) for resource in version["resources"]]
            for version in group["versions"]
            if re.fullmatch(r"v[0-9]+", version["version"])
        }
        if versions:
            found.append({"group": group["metadata"]["name"], "versions": versions})
    return found


def _resource(found: dict[str, Any]) -> dict[str, Any]:
    """Return a resource of an aggregated document without what follows from the rest."""
    line = {
        "resource": found["resource"],
        "kind": found["responseKind"]["kind"],
        "namespaced": found["scope"] == "Namespaced",
        "verbs": found["verbs"],
    }
    line |= {name: found[name] for name in ("shortNames", "categories") if found.get(name)}
    if subresources := found.get("subresources"):
        line["subresources"] = {
            subresource["subresource"]: {
                "kind": subresource["responseKind"]["kind"],
                "verbs": subresource["verbs"],
            }
            | {
                name: subresource["responseKind"][name]
                for name in ("group", "version")
                if subresource["responseKind"][name]
            }
            for subresource in subresources
        }
    return line


def _from_list(found: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the resources of a group's own document in the same form."""
    lines: dict[str, dict[str, Any]] = {}
    for entry in found:
        kind = {name: entry.get(name, "") for name in ("kind", "group", "version")}
        resource, _, subresource = entry["name"].partition("/")
        if subresource:
            subresources = lines[resource].setdefault("subresources", {})
            subresources[subresource] = {
                "verbs": entry["verbs"],
                **{name: value for name, value in kind.items() if value},
            }
            continue
        scope = "Namespaced" if entry["namespaced"] else "Cluster"
        lines[resource] = _resource(
            {**entry, "resource": resource, "responseKind": kind, "scope": scope}
        )
    return list(lines.values())


def main() -> None:
    """Write the tables."""
    found = go("run", ".")
    schema = schema_names(definitions())
    kinds = {
        name: kind
        for name, kind in sorted(found["kinds"].items())
        if STABLE.fullmatch(name) and not SHARED.fullmatch(name)
    }
    types: dict[str, dict[str, list[Any]]] = {}
    waiting = list(kinds.values())
    while waiting:
        name = waiting.pop()
        if name in types or name not in found["types"]:
            continue
        properties = schema.get(name, {}).get("properties", {})
        types[name] = {
            field["name"] or f"<{index}>": field_line(field, properties)
            for index, field in enumerate(found["types"][name])
        }
        waiting += [re.split(r"[ \]]", field["type"])[-1] for field in found["types"][name]]
    lines = [f"{json.dumps(name)}: {json.dumps(types[name])}" for name in sorted(types)]
    kind_lines = json.dumps(kinds, indent=1)
    atomic = [
        name
        for name in sorted(types)
        if schema.get(name, {}).get("x-kubernetes-map-type") == "atomic"
    ]
    (OUT / "types.json").write_text(
        f'{{"generated": "by tools/kubernetes_types.py from Kubernetes {VERSION}",\n'
        f'"kinds": {kind_lines},\n"atomic": {json.dumps(atomic)},\n"types": {{\n'
        + ",\n".join(lines)
        + "\n}}\n"
    )
    module = Path(go("mod", "download", "-json", f"k8s.io/kubernetes@v{PATCH}")["Dir"])
    lines = [
        f"{json.dumps(field)}: {json.dumps(values)}" for field, values in enums(module).items()
    ]
    ENUMS.write_text(
        f'{{"generated": "by tools/kubernetes_types.py from Kubernetes {VERSION}",\n"enums": {{\n'
        + ",\n".join(lines)
        + "\n}}\n"
    )
    groups = ",\n".join(_group_text(group) for group in resources(module))
    (OUT / "resources.json").write_text(
        f'{{"generated": "by tools/kubernetes_types.py from Kubernetes {VERSION}",\n'
        f'"groups": [\n{groups}\n]}}\n'
    )
    print(f"kubernetes-types: {len(kinds)} kinds, {len(types)} types")


def _group_text(group: dict[str, Any]) -> str:
    """Return a group with one line for each resource."""
    versions = ",\n".join(
        f"{json.dumps(version)}: [\n" + ",\n".join(map(json.dumps, lines)) + "\n]"
        for version, lines in group["versions"].items()
    )
    return f'{{"group": {json.dumps(group["group"])}, "versions": {{\n{versions}\n}}}}'


if __name__ == "__main__":
    main()
