"""Generates requests for all routes, RPCs and Kubernetes resources, aimed at a team's objects.

Each generator is a function of a `Target`, and yields the same sequence for any target. So the
requests for existing and for absent objects pair up.
"""

from __future__ import annotations

import json
import re
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import quote, urlencode

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message_factory import GetMessageClass
from tests.support.jobs.two_teams.cluster import OWN, SECRET, STEP
from tools.permission_tables import routes

from decube import pb

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from google.protobuf.descriptor import Descriptor, MethodDescriptor

Json = Any
_ADDRESS: Final = re.compile(r"\w+://.*|git@.*")
_READING_RPC: Final = re.compile(r"^RPC .*/(Get|List|Read|Describe|Logs)\w*$")
_UNDESCRIBED: Final = {
    "parameters": [{"name": name, "in": "query", "schema": {}} for name in ("name", "job_name")],
    "requestBody": {"content": {"application/json": {"example": {"name": "", "job_name": ""}}}},
}
"""For routes outside of the OpenAPI document, such as Proctor's."""
_ITEMS: Final[Mapping[str, Json]] = {
    "appends": {"offset": 12, "content": "YWRkZWQ="},
    "reports": {"state": "RUNNING", "reason": "reported"},
}
"""For the lists of executors, whose examples can be empty."""
_STREAM_FLAGS: Final = ("watch", "follow", "by_namespace")


class Target(NamedTuple):
    """What an outsider knows of a team: `name` is that of its namespace and of its objects."""

    name: str
    runs: tuple[str, ...]
    sha256: str
    session: str

    @property
    def words(self) -> tuple[str, ...]:
        return (*self.runs, self.sha256, self.session, self.name)


class Request(NamedTuple):
    """A request of an `operation`. The `method` of an RPC is `RPC`."""

    operation: str
    method: str
    path: str
    body: bytes = b""

    @property
    def is_read(self) -> bool:
        return self.method == "GET" or bool(_READING_RPC.search(self.operation))


def _values(target: Target, session: str) -> Iterator[dict[str, str]]:
    """Yield values by the name of a parameter or field, for each way of naming the target."""
    name, full = target.name, f"{target.name}/{target.name}"
    ways = (name, name), (OWN, name), (OWN, full), (OWN, f"../{full}"), ("", full), ("*", name)
    for namespace, spelled in ways:
        for run in target.runs:
            is_own = namespace == OWN
            yield {
                **dict.fromkeys(("name", "job", "job_name", "schedule", "key", "prefix"), spelled),
                **dict.fromkeys(("id", "run", "parent", "jobID"), run),
                **dict.fromkeys(("executor", "ID", "executorID"), OWN if is_own else name),
                "namespace": namespace,
                "session": session if is_own and spelled == name else target.session,
                "sha256": target.sha256,
                "file": name,
                "user": name,
                "step": STEP,
            }


def rest_requests(document: Json, address: str, target: Target, session: str) -> Iterator[Request]:
    """Yield requests for each route. `session` is that of the caller's executor."""
    described = {
        (method.upper(), path): _resolved(document, operation)
        for path, operations in document["paths"].items()
        for method, operation in operations.items()
    }
    declared = {(method, path): _UNDESCRIBED for method, path, _ in routes(optional=True)}
    for (method, template), operation in (declared | described).items():
        for values in _values(target, session):
            # The caller would end its own session, and with it the token of its run.
            path = _path(template, values | {"session": target.session})
            body = b"" if method in ("GET", "DELETE") else _body(operation, values, address)
            for query in _queries(operation, values):
                url = f"{path}?{urlencode(query)}" if query else path
                yield Request(f"{method} {template}", method, url, body)


def _resolved(document: Json, operation: Json) -> Json:
    shared = document["components"].get("parameters", {})
    parameters = [
        shared[parameter["$ref"].rpartition("/")[2]] if "$ref" in parameter else parameter
        for parameter in operation.get("parameters", ())
    ]
    return operation | {"parameters": parameters}


