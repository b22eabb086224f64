"""Jobs with a ServiceAccount on an executor of another machine, with the TLS of an installation."""

from __future__ import annotations

import json
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.access.secured import owner_of, secure, succeed
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.runbooks import tools_on_path
from tests.support.network.switch import Switch
from tests.support.node import NodeProcess

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.slow
SCRIPT = """
    kubectl config view -o jsonpath={..server}; echo
    kubectl create configmap made -o name
    helm create chart >/dev/null; rm -r chart/templates/*; helm install web chart >/dev/null
    helm list --short
    decube get configmap made -o name
    decube jobs oidc-token vault | tr -cd .
"""


@pytest.mark.parametrize("is_port_open", [True, False], ids=["kubernetes-port", "rest-port"])
def test_all_tools_reach_the_server(tmp_path: Path, *, is_port_open: bool) -> None:
    with closing(Switch()) as switch, NodeProcess(tmp_path) as node:
        first, second = switch.add(), switch.add()
        secure(node)
        rest, kubernetes = (
            f"{first.address}:{node.ports[port]}" for port in ("rest", "kubernetes")
        )
        node.environment["DECUBE_API_REST_ADDRESS"] = f"0.0.0.0:{node.ports['rest']}"
        node.environment["DECUBE_API_REST_ADVERTISE_ADDRESS"] = rest
        if is_port_open:
            node.environment["DECUBE_ORCHESTRATOR_ADDRESS"] = kubernetes
        with first.entered():
            node.ensure_started()
        owner, executor = owner_of(node), ExecutorProcess(tmp_path / "executor", f"https://{rest}")
        created = succeed(
            owner, "access", "tokens", "create", "--executor", executor.name, "-o", "json"
        )
        token = json.loads(created)["token"]
        account = "system:serviceaccount:default:default"
        succeed(owner, "access", "grant", "edit", "--user", account, "-n", "default")
        job = {"name": "a", "command": ["sh", "-ec", SCRIPT], "service_account": "default/default"}
        succeed(owner, "jobs", "create", "-f", "-", typed=json.dumps(job))
        ca = str(tmp_path / "data/kubernetes/ca.crt")
        with second.entered(), closing(executor):
            executor.start("--token", token, "--cacert", ca, environment=tools_on_path())
            assert succeed(owner, "jobs", "run", "a", "--wait").splitlines() == [
                f"https://{kubernetes}" if is_port_open else f"https://{rest}/kubernetes",
                *("configmap/made", "web", "configmap/made", ".."),
            ]
