"""Balancers learn whether a node has endpoints, and whether its proxy works."""

from __future__ import annotations

import asyncio
import json
import socket
from contextlib import suppress
from pathlib import Path

import pytest
import uvloop
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.services import endpoint, node, service, slice_of
from tests.support.waiting import WAIT_S_MAX

from decube.agent.node_state.problems import NodeProblemTracker
from decube.agent.node_state.services import ServiceAndEndpointInformers
from decube.agent.service_proxy.proxy import ServiceProxy
from decube.agent.service_proxy.proxy_health import STATUS_PORT
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.clock import SystemClock
from decube.kube.kinds import ENDPOINT_SLICES, NODES, SERVICES
from decube.kube.nodes import PROXY_HEALTH_PORT

CLOSE_WAIT_TIMEOUT = Path("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait")


async def response_at(port: int) -> tuple[int, int] | None:
    """Return the status and `localEndpoints` or `nodeEligible`, None if the port is closed."""
    with suppress(ConnectionError):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET /healthz HTTP/1.1\r\nhost: node\r\n\r\n")
        try:
            head, _, body = (await reader.read()).partition(b"\r\n\r\n")
        finally:
            writer.close()
        if head:
            field = "nodeEligible" if port == PROXY_HEALTH_PORT else "localEndpoints"
            return int(head.split()[1]), json.loads(body)[field]
    return None


async def wait_for(port: int, expected: tuple[int, int] | None) -> None:
    async with asyncio.timeout(WAIT_S_MAX):
        while await response_at(port) != expected:  # noqa: ASYNC110 - the port has no event
            await asyncio.sleep(0.02)


async def check(api: KubernetesClient, data: Path) -> None:
    await api.call("POST", NODES.path(), node("one", "127.0.0.1", "10.244.1.0/24"))
    item = service()
    item["spec"] |= {"type": "LoadBalancer", "externalTrafficPolicy": "Local"}
    port = (await api.call("POST", SERVICES.path("default"), item))["spec"]["healthCheckNodePort"]
    ending = {**endpoint("10.244.1.3", "one"), "conditions": {"ready": False, "terminating": True}}
    part = slice_of("web", endpoint("10.244.2.2", "two"), ending)
    await api.call("POST", ENDPOINT_SLICES.path("default"), part)
    objects, nodes = ServiceAndEndpointInformers(api), SharedInformer(Informer(api, NODES))
    problems, other_program = NodeProblemTracker(), socket.create_server(("127.0.0.1", STATUS_PORT))
    running = ServiceProxy(nodes, objects, "one", problems, SystemClock(), data_directory=data)
    proxy = asyncio.gather(nodes.run(), objects.run(), running.run())
    try:
        await wait_for(port, (503, 0))
        assert f"port {STATUS_PORT}: " in str(problems.build_node_conditions())
        part["endpoints"].append(endpoint("10.244.1.2", "one"))
        await api.call("PUT", ENDPOINT_SLICES.path("default", "web-a"), part)
        await wait_for(port, (200, 1))
        await api.call("DELETE", SERVICES.path("default", "web"))
        await wait_for(port, None)
        await wait_for(PROXY_HEALTH_PORT, (200, True))
        assert CLOSE_WAIT_TIMEOUT.read_text() == "3600\n"  # noqa: ASYNC240
        taint = {"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"}
        await api.patch(NODES, "", "one", {"spec": {"taints": [taint]}})
        await wait_for(PROXY_HEALTH_PORT, (503, False))
    finally:
        other_program.close()
        proxy.cancel()
        await asyncio.wait([proxy])
        api.close()


@pytest.mark.requires("nft")
def test_the_port_follows_the_endpoints_of_its_node(tmp_path: Path) -> None:
    network = LoopbackOnly()
    with network.entered(), Orchestrator(tmp_path) as server:
        server.ensure_started()
        # The agent's loop. asyncio's own leaks a connection that it accepts as the port closes.
        uvloop.run(check(KubernetesClient(load_client_config(server.kubeconfig)), tmp_path))
    network.close()
