"""Connections to Services reach pods, in networks with the kernel's real rules."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.faulty_nft import FaultyNft
from tests.support.nodes.pod_network import ask, datagrams
from tests.support.nodes.proxied_cluster import Cluster, responses
from tests.support.orchestrator.services import ADDRESS, endpoint, service, slice_of
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.agent.service_proxy.netlink import list_session_affinity_entries, proxy_nft_table_exists
from decube.agent.service_proxy.nft import commit_transaction, remove_service_proxy_rules
from decube.agent.service_proxy.table import TABLE_NAME
from decube.kit.net.ip_families import IPV4
from decube.kube.nftables_syntax import nft_delete_table_script
from decube.model.cluster_networks import ClusterNetworks

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(scope="module")
def machines() -> Iterator[Cluster]:
    require("nft")
    require("conntrack")
    made = Cluster()
    yield made
    made.network.close()


@pytest.fixture
def cluster(machines: Cluster) -> Cluster:
    machines.restart_proxies()
    return machines


def test_connections_are_spread_over_all_endpoints(cluster: Cluster) -> None:
    cluster.apply(service(), slices=(slice_of("web", *cluster.endpoints(0, 1, 2)),))
    every = {pod.address for pod in cluster.pods[:3]}
    for source in (cluster.pods[3], cluster.pods[0], *cluster.network.machines):
        assert set(responses(source, ADDRESS, 80)) == every


def test_a_service_grows_and_shrinks(cluster: Cluster) -> None:
    """Each number of endpoints that was new replaced all rules of all Services."""
    cluster.apply(service(), slices=(slice_of("web", *cluster.endpoints(0, 1)),))
    for chosen in ((0, 1, 2), (3,), (0, 1, 2, 3)):
        cluster.apply(slices=(slice_of("web", *cluster.endpoints(*chosen)),))
        desired = {cluster.pods[index].address for index in chosen}
        assert responses(cluster.network.machines[0], ADDRESS, 80).keys() == desired


def test_pods_see_the_address_of_other_pods(cluster: Cluster) -> None:
    cluster.apply(service(), slices=(slice_of("web", *cluster.endpoints(2)),))
    for pod in (cluster.pods[0], cluster.pods[3]):
        assert ask(pod, ADDRESS, 80) == (cluster.pods[2].address, pod.address)


def test_pods_outside_of_the_pod_cidr_keep_their_address(cluster: Cluster) -> None:
    """With a CNI plugin's own IPAM they were masqueraded, which defeats network policies."""
    client, server, first = cluster.pods[0], cluster.pods[2], cluster.network.machines[0]
    desired, part = cluster.proxies[0].desired, slice_of("web", *cluster.endpoints(2))
    desired.node = desired.node._replace(pod_cidrs=("10.244.9.0/24",))
    ports = [{"port": 80, "protocol": "TCP", "nodePort": 30080}]
    made = service(type="NodePort", ports=ports, externalTrafficPolicy="Local")
    cluster.apply(made, slices=(part,))
    assert ask(client, ADDRESS, 80) == (server.address, first.address)
    desired.detect_local_traffic_by_cluster_cidr(ClusterNetworks(service_network="10.96.0.0/16"))
    cluster.apply()
    assert ask(client, ADDRESS, 80) == (server.address, client.address)
    for pod in (client, cluster.pods[3]):
        assert ask(pod, first.address, 30080) == (server.address, first.address)


def test_a_pod_reaches_itself(cluster: Cluster) -> None:
    cluster.apply(service(), slices=(slice_of("web", *cluster.endpoints(0)),))
    assert ask(cluster.pods[0], ADDRESS, 80)[0] == cluster.pods[0].address


def test_more_endpoints_than_usual_are_all_used(cluster: Cluster) -> None:
    addresses = cluster.pods[0].add_addresses(range(100, 170))
    part = slice_of("web", *(endpoint(address, "node-1") for address in addresses))
    cluster.apply(service(), slices=(slice_of("web", *cluster.endpoints(1)),))
    cluster.apply(slices=(part,))
    assert responses(cluster.pods[2], ADDRESS, 80, 1000).keys() == set(addresses)


