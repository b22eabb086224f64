"""A cluster with its own networks and domain, which its agents learn from the server."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.machines import cluster_of_machines
from tests.support.waiting import wait_until
from tools.servers import DECUBE

from decube.kube.kinds import SERVICES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.agent import Agent, Cluster

SETTINGS = {
    "DECUBE_ORCHESTRATOR_POD_NETWORK": "10.42.0.0/16",
    "DECUBE_ORCHESTRATOR_SERVICE_NETWORK": "10.43.0.0/24",
    "DECUBE_ORCHESTRATOR_CLUSTER_DOMAIN": "shop.internal",
}
SCRIPT = """
echo page > /tmp/index.html; httpd -h /tmp
until timeout 2 wget -q -O - http://web.default.svc.shop.internal; do sleep 0.2; done
echo $KUBERNETES_SERVICE_HOST; cat /etc/resolv.conf /etc/hosts; echo done; sleep 1000
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_machines(tmp_path_factory.mktemp("cluster"), ("one",), **SETTINGS) as running:
        yield running


def run(agent: Agent, *command: object) -> str:
    with agent.containerd.network.entered():
        arguments = list(map(str, command))
        return subprocess.run(arguments, capture_output=True, text=True, check=False).stdout


def test_pods_services_and_names_use_the_settings(cluster: Cluster) -> None:
    spec = {"selector": {"app": "web"}, "ports": [{"port": 80}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec}
    cluster.objects.apply(service)
    cluster.run_pod("web", "sh", "-c", SCRIPT, hostname="a", subdomain="b")
    assert cluster.wait_for_phase("web", "Running")["podIP"].startswith("10.42.0.")
    assert cluster.objects.get(SERVICES, "web")["spec"]["clusterIP"].startswith("10.43.0.")
    wait_until(lambda: "done" in cluster.logs("web"), "the pod reaches its Service by name")
    log = cluster.logs("web")
    assert "page\n10.43.0.1\n" in log
    assert "nameserver 10.43.0.10" in log
    assert "search default.svc.shop.internal" in log
    assert "a.b.default.svc.shop.internal" in log
    assert "cluster.local" not in log
    for name in ("10.43.0.1", "kubernetes.default.svc.shop.internal"):
        cluster.kubectl("get", "--raw=/version", f"--tls-server-name={name}")


@pytest.mark.slow  # a trial pod, and test pods
def test_the_check_uses_the_networks_of_the_node(cluster: Cluster) -> None:
    (agent,) = cluster.agents
    options = ("--containerd", agent.containerd.socket, "--data-dir", agent.directory / "data")
    rows = json.loads(run(agent, DECUBE, "agent", "check", "-o", "json", *options))["requirements"]
    assert [row for row in rows if not row["ok"]] == []
    assert "kubernetes.default.svc.shop.internal is 10.43.0.1" in {row["found"] for row in rows}


@pytest.mark.slow  # three starts
def test_the_cluster_and_its_agents_keep_their_networks(cluster: Cluster) -> None:
    (agent,) = cluster.agents
    cluster.stop()
    agent.stop()
    cluster.environment = {**cluster.environment, "DECUBE_ORCHESTRATOR_POD_NETWORK": "10.8.0.0/16"}
    assert cluster.network is not None
    with cluster.network.entered():
        cluster.start()
    assert cluster.running.wait(60) == 2
    assert "10.8.0.0/16, but this cluster was created with 10.42.0.0/16" in cluster.last_output()
    cluster.kill()

    container = {"name": "main", "image": "localhost/busybox:1"}
    container_spec = {
        "hostNetwork": True,
        "dnsPolicy": "ClusterFirstWithHostNet",
        "terminationGracePeriodSeconds": 1,
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "static"}}
    manifest = json.dumps(pod | {"spec": {"containers": [container], **container_spec}})
    (agent.static_pods / "static.json").write_text(manifest)
    before = set(agent.containerd.pods())
    agent.begin()
    wait_until(lambda: set(agent.containerd.pods()) - before, "it runs without the server")
    (sandbox,) = set(agent.containerd.pods()) - before
    (resolv_conf,) = agent.containerd.directory.glob(f"root/*/sandboxes/{sandbox}/resolv.conf")
    assert "nameserver 10.43.0.10" in resolv_conf.read_text()

    settings = cluster.environment.items()
    cluster.environment = {name: value for name, value in settings if name not in SETTINGS}
    cluster.restart()
    assert json.loads(cluster.objects.read("/decube/v1/networks"))["pod_network"] == "10.42.0.0/16"
    agent.stop()
    agent.reset()
    assert "10.43.0." not in run(agent, "ip", "address")
