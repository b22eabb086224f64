"""The CNI files of other programs become the pod network only by choice, and never silently."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.podman import PODMAN_FILE, podman_network
from tools.servers import DECUBE

from decube.kube.conditions import find_condition
from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

pytestmark = pytest.mark.requires("nft")
DENY_ALL = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "closed"},
    "spec": {"podSelector": {}},
}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with cluster_of_one(tmp_path) as cluster:
        yield cluster


def add_network(cluster: Cluster, name: str) -> Path:
    directory = cluster.agents[0].containerd.directory
    file = directory / "cni" / name
    file.write_text(podman_network(dataDir=str(directory / "addresses")))
    return file


def restart_agent(cluster: Cluster, cni: str | None = None) -> None:
    (agent,) = cluster.agents
    agent.stop()
    agent.set_option("--cni", cni)
    agent.start()


def wait_for_reason(cluster: Cluster, condition: str, reason: str) -> str:
    """Wait until a condition of the node has a reason, and return its message."""
    node = cluster.objects.wait_for(
        NODES,
        "one",
        lambda node: find_condition(node["status"]["conditions"], condition)["reason"] == reason,
        f"{condition} has the reason {reason}",
    )
    return find_condition(node["status"]["conditions"], condition)["message"]


def test_no_pod_gets_a_network_that_nobody_has_chosen(cluster: Cluster) -> None:
    """Podman's file became the pod network: pods shared addresses, and policies had no effect."""
    add_network(cluster, PODMAN_FILE)
    preferred = add_network(cluster, "00-other.conflist")
    restart_agent(cluster)
    cluster.run_pod("web", nodeName="one")
    cluster.wait_for_event("web", "FailedCreatePodSandBox: .*would use .*00-other")
    assert "--cni external" in wait_for_reason(cluster, "NetworkUnavailable", "CNIConfigOverridden")
    preferred.unlink()
    assert cluster.wait_for_phase("web", "Running")["podIP"].startswith("10.240.0.")


@pytest.mark.slow
def test_a_chosen_network_reports_its_addresses_and_unenforced_policies(cluster: Cluster) -> None:
    add_network(cluster, PODMAN_FILE)
    restart_agent(cluster, "external")
    cluster.run_pod("web")
    cluster.objects.apply(DENY_ALL)
    message = wait_for_reason(cluster, "NetworkDegraded", "PodAddressOutsideNetwork")
    assert "pod default/web: 10.88.0.2 is outside of the pod network 10.240.0.0/12" in message
    wait_for_reason(cluster, "NetworkPolicyDegraded", "PoliciesNotEnforced")
    doctor = [DECUBE, "doctor", "cluster/nodes", "--data-dir", cluster.directory / "data"]
    found = subprocess.run(doctor, capture_output=True, text=True, check=False).stdout
    assert "outside of the pod network" in found
    assert "nothing enforces it" in found

    restart_agent(cluster, "external-enforcing")
    wait_for_reason(cluster, "NetworkPolicyDegraded", "ThirdPartyPlugin")
    restart_agent(cluster, "decube")
    cluster.delete_pods("web")
    wait_for_reason(cluster, "NetworkDegraded", "NetworkConfigured")
