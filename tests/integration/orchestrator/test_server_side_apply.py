"""`kubectl apply --server-side` works as on Kubernetes."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from collections.abc import Iterator

APPLY = ("apply", "--server-side", "-f", "-")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        yield opened


def config_map(name: str, **data: str) -> str:
    item = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}
    return json.dumps(item)


def managers(server: Orchestrator, name: str) -> dict[str, str]:
    """Return the managers of an object with their operations."""
    found = server.kubectl("get", "configmap", name, "-o", "json", "--show-managed-fields")
    entries = json.loads(found)["metadata"]["managedFields"]
    return {entry["manager"]: entry["operation"] for entry in entries}


def test_two_managers_of_an_object(server: Orchestrator) -> None:
    applied = "configmap/a serverside-applied"
    assert applied in server.kubectl(*APPLY, given=config_map("a", x="1", y="1"))
    assert applied in server.kubectl(*APPLY, given=config_map("a", x="1"))
    assert server.kubectl("get", "configmap", "a", "-o", "jsonpath={.data}") == '{"x":"1"}'
    other = (*APPLY, "--field-manager=other")
    rejected = server.kubectl(*other, given=config_map("a", x="2"), is_ok=False)
    assert 'Apply failed with 1 conflict: conflict with "kubectl": .data.x' in rejected
    assert "--force-conflicts" in rejected
    assert applied in server.kubectl(*other, "--force-conflicts", given=config_map("a", x="2"))
    assert managers(server, "a") == {"other": "Apply"}


def test_an_object_that_was_applied_on_the_client(server: Orchestrator) -> None:
    server.kubectl("apply", "-f", "-", given=config_map("b", x="1", y="1"))
    assert managers(server, "b") == {"kubectl-client-side-apply": "Update"}
    server.kubectl(*APPLY, given=config_map("b", x="2"))
    # kubectl keeps the annotation of its last configuration under a name of its own.
    assert managers(server, "b") == {"kubectl": "Apply", "kubectl-last-applied": "Apply"}
    assert server.kubectl("get", "configmap", "b", "-o", "jsonpath={.data}") == '{"x":"2"}'
    # The annotation is current, so the client can also apply again.
    server.kubectl("apply", "-f", "-", given=config_map("b", z="1"))
    assert server.kubectl("get", "configmap", "b", "-o", "jsonpath={.data}") == '{"z":"1"}'
