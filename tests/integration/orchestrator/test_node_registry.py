"""Mube's agents work unchanged, and the server keeps what they sent."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from pathlib import Path

FILE = """\
listenAddress: ":8080"
nodes:
  - {name: node-b, ip: 10.0.0.2, port: 10250}
  - {name: node-a, ip: 10.0.0.1, port: 10251}
"""
OBJECTS = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: full}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [nodes]}]
  validations: [{expression: "false", message: no new nodes}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: full}
spec: {policyName: full, validationActions: [Deny]}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: node-b, namespace: kube-node-lease}
"""
HEARTBEAT = {"name": "node-a", "runtime": "containerd", "version": "0.1.0", "capacity": 10}


def call(server: Orchestrator, path: str, body: object = None) -> tuple[int, Any]:
    data = None if body is None else json.dumps(body).encode()
    url = f"http://{server.rest_address}{path}"
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310 - http
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


@pytest.fixture
def server(tmp_path: Path) -> Orchestrator:
    file = tmp_path / "apiserver.yaml"
    file.write_text(FILE)
    settings = {"MUBE_APISERVER_CONFIG": str(file), "MUBE_NODE_NOTREADY_TIMEOUT": "1h"}
    return Orchestrator(tmp_path, **settings)


def test_heartbeats_survive_a_restart(server: Orchestrator) -> None:
    unseen = {
        "name": "node-b",
        "ip": "10.0.0.2",
        "port": 10250,
        "state": "Unknown",
        "runtime": "",
        "version": "",
        "capacity": 0,
        "lastHeartbeat": "0001-01-01T00:00:00Z",
    }
    with server:
        server.ensure_started()
        assert call(server, "/healthz") == (200, {"status": "ok"})
        assert call(server, "/kubernetes/api/v1/nodes")[0] in (401, 403)
        status, sent = call(server, "/api/v1/nodes/heartbeat", HEARTBEAT)
        assert status == 202
        assert sent == {
            **HEARTBEAT,
            "ip": "10.0.0.1",
            "port": 10251,
            "state": "Ready",
            "lastHeartbeat": sent["lastHeartbeat"],
        }
        rejected = call(server, "/api/v1/nodes/heartbeat", {**HEARTBEAT, "name": "x"})
        text = 'node "x" is not registered in apiserver config'
        assert rejected == (403, {"error": text})
        for wrong in ({**HEARTBEAT, "capacity": 0}, {"name": "node-a"}, []):
            status, response = call(server, "/api/v1/nodes/heartbeat", wrong)
            assert (status, list(response)) == (400, ["error"])
        server.stop()
        server.ensure_started()
        assert call(server, "/api/v1/nodes") == (200, {"items": [sent, unseen]})
        assert server.kubectl("get", "nodes", "-o", "name").split() == ["node/node-a"]


def test_heartbeats_pass_admission_and_spare_nodes_with_agents(server: Orchestrator) -> None:
    """They skipped policies, and replaced the address and readiness of an agent's node."""
    with server:
        server.ensure_started()
        server.kubectl("apply", "-f", "-", given=OBJECTS)
        assert "no new nodes" in call(server, "/api/v1/nodes/heartbeat", HEARTBEAT)[1]["error"]
        rejected = call(server, "/api/v1/nodes/heartbeat", {**HEARTBEAT, "name": "node-b"})
        assert rejected == (409, {"error": 'node "node-b" has an agent, which reports its status'})