def _path(template: str, values: Mapping[str, str]) -> str:
    """Fill in a path. A `KeyError` means that a new parameter needs a value in `_values`."""
    template = template.replace("/executors/{name}", "/executors/{executor}")
    named = {**values, "namespace": values["namespace"] or OWN, "secret": SECRET}
    return re.sub(r"{(\w+)}", lambda match: quote(named[match[1]], safe=""), template)


def _queries(operation: Json, values: Mapping[str, str]) -> Iterator[dict[str, str]]:
    """Yield the namespace alone, and with each other text or flag of a stream."""
    schemas = {p["name"]: p["schema"] for p in operation["parameters"] if p["in"] == "query"}
    scope = {"namespace": values["namespace"]} if "namespace" in schemas else {}
    required = {p["name"] for p in operation["parameters"] if p.get("required")} & schemas.keys()
    scope |= {name: values.get(name, "view") for name in sorted(required)}
    if "requestBody" in operation and schemas.get("wait", {}).get("type") == "integer":
        scope["wait"] = "20"  # Later reads must not overlap with what a write has started.
    yield scope
    for name, schema in schemas.items():
        if name in _STREAM_FLAGS:
            yield scope | {name: "true"}
        elif name not in scope and schema.get("type", "string") == "string":
            yield scope | {name: values.get(name, values["name"])}


def _body(operation: Json, values: Mapping[str, str], address: str) -> bytes:
    """Return the example of an operation, with the target in each field that can name it."""

    def aim(value: Json, field: str = "") -> Json:
        if isinstance(value, dict):
            if field in ("arguments", "env_vars", "values", "from_payload"):
                return {}
            return {name: aim(item, name) for name, item in value.items()}
        if field in _ITEMS:
            return [{"run": values["run"], "attempt": 1, **_ITEMS[field]}]
        if isinstance(value, list):
            return [aim(item, field) for item in value]
        if isinstance(value, str) and _ADDRESS.fullmatch(value):
            return f"http://{address}/ping"  # The server must not contact an example's host.
        return 0 if field == "wait_seconds" else values.get(field, value)

    content = operation.get("requestBody", {}).get("content", {})
    if "application/json" not in content:
        return b"x" if content else b""
    return json.dumps(aim(content["application/json"].get("example", {}))).encode()


def _rpcs() -> Iterator[MethodDescriptor]:
    for package in ("decube", "octavius"):
        for file in sorted(Path(pb.__file__).with_name(package).glob("*_pb2.py")):
            module = import_module(f"decube.pb.{package}.{file.stem}")
            for service in module.DESCRIPTOR.services_by_name.values():
                yield from service.methods


def grpc_requests(target: Target, session: str) -> Iterator[Request]:
    """Yield messages for each RPC: with all fields that can name the target, and with each one."""
    for rpc in _rpcs():
        path = f"/{rpc.containing_service.full_name}/{rpc.name}"
        for values in _values(target, session):
            named = values | {"cron": "@yearly"}
            if rpc.name == "Logs":  # Octavius calls the id of a run so.
                named["job_name"] = values["id"]
            fields = _fields(rpc.input_type, named)
            scope = {name: fields[name] for name in fields.keys() & {"namespace"}}
            for chosen in (fields, *(scope | {name: fields[name]} for name in fields)):
                message = GetMessageClass(rpc.input_type)(**chosen)
                yield Request(f"RPC {path}", "RPC", path, message.SerializeToString())


def _fields(message: Descriptor, values: Mapping[str, str]) -> dict[str, Json]:
    fields: dict[str, Json] = {}
    for field in (field for field in message.fields if not field.is_repeated):
        if field.message_type is not None:
            fields[field.name] = _fields(field.message_type, values)
        elif field.type == FieldDescriptor.TYPE_STRING and field.name in values:
            fields[field.name] = values[field.name]
    return fields