def test_a_service_without_endpoints_rejects_at_once(cluster: Cluster) -> None:
    cluster.apply(service(), slices=(slice_of("web", *cluster.endpoints(0, ready=False)),))
    for source in (cluster.pods[0], cluster.network.machines[0]):
        with pytest.raises(ConnectionRefusedError):
            ask(source, ADDRESS, 80)


def test_an_ending_pod_serves_until_another_is_ready(cluster: Cluster) -> None:
    ending = cluster.endpoints(0, ready=False, terminating=True)
    cluster.apply(service(), slices=(slice_of("web", *ending),))
    assert responses(cluster.pods[3], ADDRESS, 80).keys() == {cluster.pods[0].address}
    cluster.apply(slices=(slice_of("web", *ending, *cluster.endpoints(1)),))
    assert responses(cluster.pods[3], ADDRESS, 80).keys() == {cluster.pods[1].address}


def test_node_ports_respond_on_each_node(cluster: Cluster) -> None:
    ports = [{"port": 80, "protocol": "TCP", "nodePort": 30080}]
    part = slice_of("web", *cluster.endpoints(0))
    cluster.apply(service(type="NodePort", ports=ports), slices=(part,))
    pod, (first, second) = cluster.pods[0].address, cluster.network.machines
    assert ask(cluster.outside, first.address, 30080) == (pod, cluster.outside.address)
    # The response must return through the machine that has changed the address.
    assert ask(cluster.outside, second.address, 30080) == (pod, second.address)
    for source in (*cluster.network.machines, *cluster.pods):
        assert ask(source, first.address, 30080)[0] == ask(source, second.address, 30080)[0] == pod


def test_a_local_policy_keeps_outside_clients_on_their_node(cluster: Cluster) -> None:
    ports = [{"port": 80, "protocol": "TCP", "nodePort": 30080}]
    made = service(type="NodePort", ports=ports, externalTrafficPolicy="Local")
    cluster.apply(made, slices=(slice_of("web", *cluster.endpoints(0, 1)),))
    first, second = cluster.network.machines
    own = {pod.address for pod in cluster.pods[:2]}
    assert responses(cluster.outside, first.address, 30080).keys() == own
    assert ask(cluster.outside, first.address, 30080)[1] == cluster.outside.address
    with pytest.raises(TimeoutError):
        ask(cluster.outside, second.address, 30080)
    for source in (second, cluster.pods[2]):
        assert ask(source, second.address, 30080)[0] in own


def test_an_internal_local_policy_uses_only_own_pods(cluster: Cluster) -> None:
    made = service(internalTrafficPolicy="Local")
    cluster.apply(made, slices=(slice_of("web", *cluster.endpoints(0, 2)),))
    for client, server in ((1, 0), (3, 2)):
        found = responses(cluster.pods[client], ADDRESS, 80)
        assert found.keys() == {cluster.pods[server].address}


def test_a_load_balancer_serves_its_port_on_nodes_and_its_address(cluster: Cluster) -> None:
    sources = [f"{cluster.outside.address}/32", "10.244.0.0/16", "10.244.1.0/24"]
    made = service(type="LoadBalancer", loadBalancerSourceRanges=sources)
    made["status"]["loadBalancer"] = {"ingress": [{"ip": "192.0.2.1"}]}
    cluster.apply(made, slices=(slice_of("web", *cluster.endpoints(0, 2)),))
    first, second = cluster.network.machines
    every = {cluster.pods[0].address, cluster.pods[2].address}
    assert responses(cluster.outside, first.address, 80).keys() == every
    assert responses(cluster.pods[1], "192.0.2.1", 80).keys() == every
    with pytest.raises(TimeoutError):
        ask(second, first.address, 80)
    with pytest.raises(TimeoutError):  # The node's own connections bypassed the ranges.
        ask(first, first.address, 80)


def test_external_ips_reach_pods(cluster: Cluster) -> None:
    made = service(externalIPs=["192.0.2.2"])
    cluster.apply(made, slices=(slice_of("web", *cluster.endpoints(0)),))
    assert ask(cluster.pods[3], "192.0.2.2", 80)[0] == cluster.pods[0].address


