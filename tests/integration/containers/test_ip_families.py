"""Dual-stack and IPv6-only clusters of two nodes: pods, Services, DNS and network policies."""

from __future__ import annotations

import json
import subprocess
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.machines import cluster_of_machines
from tests.support.waiting import wait_until
from tools.servers import DECUBE

from decube.kit.net.addresses import Address
from decube.kit.net.ip_families import IPV4, IPV6, ip_family_of
from decube.kube.kinds import NODES, SERVICES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.agent import Cluster

pytestmark = pytest.mark.slow  # three machines for each cluster
POD_NETWORKS = {IPV4: "10.42.0.0/16", IPV6: "fd00:42::/56"}
SERVICE_NETWORKS = {IPV4: "10.43.0.0/16", IPV6: "fd00:43::/112"}
SERVER = {
    "name": "main",
    "image": IMAGE,
    "command": ["sh", "-c", "hostname > /tmp/index.html; exec httpd -f -p 8080 -h /tmp"],
    "readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 1},
    "env": [
        {"name": name, "valueFrom": {"fieldRef": {"fieldPath": f"status.{name}"}}}
        for name in ("podIPs", "hostIPs")
    ],
}


@pytest.fixture(scope="module", params=[(IPV4, IPV6), (IPV6, IPV4), (IPV6,)], ids="+".join)
def families(request: pytest.FixtureRequest) -> tuple[str, ...]:
    return tuple(request.param)


@pytest.fixture(scope="module")
def cluster(
    tmp_path_factory: pytest.TempPathFactory, families: tuple[str, ...]
) -> Iterator[Cluster]:
    """Run the pods `near` and `client` on the node `one`, and `far` on `two`, with Services."""
    with cluster_of_machines(
        tmp_path_factory.mktemp("cluster"),
        ("one", "two"),
        families,
        DECUBE_ORCHESTRATOR_POD_NETWORK=",".join(map(POD_NETWORKS.__getitem__, families)),
        DECUBE_ORCHESTRATOR_SERVICE_NETWORK=",".join(map(SERVICE_NETWORKS.__getitem__, families)),
    ) as running:
        for name, node in (("client", "one"), ("near", "one"), ("far", "two")):
            create_service(running, name, name, type="NodePort")
            running.run_pod(name, containers=[SERVER], nodeName=node)
        running.wait_for_ready_pods("client", "near", "far")
        yield running


def create_service(cluster: Cluster, name: str, app: str, **fields: object) -> None:
    spec = {"selector": {"app": app}, "ports": [{"port": 80, "targetPort": 8080}], **fields}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}}
    cluster.objects.apply(service | {"spec": {"ipFamilyPolicy": "PreferDualStack", **spec}})


def in_client(cluster: Cluster, script: str) -> str:
    return cluster.kubectl("exec", "client", "--", "sh", "-c", f"{script}; true")


def responders(cluster: Cluster, *addresses: Address) -> list[str]:
    """Return the pod that responds to the client at each address, "-" for none."""
    requests = (f"timeout 2 wget -q -O - 'http://{address}' || echo -" for address in addresses)
    return in_client(cluster, "; ".join(requests)).split()


def wait_for_responders(cluster: Cluster, expected: dict[Address, str]) -> None:
    found: dict[Address, str] = {}

    def is_as_expected() -> bool:
        found.update(zip(expected, responders(cluster, *expected), strict=True))
        return found == expected

    try:
        wait_until(is_as_expected, "the pods respond")
    finally:
        assert found == expected


def ips(entries: list[dict[str, Any]]) -> list[str]:
    return [entry["ip"] for entry in entries]


def pod_ips(cluster: Cluster, name: str) -> list[str]:
    return ips(cluster.pod(name)["status"]["podIPs"])


