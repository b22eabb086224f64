"""The rules of a node let through what its policies allow."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.faulty_nft import FaultyNft
from tests.support.nodes.pod_network import PORT, PodNetwork, ask, datagrams
from tests.support.tools import require

from decube.agent.network.policy_chains import (
    PodLabelsAndIps,
    parse_network_policy,
    plan_chains_for_isolated_pods,
)
from decube.agent.network.policy_table import BlockPodIpv6NftablesTable, NetworkPolicyNftablesTable
from decube.apiserver.policy_addresses.groups import (
    NetworkPolicyPeerIpIndex,
    NetworkPolicyPeerIpSubscription,
    NetworkPolicyPeerPod,
)
from decube.kit.net.ip_families import IPV4, IPV6, IpFamily
from decube.kube.policies.rules import peer_pod_selectors

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.network.switch import MachineNetwork
    from tests.support.nodes.pod_network import Pod as NetworkPod

PLACES = {"web": (1, 2), "friend": (1, 3), "far": (2, 2)}


class Cluster:
    """Pods on two machines. The first one has the rules."""

    def __init__(self, family: IpFamily) -> None:
        self.network = PodNetwork(is_ipv6=family == IPV6)
        self.machine = self.network.machines[0]
        self.pods = {name: self.network.add_pod(*indexes) for name, indexes in PLACES.items()}
        self.rules = NetworkPolicyNftablesTable(family)
        self._groups, self._reader = (
            NetworkPolicyPeerIpIndex(),
            NetworkPolicyPeerIpSubscription("one"),
        )
        self._groups.set_namespace_labels("default", {"name": "default"})
        for name, pod in self.pods.items():
            ports = (("http", "TCP", PORT),)
            self._groups.set_pod(
                ("default", name), NetworkPolicyPeerPod({"app": name}, "one", (pod.address,), ports)
            )

    def apply(self, *specs: dict[str, Any]) -> None:
        """Replace all policies."""
        items = [{"metadata": {"namespace": "default"}, "spec": spec} for spec in specs]
        self._groups.subscribe(self._reader, frozenset().union(*map(peer_pod_selectors, items)))
        self.rules.update_peer_pod_ips(self._reader.pop_queued_ip_changes())
        policies = [
            policy
            for item in items
            if (policy := parse_network_policy(item, (IPV4, IPV6))) is not None
        ]
        own = [
            PodLabelsAndIps("default", {"app": name}, (self.pods[name].address,))
            for name, (machine, _) in PLACES.items()
            if machine == 1
        ]
        with self.machine.entered():
            asyncio.run(
                self.rules.sync(plan_chains_for_isolated_pods(own, policies, self.rules.family))
            )

    def sources(self, name: str = "web") -> str:
        """Return which pods reach another one."""
        others = [client for client in self.pods if client != name]
        return " ".join(client for client in others if self.reaches(self.pods[client], name))

    def reaches(self, source: NetworkPod | MachineNetwork, name: str) -> bool:
        """Return whether a connection to a pod works."""
        try:
            return ask(source, self.pods[name].address, PORT)[0] == self.pods[name].address
        except TimeoutError:
            return False


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    require("nft")
    made = Cluster(IPV4)
    yield made
    made.network.close()


def of_web(*rules: dict[str, Any]) -> dict[str, Any]:
    """Return a policy for connections to the pod `web`."""
    return {"podSelector": {"matchLabels": {"app": "web"}}, "ingress": list(rules)}


def app(name: str) -> dict[str, Any]:
    """Return a peer by its label."""
    return {"podSelector": {"matchLabels": {"app": name}}}


def test_a_policy_without_rules_allows_only_the_node_and_the_pod_itself(cluster: Cluster) -> None:
    cluster.apply(of_web())
    assert not cluster.sources()
    assert cluster.reaches(cluster.machine, "web")
    assert cluster.reaches(cluster.pods["web"], "web")
    assert cluster.reaches(cluster.pods["web"], "far")
    cluster.apply()
    assert cluster.sources() == "friend far"


def test_allowing_all_differs_from_allowing_nothing(cluster: Cluster) -> None:
    """Their chains had the same name, so a node applied one of them to the pods of both."""
    cluster.apply(of_web({}))
    assert cluster.sources() == "friend far"
    cluster.apply(of_web({}), {"podSelector": {}})
    assert cluster.sources() == "friend far"
    assert not cluster.reaches(cluster.pods["far"], "friend")
    cluster.apply(of_web())
    assert not cluster.reaches(cluster.pods["far"], "web")


def test_pods_are_allowed_by_any_of_the_policies(cluster: Cluster) -> None:
    cluster.apply(of_web({"from": [app("far")]}))
    assert cluster.sources() == "far"
    cluster.apply(of_web({"from": [app("far")]}), of_web({"from": [app("friend")]}))
    assert cluster.sources() == "friend far"
    cluster.apply(of_web({"from": [{"namespaceSelector": {}, **app("friend")}]}))
    assert cluster.sources() == "friend"


@pytest.mark.parametrize(
    ("port", "is_allowed"),
    [
        ({"port": PORT}, True),
        ({"port": PORT - 5, "endPort": PORT + 5}, True),
        ({"port": "http"}, True),
        ({}, True),
        ({"port": PORT + 1}, False),
        ({"port": "other"}, False),
        ({"port": PORT, "protocol": "UDP"}, False),
    ],
)
def test_ports(cluster: Cluster, port: dict[str, Any], is_allowed: bool) -> None:  # noqa: FBT001
    cluster.apply(of_web({"from": [app("friend")], "ports": [port]}))
    assert cluster.reaches(cluster.pods["friend"], "web") is is_allowed


def test_an_ip_block_has_exceptions(cluster: Cluster) -> None:
    block = {"cidr": "10.244.0.0/16", "except": ["10.244.2.0/24"]}
    cluster.apply(of_web({"from": [{"ipBlock": block}]}))
    assert cluster.sources() == "friend"
    cluster.apply(of_web({"from": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}))
    assert cluster.sources() == "friend far"


def test_connections_of_a_pod_to_others(cluster: Cluster) -> None:
    rule = {"to": [app("far")], "ports": [{"port": "http"}]}
    spec = {"podSelector": {}, "policyTypes": ["Egress"], "egress": [rule]}
    cluster.apply(spec)
    assert cluster.sources("far") == "web friend"
    assert cluster.sources("web") == "far"


def test_connections_that_exist_continue(cluster: Cluster) -> None:
    cluster.apply()
    web = cluster.pods["web"].address
    with datagrams(cluster.pods["friend"], web, PORT) as existing:
        existing.send(b"x")
        existing.recv(100)
        cluster.apply(of_web())
        existing.send(b"x")
        existing.recv(100)
    with datagrams(cluster.pods["friend"], web, PORT) as new:
        new.send(b"x")
        with pytest.raises(TimeoutError):
            new.recv(100)


def test_a_rejected_rule_allows_nothing_and_the_others_work(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It took all policies down, as did a kernel without nftables for IPv6."""
    FaultyNft(tmp_path, monkeypatch).reject("ip6", "inet_service")
    cluster.rules.is_synced = False
    named = {"from": [app("far")], "ports": [{"port": "http"}]}
    cluster.apply(of_web(named, {"from": [app("friend")]}))
    assert cluster.sources() == "friend"
    assert len(cluster.rules.rejected) == 1
    block = BlockPodIpv6NftablesTable()
    with cluster.machine.entered():
        asyncio.run(block.sync())
    assert "not supported" in block.error
    monkeypatch.undo()
    with cluster.machine.entered():
        asyncio.run(cluster.rules.recheck_rejected_rules())
    cluster.apply(of_web(named, {"from": [app("friend")]}))
    assert cluster.sources() == "friend far"


@pytest.fixture
def ipv6_cluster() -> Iterator[Cluster]:
    require("nft")
    made = Cluster(IPV6)
    yield made
    made.network.close()


def test_policies_apply_to_ipv6_and_cannot_be_bypassed(ipv6_cluster: Cluster) -> None:
    cluster, ports = ipv6_cluster, [{"port": "http"}, {"port": 1, "endPort": 9}]
    ipv4_block = {"ipBlock": {"cidr": "0.0.0.0/0"}}
    cluster.apply(of_web({"from": [app("friend"), ipv4_block], "ports": ports}))
    assert cluster.sources() == "friend"  # Neighbour discovery passes, too.
    with pytest.raises(TimeoutError):
        ask(cluster.pods["friend"], "fe80::2%eth0", PORT)
    block = {"cidr": "fd00:244::/32", "except": ["fd00:244:1::/64"]}
    cluster.apply(of_web({"from": [{"ipBlock": block}], "ports": [{"port": PORT}]}))
    assert cluster.sources() == "far"
    assert not cluster.rules.rejected