def test_a_client_keeps_its_endpoint_until_that_is_removed(cluster: Cluster) -> None:
    """A new endpoint took clients away from the others."""
    made, client = service(sessionAffinity="ClientIP"), cluster.pods[3]
    cluster.apply(made, slices=(slice_of("web", *cluster.endpoints(1)),))
    assert ask(client, ADDRESS, 80)[0] == cluster.pods[1].address
    others = [endpoint(f"10.244.9.{number}") for number in range(50)]
    grown = slice_of("web", *others, *cluster.endpoints(1))
    cluster.apply(slices=(grown,))
    assert responses(client, ADDRESS, 80).keys() == {cluster.pods[1].address}
    cluster.restart_proxies()
    cluster.apply(made, slices=(grown,))
    assert responses(client, ADDRESS, 80).keys() == {cluster.pods[1].address}
    cluster.apply(slices=(slice_of("web", *cluster.endpoints(0, 2, 3)),))
    assert len(responses(client, ADDRESS, 80)) == 1


def test_session_affinity_ends_after_its_timeout(cluster: Cluster) -> None:
    config = {"clientIP": {"timeoutSeconds": 1}}
    made = service(sessionAffinity="ClientIP", sessionAffinityConfig=config)
    cluster.apply(made, slices=(slice_of("web", *cluster.endpoints(0, 1)),))
    client = cluster.network.machines[0]
    ask(client, ADDRESS, 80)
    with client.entered():
        assert "clients_1" in list_session_affinity_entries(IPV4)
        wait_until(lambda: not list_session_affinity_entries(IPV4)["clients_1"], "it is forgotten")
    assert ask(client, ADDRESS, 80)


def test_a_local_policy_ends_the_affinity_to_another_node(cluster: Cluster) -> None:
    ports = [{"port": 80, "protocol": "TCP", "nodePort": 30080}]
    made = service(type="NodePort", ports=ports, sessionAffinity="ClientIP")
    cluster.apply(made, slices=(slice_of("web", *cluster.endpoints(2)),))
    address = cluster.network.machines[0].address
    assert ask(cluster.outside, address, 30080)[0] == cluster.pods[2].address
    made["spec"]["externalTrafficPolicy"] = "Local"
    cluster.apply(made, slices=(slice_of("web", *cluster.endpoints(0, 1, 2)),))
    (chosen,) = responses(cluster.outside, address, 30080)
    assert chosen in (cluster.pods[0].address, cluster.pods[1].address)


def test_datagrams_leave_an_endpoint_when_it_stops_serving(cluster: Cluster) -> None:
    made = service(ports=[{"port": 53, "protocol": "UDP"}])
    cluster.apply(made, slices=(slice_of("web", *cluster.endpoints(0), protocol="UDP"),))
    with datagrams(cluster.pods[3], ADDRESS, 53) as client:
        client.send(b"?")
        assert client.recv(100).split()[0].decode() == cluster.pods[0].address
        ending = cluster.endpoints(0, ready=False, terminating=True)
        cluster.apply(slices=(slice_of("web", *ending, *cluster.endpoints(1), protocol="UDP"),))
        client.send(b"?")
        assert client.recv(100).split()[0].decode() == cluster.pods[0].address
        cluster.apply(slices=(slice_of("web", *cluster.endpoints(1), protocol="UDP"),))
        client.send(b"?")
        assert client.recv(100).split()[0].decode() == cluster.pods[1].address


def test_removed_rules_are_set_up_again(cluster: Cluster) -> None:
    cluster.apply(service(), slices=(slice_of("web", *cluster.endpoints(0)),))
    machine, rules = cluster.network.machines[0], cluster.proxies[0].rules
    with machine.entered():
        assert proxy_nft_table_exists(IPV4)
        asyncio.run(remove_service_proxy_rules())
        assert not proxy_nft_table_exists(IPV4)
    rules.is_synced = False
    cluster.apply()
    assert ask(cluster.pods[1], ADDRESS, 80)[0] == cluster.pods[0].address