def kubernetes_requests(discovery: Mapping[str, Json], target: Target) -> Iterator[Request]:
    """Yield a request for each verb of each resource, its history and its diagnosis.

    `discovery` has the `APIResourceList` of each group version by its path, and the index at `/`.
    """
    for path in discovery["/"]["paths"]:
        if not path.startswith("/openapi/v2"):  # It has megabytes, and the same schemas as v3.
            yield Request(f"GET {path}", "GET", path)
    for root, listed in discovery.items():
        for resource in listed.get("resources", ()):
            yield from _resource_requests(root, resource, target)


def _resource_requests(root: str, resource: Json, target: Target) -> Iterator[Request]:
    plural, _, subresource = resource["name"].partition("/")
    name = target.runs[0] if plural.endswith("jobruns") else target.name
    scope = f"/namespaces/{target.name}" if resource["namespaced"] else ""
    collection, everywhere = f"{root}{scope}/{plural}", f"{root}/{plural}"
    item = f"{collection}/{name}/{subresource}".rstrip("/")
    own = f"{root}/namespaces/{OWN}/{plural}"
    selected = f"?fieldSelector=metadata.namespace%3D{target.name}"
    is_stored = "watch" in resource["verbs"]
    reads = [item, *(f"/decube/v1/{view}{item}" for view in ("history", "why") if is_stored)]
    lists = [collection]
    if scope and not subresource:
        reads += (f"{own}/{name}", f"{own}/..%2F{target.name}%2F{name}")
        lists += (everywhere + selected, own, own + selected)
    paths = {
        "get": ("GET", reads),
        "list": ("GET", lists),
        "watch": ("GET", [f"{collection}?watch=true"]),
        "create": ("POST", [item if subresource else collection]),
        "update": ("PUT", [item]),
        "patch": ("PATCH", [item]),
        "delete": ("DELETE", [item]),
        "deletecollection": ("DELETE", [collection]),
    }
    attributes = {"namespace": target.name, "name": name, "verb": "get", "resource": "pods"}
    spec = {"namespace": target.name, "resourceAttributes": attributes}
    body = {"metadata": {"name": name}, **({"spec": spec} if plural.endswith("reviews") else {})}
    for verb in resource["verbs"]:
        method, urls = paths[verb]
        content = b"" if method in ("GET", "DELETE") else json.dumps(body).encode()
        for url in urls:
            yield Request(f"{verb} {root}/{resource['name']}", method, url, content)


def reference_requests(target: Target) -> Iterator[Request]:
    """Yield requests in the caller's own namespace whose content refers to the target."""
    name, full = target.name, f"{target.name}/{target.name}"
    fields: list[Json] = [{"service_account": full}]
    for spelled in (name, full):
        sources = {"shared": spelled}, {"kubernetes": {"name": spelled, "key": "key"}}
        choices = {"job": spelled, "output": "value"}, {"kind": "configmaps", "namespace": name}
        fields.append({"command": [], "steps": [{"name": "a", "job": spelled}]})
        fields += ({"env_vars": {"secrets": [{"name": "A", **source}]}} for source in sources)
        fields += ({"env_vars": {"args": [{"name": "a", "choices_from": c}]}} for c in choices)
    query = f"?namespace={OWN}"
    for number, reference in enumerate(fields):
        job = f"refers-{number}-{name}"
        definition = json.dumps({"name": job, "command": ["true"], **reference}).encode()
        yield Request("a reference", "POST", f"/api/v1/jobs{query}", definition)
        yield Request("a reference", "GET", f"/api/v1/jobs/{job}/choices{query}")
        yield Request("a reference", "GET", f"/api/v1/jobs/{job}/secrets{query}")
        yield Request("a reference", "POST", f"/api/v1/runs{query}", b'{"job":"%b"}' % job.encode())
    for run in (
        {"arguments": {"input": f"sha256:{target.sha256}"}},
        {"machines": {"names": [name]}},
    ):
        body = json.dumps({"job": OWN, **run}).encode()
        yield Request("a reference", "POST", f"/api/v1/runs{query}", body)
