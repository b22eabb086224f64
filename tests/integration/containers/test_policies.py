"""NetworkPolicies limit the connections of pods, also while the node has to repair itself."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.network.shell import shell
from tests.support.nodes.agent import Cluster, cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.waiting import wait_until

from decube.kube.kinds import NETWORK_POLICIES, PODS

if TYPE_CHECKING:
    from collections.abc import Iterator

SERVE = "mkdir /www; echo hello > /www/file; httpd -f -p 8080 -h /www"


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a cluster whose network of pods is that of the agent."""
    with cluster_of_one(tmp_path_factory.mktemp("cluster")) as running:
        yield running


@pytest.fixture
def cluster(shared: Cluster) -> Iterator[Cluster]:
    yield shared
    shared.objects.delete(NETWORK_POLICIES, *shared.objects.list(NETWORK_POLICIES))
    shared.kubectl("delete", "service", "web", "--ignore-not-found")
    shared.delete_pods(*shared.objects.list(PODS))


def asking(address: str) -> str:
    """Return a command that prints whether a web server can be reached."""
    request = 'printf "GET /file HTTP/1.0\\r\\n\\r\\n"'
    return f"{request} | nc -w 1 {address} 8080 2>&1 | grep -q hello && echo open || echo closed"


def create_policy(cluster: Cluster, name: str, **spec: Any) -> None:  # noqa: ANN401 - any JSON
    """Create a policy for the pod with its name."""
    selector = {"matchLabels": {"app": name}}
    item = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": name},
        "spec": {"podSelector": selector, **spec},
    }
    cluster.objects.apply(item)


def test_policies_of_pods(cluster: Cluster) -> None:
    """A pod has them from its first moment, and they follow the labels of other pods."""
    cluster.run_pod("web", "sh", "-c", SERVE)
    cluster.run_pod("client")
    cluster.wait_for_ready_pods("web", "client")
    address = cluster.pod("web")["status"]["podIP"]
    ask = ("exec", "client", "--", "sh", "-c", asking(address))
    assert cluster.kubectl(*ask) == "open\n"

    create_policy(cluster, "alone", policyTypes=["Egress"])
    cluster.run_pod("alone", "sh", "-c", asking(address), restartPolicy="Never")
    cluster.wait_for_phase("alone", "Succeeded")
    assert cluster.logs("alone") == "closed\n"

    friends = {"podSelector": {"matchLabels": {"role": "friend"}}}
    create_policy(cluster, "web", ingress=[{"from": [friends]}])
    wait_until(lambda: cluster.kubectl(*ask) == "closed\n", "the policy has an effect")
    cluster.kubectl("label", "pod", "client", "role=friend")
    wait_until(lambda: cluster.kubectl(*ask) == "open\n", "the new label is known")


def test_an_agent_without_its_server_restores_flushed_rules(cluster: Cluster) -> None:
    """After a restart it knew no rules: Services and host ports were gone, and pods were open."""
    agent = cluster.agents[0]

    def rules() -> list[str]:
        with agent.containerd.network.entered():
            tables = shell("nft --stateless list ruleset").split("table ")
        ours = (table for table in tables if re.match(r"ip6? decube_", table))
        # Saved rules get a chain that exempts the reserved addresses.
        text = re.sub(
            r"chain reserved \{.*?\n\t\}|jump reserved", "", "".join(ours), flags=re.DOTALL
        )
        return sorted(re.findall(r"[^\s,]+", text))

    def flush() -> None:
        with agent.containerd.network.entered():
            shell("nft flush ruleset")

    ports = [{"containerPort": 8080, "hostPort": 8181}]
    cluster.run_pod("web", containers=[{"name": "main", "image": IMAGE, "ports": ports}])
    create_policy(cluster, "web", ingress=[{"from": [{"podSelector": {}}]}])
    cluster.kubectl("expose", "pod", "web", "--port=8282", "--target-port=8080")
    cluster.wait_for_ready_pods("web")
    wait_until(lambda: {"8181", "8282", "any_1"} <= set(rules()), "the rules are loaded")
    saved = agent.directory / "data" / "nftables" / "decube_services.nft"
    address = cluster.pod("web")["status"]["podIP"]
    wait_until(lambda: saved.exists() and f"{address} . 8080" in saved.read_text(), "it is saved")
    # The server sends a policy's peers later. An update in progress is loaded, but not yet saved.
    policies, peer = saved.with_name("decube_policies.nft"), rf"pods_\w+ {{ {re.escape(address)} }}"
    wait_until(lambda: policies.exists() and re.search(peer, policies.read_text()), "it is a peer")
    agent.stop()
    intact = rules()
    cluster.stop()
    try:
        flush()
        agent.begin()
        wait_until(lambda: rules() == intact, "missing tables are restored")
        flush()
        wait_until(lambda: rules() == intact, "flushed tables are restored")
    finally:
        with agent.containerd.network.entered():
            cluster.ensure_started()
    cluster.kubectl("delete", "service", "web")
    wait_until(lambda: "8282" not in rules(), "the server's state counts again")


def test_pods_have_no_other_way_to_each_other(cluster: Cluster) -> None:
    """The kernel gives each pod an IPv6 address for its link, which policies do not know."""
    cluster.run_pod("web")
    cluster.run_pod("client")
    cluster.wait_for_ready_pods("web", "client")
    find = "ip -6 address show dev eth0 | grep -o 'fe80[^/]*'"
    address = cluster.kubectl("exec", "web", "--", "sh", "-c", find).strip()
    ask = f"ping6 -c 3 -W 1 {address}%eth0 > /dev/null && echo open || echo closed"
    assert cluster.kubectl("exec", "client", "--", "sh", "-c", ask) == "closed\n"
