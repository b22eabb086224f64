"""A server's scheduler, as people with kubectl see it."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

NODE = {
    "apiVersion": "v1",
    "kind": "Node",
    "metadata": {"name": "node-1"},
    "status": {
        "allocatable": {"cpu": "2", "memory": "4Gi", "pods": "10"},
        "conditions": [
            {"type": "Ready", "status": "True", "lastHeartbeatTime": "2026-01-01T00:00:00Z"}
        ],
    },
}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    directory = tmp_path_factory.mktemp("orchestrator")
    # The node sends no heartbeats.
    with Orchestrator(directory, DECUBE_ORCHESTRATOR_NODE_TIMEOUT="1h") as opened:
        opened.ensure_started()
        opened.kubectl("create", "-f", "-", given=json.dumps(NODE))
        yield opened


def run(server: Orchestrator, name: str, **spec: object) -> None:
    overrides = json.dumps({"spec": spec})
    server.kubectl("run", name, "--image=web", f"--overrides={overrides}")


def node_of(server: Orchestrator, name: str) -> str:
    return server.kubectl("get", "pod", name, "-o", "jsonpath={.spec.nodeName}")


def test_a_pod_gets_a_node(server: Orchestrator) -> None:
    run(server, "small")
    wait_until(lambda: node_of(server, "small") == "node-1", "the pod has a node")


def test_describe_says_why_a_pod_waits(server: Orchestrator) -> None:
    run(server, "picky", nodeSelector={"disk": "ssd"})
    text = "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector."

    def described() -> bool:
        return text in server.kubectl("describe", "pod", "picky").partition("Events:")[2]

    wait_until(described, "an event says why")
    server.kubectl("label", "node", "node-1", "disk=ssd")
    wait_until(lambda: node_of(server, "picky") == "node-1", "the pod has a node")


def test_another_scheduler_binds_its_pods(server: Orchestrator, tmp_path: Path) -> None:
    run(server, "foreign", schedulerName="other")
    file = tmp_path / "binding.json"
    binding = {
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"name": "foreign"},
        "target": {"kind": "Node", "name": "node-1"},
    }
    file.write_text(json.dumps(binding))
    command = ("create", "--raw", "/api/v1/namespaces/default/pods/foreign/binding", "-f")
    assert "Success" in server.kubectl(*command, str(file))
    assert node_of(server, "foreign") == "node-1"
    rejected = server.kubectl(*command, str(file), is_ok=False)
    assert 'pod foreign is already assigned to node "node-1"' in rejected
    old = ("create", "--raw", "/api/v1/namespaces/default/bindings", "-f")
    rejected = server.kubectl(*old, str(file), is_ok=False)
    assert 'pod foreign is already assigned to node "node-1"' in rejected
