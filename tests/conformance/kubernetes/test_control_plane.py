"""A real kube-apiserver with its controllers keeps its objects in DeCube, with each engine."""

from __future__ import annotations

import os
import subprocess
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.node import NodeProcess
from tests.support.store.backends import ENGINES
from tests.support.store.postgres import PostgresNode, quick_postgres
from tests.support.store.tikv import TikvNode, TikvStandIn
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.kubernetes_cluster import ControlPlane

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize(
    "engine",
    [
        *ENGINES,
        *(
            pytest.param(engine, marks=pytest.mark.slow)
            for engine in ("memory", "postgres", "tikv")
        ),
    ],
)
def test_a_deployment_runs_and_survives_a_restart_of_a_durable_store(
    tmp_path: Path, engine: str
) -> None:
    require("kube-apiserver")
    require("kube-controller-manager")
    require("kube-scheduler")
    with ExitStack() as stack:
        if engine == "tikv":
            address = stack.enter_context(TikvStandIn()).address
            store: NodeProcess = TikvNode(tmp_path, address)
        elif engine == "postgres":
            store = PostgresNode(tmp_path, stack.enter_context(quick_postgres()).url)
        else:
            store = NodeProcess(tmp_path, DECUBE_STORE_ENGINE=engine)
        cluster = stack.enter_context(ControlPlane(tmp_path, store))
        environment = {**os.environ, "KUBECONFIG": str(cluster.kubeconfig), "HOME": str(tmp_path)}

        def kubectl(*arguments: str) -> str:
            command = [str(require("kubectl")), *arguments]
            return subprocess.run(
                command, env=environment, check=True, capture_output=True, text=True
            ).stdout

        def pods() -> int:
            return len(kubectl("get", "pods", "-o", "name").splitlines())

        kubectl("create", "deployment", "web", "--image=web", "--replicas=3")
        wait_until(lambda: pods() == 3, "the controllers have created the pods")
        if engine != "memory":
            store.kill()
            store.ensure_started()
        wait_until(lambda: "web" in kubectl("get", "deployments"), "the API server reads again")
        kubectl("scale", "deployment", "web", "--replicas=5")
        wait_until(lambda: pods() == 5, "the controllers continue")
