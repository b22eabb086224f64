"""Containers find services and other names, with the resolvers of glibc and musl."""

from __future__ import annotations

import asyncio
import socket
from contextlib import asynccontextmanager, closing
from typing import TYPE_CHECKING

import pytest
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.nodes.resolvers import Resolver
from tests.support.nodes.upstream_dns import upstream_dns
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import WAIT_S_MAX

from decube.agent.dns.server import ClusterDnsServer
from decube.agent.node_state.problems import NodeProblemTracker
from decube.agent.node_state.services import ServiceAndEndpointInformers
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.clock import SystemClock

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from tests.support.nodes.upstream_dns import UpstreamDns

SERVICES = """
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {clusterIP: 10.96.0.77, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: pets}
spec: {clusterIP: None}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: pets-1, labels: {kubernetes.io/service-name: pets}}
addressType: IPv4
endpoints: [{addresses: [10.244.1.1], hostname: cat}, {addresses: [10.244.1.2]}]
---
apiVersion: v1
kind: Service
metadata: {name: out}
spec: {type: ExternalName, externalName: www.test}
"""
NAMES = {
    "web": ["10.96.0.77"],
    "web.default": ["10.96.0.77"],
    "WEB.default.svc": ["10.96.0.77"],
    "web.default.svc.cluster.local": ["10.96.0.77"],
    "web.default.svc.cluster.local.": ["10.96.0.77"],
    "pets": ["10.244.1.1", "10.244.1.2"],
    "cat.pets": ["10.244.1.1"],
    "dog.pets": ["unknown"],
    "10-244-9-9.default.pod": ["10.244.9.9"],
    "out": ["192.0.2.1"],
    "www.test": ["192.0.2.1"],
    "alias.test": ["192.0.2.1"],
    "six.test": ["2001:db8::1"],
    "missing.test": ["unknown"],
    "default": ["unknown"],
}


@pytest.fixture(scope="module")
def shared_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    """Run in a network that has only loopback, where port 53 is free."""
    directory = tmp_path_factory.mktemp("orchestrator")
    with closing(LoopbackOnly()) as network, network.entered(), Orchestrator(directory) as opened:
        opened.ensure_started()
        opened.kubectl("apply", "-f", "-", given=SERVICES)
        yield opened


@pytest.fixture
def server(shared_server: Orchestrator) -> Orchestrator:
    """Undo what the test of an outage leaves."""
    if shared_server.process is None:
        shared_server.ensure_started()
        shared_server.kubectl("apply", "-f", "-", given=SERVICES)
    return shared_server


@pytest.fixture
async def upstream() -> AsyncIterator[UpstreamDns]:
    async with upstream_dns() as found:
        found.records = {
            "www.test": ["60 IN A 192.0.2.1"],
            "alias.test": ["60 IN CNAME www.test."],
            "six.test": ["60 IN AAAA 2001:db8::1"],
        }
        yield found


@asynccontextmanager
async def cluster_dns(server: Orchestrator, upstream: UpstreamDns) -> AsyncIterator[None]:
    """Answer on port 53 until the end of the block."""
    api = KubernetesClient(load_client_config(server.kubeconfig))
    objects = ServiceAndEndpointInformers(api)
    running = ClusterDnsServer(
        objects,
        "127.0.0.1",
        53,
        lambda: [upstream.address],
        SystemClock(),
        problems=NodeProblemTracker(),
    )
    task = asyncio.gather(objects.run(), running.run())
    try:
        await running.wait_until_ready()
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        api.close()


async def test_it_waits_for_a_port_that_another_server_has(
    server: Orchestrator, upstream: UpstreamDns, tmp_path: Path
) -> None:
    """The whole agent ended."""
    other = socket.create_server(("127.0.0.1", 53))
    asyncio.get_running_loop().call_later(0.1, other.close)
    async with cluster_dns(server, upstream):
        assert await Resolver(tmp_path, "cc").find("web") == ["10.96.0.77"]


@pytest.mark.parametrize("compiler", ["cc", "musl-gcc"])
async def test_resolvers_find_the_same(
    server: Orchestrator, upstream: UpstreamDns, tmp_path: Path, compiler: str
) -> None:
    resolver = Resolver(tmp_path, compiler)
    async with cluster_dns(server, upstream):
        assert {name: await resolver.find(name) for name in NAMES} == NAMES


async def test_large_answers_come_by_tcp(
    server: Orchestrator, upstream: UpstreamDns, tmp_path: Path
) -> None:
    upstream.records["many.test"] = [f"60 IN A 192.0.2.{number}" for number in range(100)]
    resolver = Resolver(tmp_path, "cc")
    async with cluster_dns(server, upstream):
        assert len(await resolver.find("many.test")) == 100


async def test_names_follow_services_and_stay_while_the_server_is_down(
    server: Orchestrator, upstream: UpstreamDns, tmp_path: Path
) -> None:
    resolver = Resolver(tmp_path, "cc")
    async with cluster_dns(server, upstream):
        server.kubectl("delete", "endpointslice", "pets-1")
        async with asyncio.timeout(WAIT_S_MAX):
            while await resolver.find("pets") != ["unknown"]:
                pass
        server.kill()
        assert await resolver.find("web") == ["10.96.0.77"]
        assert await resolver.find("missing") == ["unknown"]
