"""Nodes and pods show what they use, and autoscalers act on it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

METRICS = "/apis/metrics.k8s.io/v1beta1"
OLDER = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        with opened.simulated_nodes(2):
            yield opened


def test_kubectl_top_shows_nodes_and_pods(server: Orchestrator) -> None:
    uses = [f"--annotations=simulation.decube.io/{use}" for use in ("cpu=250m", "memory=64Mi")]
    server.kubectl("run", "busy", "--image=any", *uses)

    def is_measured() -> bool:
        return '"name":"busy"' in server.kubectl("get", "--raw", f"{METRICS}/pods")

    wait_until(is_measured, "the pod is measured")
    pods = [row.split() for row in server.kubectl("top", "pods", "-A").splitlines()]
    assert ["default", "busy", "250m", "64Mi"] in pods

    def cpu_of_nodes() -> list[str]:
        rows = server.kubectl("top", "nodes", "--no-headers").splitlines()
        return sorted(row.split()[1] for row in rows)

    wait_until(lambda: cpu_of_nodes() == ["300m", "50m"], "only this pod adds to the nodes")


@pytest.mark.parametrize("command", [("nodes",), ("pods", "-A"), ("pods", "--sort-by=cpu")])
def test_decube_top_prints_the_table_of_kubectl(
    server: Orchestrator, command: tuple[str, ...]
) -> None:
    cli = logged_in(server, "cluster-admin")

    def is_equal() -> bool:
        rows = [row.split() for row in cli("top", *command).stdout.splitlines()]
        return rows == [row.split() for row in server.kubectl("top", *command).splitlines()]

    wait_until(is_equal, "both print the same")


def test_a_busy_deployment_grows(server: Orchestrator) -> None:
    # Without a first revision's pod, which could vanish while it is annotated.
    server.kubectl("create", "deployment", "web", "--image=any", "--replicas=0")
    server.kubectl("set", "resources", "deployment", "web", "--requests=cpu=500m")
    server.kubectl("scale", "deployment", "web", "--replicas=1")
    server.kubectl("rollout", "status", "deployment/web", "--timeout=50s")
    server.kubectl("annotate", "pods", "-l", "app=web", "simulation.decube.io/cpu=900m")

    def is_busy() -> bool:
        return '"cpu":"900m"' in server.kubectl("get", "--raw", f"{METRICS}/pods")

    wait_until(is_busy, "the load is reported")
    server.kubectl("autoscale", "deployment", "web", "--cpu=50%", "--max=3")
    server.kubectl("wait", "--for=jsonpath={.spec.replicas}=3", "deployment/web", "--timeout=50s")
    described = ("describe", "hpa", "web")
    wait_until(lambda: "SuccessfulRescale" in server.kubectl(*described), "an event")
    older = server.kubectl("get", "--raw", f"{OLDER}/web")
    assert '"targetCPUUtilizationPercentage":50' in older
    server.kubectl("delete", "hpa,deployment", "web", "--wait=false")
