"""Running agents repair the network of their pods, and move it to new pod CIDRs."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.network.shell import shell
from tests.support.nodes.agent import is_ready
from tests.support.nodes.machines import cluster_of_machines
from tests.support.waiting import wait_until

from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.agent import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

SERVER: Final = "mkdir /www; echo served > /www/index.html; exec httpd -f -p 8080 -h /www"
NEW_CIDR: Final = "10.240.77.0/24"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_machines(tmp_path_factory.mktemp("cluster"), ("one", "two")) as running:
        running.run_pod("client", nodeName="one")
        running.run_pod("web", "sh", "-c", SERVER, nodeName="two")
        running.wait_for_ready_pods("client", "web")
        yield running


def on(cluster: Cluster, node: int, script: str) -> str:
    with cluster.agents[node].containerd.network.entered():
        return shell(script)


def wait_for_traffic(cluster: Cluster, when: str) -> None:
    ip = cluster.pod("web")["status"]["podIP"]
    request = f"printf 'GET / HTTP/1.0\\r\\n\\r\\n' | timeout 2 nc {ip} 8080 || true"
    command = ("exec", "client", "--", "sh", "-c", request)
    wait_until(lambda: "served" in cluster.kubectl(*command), f"the pod responds {when}")


def test_traffic_returns_without_a_restart_of_the_pod(cluster: Cluster) -> None:
    agent = cluster.agents[1]
    for disturbance in (
        "ip link set eth0 down; ip link set eth0 up",
        "ip link delete decube0",
        "ip address flush dev decube0",
        "echo 0 > /proc/sys/net/ipv4/ip_forward",
    ):
        on(cluster, 1, disturbance)
        wait_for_traffic(cluster, f"after {disturbance}")
    on(cluster, 1, "nft flush chain ip decube_pods out")
    wait_until(
        lambda: "masquerade" in on(cluster, 1, "nft list table ip decube_pods"), "it is back"
    )
    agent.stop()
    on(cluster, 1, "ip link delete decube0")
    agent.start()
    wait_for_traffic(cluster, "after the bridge was deleted while no agent ran")
    assert cluster.pod("web")["status"]["containerStatuses"][0]["restartCount"] == 0


def test_a_node_moves_to_a_new_pod_cidr_with_its_pods(cluster: Cluster) -> None:
    """The bridge had both addresses, and no pod started."""
    agent, node = cluster.agents[1], cluster.objects.get(NODES, "two")
    old_prefix = node["spec"]["podCIDR"].removesuffix("0/24")
    metadata = {key: node["metadata"].get(key, {}) for key in ("name", "labels", "annotations")}
    spec = {"podCIDR": NEW_CIDR, "podCIDRs": [NEW_CIDR]}
    agent.stop()
    cluster.objects.delete(NODES, "two")
    cluster.kubectl(
        "create", "-f", "-", given=json.dumps(node | {"metadata": metadata, "spec": spec})
    )
    agent.start()
    cluster.wait_for_status(
        "web",
        lambda status: is_ready(status) and status["podIP"].startswith("10.240.77."),
        "the pod runs with a new IP",
    )
    wait_for_traffic(cluster, "at its new IP")
    for machine in (0, 1):
        wait_until(
            lambda n=machine: old_prefix not in on(cluster, n, "ip a; ip route; nft list ruleset"),
            "nothing of the old CIDR is left",
        )
    assert not list(agent.directory.glob(f"data/addresses/*/{old_prefix}*"))
