"""Describes the interface that programs of users depend on, as plain data.

    python -m tests.compatibility.interface > tests/compatibility/released/148d583ca/interface.json

This was run on 0.7.0. `test_interface.py` checks that nothing of it is missing.
"""

from __future__ import annotations

import json
import sys
import urllib.request
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

from prometheus_client.parser import text_string_to_metric_families
from tests.support.orchestrator.server import Orchestrator

from decube.cli.command_list import app
from decube.config.keys import keys
from decube.kit.errors import ERROR_MAPPINGS
from decube.pb.decube import decube_pb2, jobs_pb2
from decube.pb.octavius import octavius_pb2

if TYPE_CHECKING:
    from cyclopts import App

Interface = dict[str, Any]


def commands() -> dict[str, list[str]]:
    """Return the options and arguments of each command."""
    found: dict[str, list[str]] = {}

    def add(command: App, path: str) -> None:
        children = [name for name in command if not name.startswith("-")]
        if command.default_command is not None:
            arguments = command.assemble_argument_collection()
            found[path] = sorted({name for each in arguments for name in each.names} - {"*"})
        for name in children:
            add(command[name], f"{path} {name}".strip())

    add(app, "")
    return found


def calls() -> dict[str, list[str]]:
    """Return the gRPC calls, and the number, name and type of each field of their messages."""
    found = {}
    for module in (decube_pb2, jobs_pb2, octavius_pb2):
        for service in module.DESCRIPTOR.services_by_name.values():
            found[service.full_name] = [
                f"{method.name}({method.input_type.name}) {method.output_type.name}"
                for method in service.methods
            ]
        for message in module.DESCRIPTOR.message_types_by_name.values():
            name = message.name if module is decube_pb2 else message.full_name
            found[name] = [f"{field.number} {field.name} {field.type}" for field in message.fields]
    return found


def routes(document: Any) -> dict[str, list[str]]:  # noqa: ANN401 - what JSON holds
    """Return parameters and responses of each REST operation, and the fields of the bodies."""
    found = {}
    for path, item in document["paths"].items():
        for method, operation in item.items():
            parameters = [f"{p['in']} {p['name']}" for p in operation.get("parameters", ())]
            found[f"{method.upper()} {path}"] = sorted([*parameters, *operation["responses"]])
    for name, schema in document["components"]["schemas"].items():
        if fields := schema.get("properties"):
            found[name] = sorted(fields)
    return found


def resources(server: Orchestrator) -> dict[str, list[str]]:
    """Return the verbs of each resource and subresource of the Kubernetes API."""
    groups = json.loads(server.kubectl("get", "--raw", "/apis"))["groups"]
    paths = [
        f"/apis/{version['groupVersion']}" for group in groups for version in group["versions"]
    ]
    return {
        f"{path}/{resource['name']}": sorted(resource["verbs"])
        for path in ("/api/v1", *paths)
        for resource in json.loads(server.kubectl("get", "--raw", path))["resources"]
    }


def metrics(page: str) -> dict[str, list[str]]:
    """Return the labels of each metric."""
    found: dict[str, set[str]] = {}
    for family in text_string_to_metric_families(page):
        for sample in family.samples:
            found.setdefault(sample.name, set()).update(sample.labels)
    return {name: sorted(labels) for name, labels in found.items()}


def interface() -> Interface:
    """Describe this source tree."""
    with TemporaryDirectory() as directory, Orchestrator(Path(directory)) as server:
        server.ensure_started()
        rest, etcd = f"http://{server.rest_address}", f"http://{server.etcd_address}"
        for path in ("/health", "/api/v1/pods", "/api/v1/leases", "/api/v1/snapshots"):
            fetch(rest + path)
        return {
            "commands": commands(),
            "settings": {key.path: key.variable for key in keys().values()},
            "errors": {
                kind.code: [a.exit_code, a.http_status] for kind, a in ERROR_MAPPINGS.items()
            },
            "grpc": calls(),
            "rest": routes(json.loads(fetch(rest + "/openapi.json"))),
            "kubernetes": resources(server),
            "metrics": metrics(fetch(rest + "/metrics")),
            "etcd_metrics": metrics(fetch(etcd + "/metrics")),
        }


def fetch(url: str) -> str:
    """Return the body of a page of the server."""
    with urllib.request.urlopen(url, timeout=30) as response:  # noqa: S310 - http on loopback
        return response.read().decode()


if __name__ == "__main__":
    json.dump(interface(), sys.stdout, indent=1, sort_keys=True)
