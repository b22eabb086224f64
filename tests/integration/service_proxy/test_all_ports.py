"""The address of a Compose file's service forwards all ports, with the kernel's real rules."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.pod_network import PORT, ask, datagrams
from tests.support.nodes.proxied_cluster import Cluster, responses
from tests.support.orchestrator.services import ADDRESS, service, slice_of
from tests.support.tools import require

from decube.kube.docker.compose_networks import NAMES

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(params=[ADDRESS, "fd00:96::20"])
def address(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def cluster(address: str) -> Iterator[Cluster]:
    require("nft")
    require("conntrack")
    made = Cluster(is_ipv6=":" in address)
    made.restart_proxies()
    named = service(address=address)
    named["metadata"]["annotations"] = {NAMES: "web"}
    made.apply(named)
    yield made
    made.network.close()


def test_an_undeclared_port_follows_the_pods(cluster: Cluster, address: str) -> None:
    client, pods = cluster.pods[0], [pod.address for pod in cluster.pods]
    with pytest.raises(ConnectionRefusedError):
        ask(client, address, PORT)
    starting = cluster.endpoints(3, ready=False)
    cluster.apply(slices=(slice_of("web", *starting),))
    assert ask(client, address, PORT) == (pods[3], client.address)
    with datagrams(client, address, PORT) as flow:
        flow.send(b"?")
        assert flow.recv(100).decode().split()[0] == pods[3]
        cluster.apply(slices=(slice_of("web", *cluster.endpoints(1)),))
        flow.send(b"?")
        assert flow.recv(100).decode().split()[0] == pods[1]
    cluster.apply(slices=(slice_of("web", *cluster.endpoints(0, 2), *starting),))
    for source in (client, cluster.network.machines[1]):
        assert responses(source, address, PORT).keys() == {pods[0], pods[2]}
    assert [proxy.failures() for proxy in cluster.proxies] == [{}, {}]
