"""Jobs with a ServiceAccount on an executor of another machine, with the TLS of an installation."""

from __future__ import annotations

import json
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.access.secured import secure
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.runbooks import tools_on_path
from tests.support.network.switch import Switch
from tests.support.node import NodeProcess
from tests.support.users import executor_login, logged_in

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
        executor = ExecutorProcess(tmp_path / "executor", f"https://{rest}")
        login = executor_login(node, executor.name)
        account = "system:serviceaccount:default:default"
        job = {"name": "a", "command": ["sh", "-ec", SCRIPT], "service_account": "default/default"}
        ca = str(tmp_path / "data/kubernetes/ca.crt")
        with second.entered(), closing(executor):
            admin = logged_in(node, "cluster-admin")
            admin.succeed("access", "grant", "edit", "--user", account, "-n", "default")
            admin.succeed("jobs", "create", "-f", "-", typed=json.dumps(job))
            executor.start(*login, "--cacert", ca, environment=tools_on_path())
            assert logged_in(node, "edit").succeed("jobs", "run", "a", "--wait").splitlines() == [
                f"https://{kubernetes}" if is_port_open else f"https://{rest}/kubernetes",
                *("configmap/made", "web", "configmap/made", ".."),
            ]