def test_a_pod_knows_its_addresses(cluster: Cluster, families: tuple[str, ...]) -> None:
    own, hosts = pod_ips(cluster, "client"), ips(cluster.pod("client")["status"]["hostIPs"])
    assert tuple(map(ip_family_of, own)) == tuple(map(ip_family_of, hosts)) == families
    seen = in_client(cluster, "echo $podIPs $hostIPs; cat /etc/hosts")
    assert seen.startswith(f"{','.join(own)} {','.join(hosts)}\n")
    assert all(f"{ip}\tclient\n" in seen for ip in own)

    cluster.run_pod("host", nodeName="one", hostNetwork=True)
    assert ips(cluster.wait_for_phase("host", "Running")["podIPs"]) == hosts


def test_pods_services_and_node_ports_respond_in_each_family(
    cluster: Cluster, families: tuple[str, ...]
) -> None:
    nodes = [ip for pod in ("near", "far") for ip in ips(cluster.pod(pod)["status"]["hostIPs"])]
    expected = {}
    for name in ("client", "near", "far"):
        spec = cluster.objects.get(SERVICES, name)["spec"]
        assert tuple(map(ip_family_of, spec["clusterIPs"])) == families
        expected |= {Address(ip, 8080): name for ip in pod_ips(cluster, name)}
        expected |= {Address(ip, 80): name for ip in (*spec["clusterIPs"], f"{name}.default")}
        expected |= {Address(ip, spec["ports"][0]["nodePort"]): name for ip in nodes}
    wait_for_responders(cluster, expected)


def test_dns_has_the_addresses_of_each_family(cluster: Cluster) -> None:
    create_service(cluster, "headless", "far", clusterIP="None")
    cluster_ips = cluster.objects.get(SERVICES, "far")["spec"]["clusterIPs"]

    def resolve(name: str) -> set[str]:
        output = in_client(cluster, f"nslookup {name}.default.svc.cluster.local")
        return {line.split()[1] for line in output.splitlines() if line.startswith("Address: ")}

    wait_until(lambda: resolve("headless") == set(pod_ips(cluster, "far")), "DNS has the pod")
    assert resolve("far") == set(cluster_ips)
    for ip in cluster_ips:
        output = in_client(cluster, f"nslookup -type=ptr {ip_address(ip).reverse_pointer}")
        assert "far.default.svc.cluster.local" in output


def test_a_policy_applies_to_each_family(cluster: Cluster) -> None:
    reachable = {
        Address(ip, 8080): name for name in ("near", "far") for ip in pod_ips(cluster, name)
    }
    wait_for_responders(cluster, reachable)
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy"}
    for allowed, expected in (("nobody", dict.fromkeys(reachable, "-")), ("client", reachable)):
        rule = {"from": [{"podSelector": {"matchLabels": {"app": allowed}}}]}
        spec = {"podSelector": {}, "ingress": [rule]}
        cluster.objects.apply(policy | {"metadata": {"name": f"from-{allowed}"}, "spec": spec})
        wait_for_responders(cluster, expected)
    cluster.kubectl("delete", "networkpolicy", "--all")


def test_the_check_passes_and_no_node_has_a_problem(cluster: Cluster) -> None:
    """The check also connects to the API at its cluster IP."""
    agent = cluster.agents[0]
    options = ("--containerd", agent.containerd.socket, "--data-dir", agent.directory / "data")
    with agent.containerd.network.entered():
        command = [DECUBE, "agent", "check", "-o", "json", *options]
        output = subprocess.run(command, capture_output=True, check=False).stdout
    assert [row for row in json.loads(output)["requirements"] if not row["ok"]] == []
    for name in ("one", "two"):
        conditions = cluster.objects.get(NODES, name)["status"]["conditions"]
        assert [item["type"] for item in conditions if item["status"] == "True"] == ["Ready"]
    api_address = cluster.objects.get(SERVICES, "kubernetes")["spec"]["clusterIP"]
    cluster.kubectl("get", "--raw=/version", f"--tls-server-name={api_address}")