def test_an_interrupted_transaction_changes_nothing(cluster: Cluster) -> None:
    cluster.apply(service(), slices=(slice_of("web", *cluster.endpoints(0)),))

    def interrupted() -> Iterator[str]:
        yield nft_delete_table_script(IPV4, TABLE_NAME)
        raise InterruptedError

    with cluster.network.machines[0].entered():
        with pytest.raises(InterruptedError):
            asyncio.run(commit_transaction(interrupted()))
        assert proxy_nft_table_exists(IPV4)


@pytest.fixture
def nft(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FaultyNft:
    return FaultyNft(tmp_path, monkeypatch)


def test_missing_features_only_affect_their_services(cluster: Cluster, nft: FaultyNft) -> None:
    """One rejected rule took all Services down. A restricted address must not become open."""
    nft.reject("@clients", "@sources", " fib ", " reject$")
    proxy, pod = cluster.proxies[0], cluster.pods[0]
    ports = [{"port": 81, "protocol": "TCP", "nodePort": 30081}]
    restricted = service(
        "restricted",
        "10.96.0.22",
        type="LoadBalancer",
        ports=ports,
        loadBalancerSourceRanges=["192.0.2.0/24"],
    )
    sticky = service("sticky", "10.96.0.21", sessionAffinity="ClientIP")
    names = ("web", "sticky", "restricted")
    slices = tuple(slice_of(name, *cluster.endpoints(0)) for name in names)
    proxy.apply(service(), sticky, restricted, slices=slices)
    for address, port in ((ADDRESS, 80), ("10.96.0.21", 80), ("10.96.0.22", 81)):
        assert ask(cluster.pods[1], address, port)[0] == pod.address
    with pytest.raises(TimeoutError):
        ask(cluster.outside, proxy.machine.address, 81)
    assert proxy.failures() == {
        "sticky": "session affinity is not available",
        "restricted": "loadBalancerSourceRanges is not available",
    }
    nft.reject()
    proxy.retry()
    assert not proxy.failures()


def test_a_rejected_service_is_left_out(cluster: Cluster, nft: FaultyNft) -> None:
    proxy = cluster.proxies[0]
    proxy.apply()
    proxy.rules.is_synced = False  # as after a restart of the agent
    nft.reject(r"\. 132 \.")
    rare = service("rare", "10.96.0.21", ports=[{"port": 80, "protocol": "SCTP"}])
    proxy.apply(service(), rare, slices=(slice_of("web", *cluster.endpoints(0)),))
    assert ask(cluster.pods[1], ADDRESS, 80)[0] == cluster.pods[0].address
    assert proxy.failures() == {"rare": "nft failed"}
    nft.reject()
    proxy.retry()
    assert not proxy.failures()


def test_a_service_with_invalid_content_is_left_out(cluster: Cluster) -> None:
    """The API accepts any port in an EndpointSlice. Such a number crashed the proxy."""
    proxy = cluster.proxies[0]
    huge = slice_of("huge", *cluster.endpoints(0))
    huge["ports"][0]["port"] = 70_000
    zeros = slice_of("zeros", endpoint("010.244.1.2"))
    empty = slice_of("empty", {"addresses": []})
    names = ("huge", "zeros", "empty")
    others = [service(name, f"10.96.1.{number}") for number, name in enumerate(names, 1)]
    good = slice_of("web", *cluster.endpoints(0))
    proxy.apply(*others, service(), slices=(huge, zeros, empty, good))
    assert ask(cluster.pods[1], ADDRESS, 80)[0] == cluster.pods[0].address
    assert {name for _, name in proxy.desired.invalid} == set(names)
    proxy.apply(slices=(slice_of("huge", *cluster.endpoints(0)),))
    assert ("default", "huge") not in proxy.desired.invalid


def test_a_change_to_a_deleted_table_loads_all_rules(cluster: Cluster) -> None:
    proxy = cluster.proxies[0]
    proxy.apply(service(), slices=(slice_of("web", *cluster.endpoints(0)),))
    with proxy.machine.entered():
        asyncio.run(remove_service_proxy_rules())
    proxy.apply(service("other", "10.96.0.21"))
    assert ask(cluster.pods[1], ADDRESS, 80)[0] == cluster.pods[0].address
