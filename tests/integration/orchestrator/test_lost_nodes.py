"""The leader acts on the reports of witnesses. No agent runs: the test writes Nodes and Leases."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

from decube.client.rest import RestClient
from decube.kit.net.unix_sockets import OWNER_SOCKET

if TYPE_CHECKING:
    from pathlib import Path


def create(server: Orchestrator, *items: dict[str, Any]) -> None:
    listing = {"apiVersion": "v1", "kind": "List", "items": items}
    server.kubectl("create", "-f", "-", given=json.dumps(listing))


def node(name: str) -> dict[str, Any]:
    ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": "2026-01-01T00:00:00Z"}
    status = {"conditions": [ready], "allocatable": {"pods": "10"}, "capacity": {"pods": "10"}}
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status}


def report(witness: str, silent: str) -> dict[str, Any]:
    annotations = {"decube.io/silent-peers": silent}
    metadata = {"name": witness, "namespace": "kube-node-lease", "annotations": annotations}
    return {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata}


def reasons_of_problems(server: Orchestrator) -> list[str]:
    client = RestClient(f"unix:{server.directory / 'data' / OWNER_SOCKET}", 30)
    return [problem["reason"] for problem in client.call("GET", "/api/v1/problems")["problems"]]


def test_two_witnesses_replace_the_pods_of_a_namespace_that_opts_in(tmp_path: Path) -> None:
    with Orchestrator(tmp_path, DECUBE_ORCHESTRATOR_NODE_TIMEOUT="1h") as server:
        server.ensure_started()

        def nodes_of_pods(namespace: str) -> list[str]:
            pods = json.loads(server.kubectl("get", "pods", "-n", namespace, "-o", "json"))["items"]
            active = (pod for pod in pods if "deletionTimestamp" not in pod["metadata"])
            return [pod["spec"].get("nodeName", "") for pod in active]

        create(server, node("dead"))
        server.kubectl("create", "namespace", "quick")
        server.kubectl("label", "namespace", "quick", "decube.io/quick-replacement=true")
        for namespace in ("default", "quick"):
            server.kubectl("create", "deployment", "web", "--image=web", "-n", namespace)
        wait_until(
            lambda: nodes_of_pods("default") == nodes_of_pods("quick") == ["dead"], "both are bound"
        )
        create(server, node("a"), node("b"), node("c"))
        create(server, report("a", "dead,b,c"), report("b", "dead,c"))
        wait_until(lambda: "too many nodes are silent" in server.log.read_text(), "it holds back")
        wait_until(lambda: "TooManySilentNodes" in reasons_of_problems(server), "it is a problem")
        assert nodes_of_pods("quick") == ["dead"]

        withdrawal = ("lease/b", "-n", "kube-node-lease", "decube.io/silent-peers=dead")
        server.kubectl("annotate", "--overwrite", *withdrawal)
        wait_until(lambda: nodes_of_pods("quick") in (["a"], ["b"], ["c"]), "the pod is replaced")
        assert nodes_of_pods("default") == ["dead"]
        wait_until(lambda: "TooManySilentNodes" not in reasons_of_problems(server), "it has ended")
        reasons = 'jsonpath={.items[*].status.conditions[?(@.type=="Ready")].reason}'
        assert server.kubectl("get", "nodes", "-o", reasons).split() == ["NodeLost"]
        assert "NoExecute" not in server.kubectl("get", "node", "dead", "-o", "json")
