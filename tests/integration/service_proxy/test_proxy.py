"""The proxy watches a real server, repairs its table, and its rules outlive it."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.pod_network import PodNetwork, ask
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.services import ADDRESS, endpoint, node, service, slice_of
from tests.support.tools import require
from tests.support.waiting import WAIT_S_MAX

from decube.agent.node_state.problems import NodeProblemTracker
from decube.agent.node_state.services import ServiceAndEndpointInformers
from decube.agent.service_proxy.nft import remove_service_proxy_rules
from decube.agent.service_proxy.proxy import ServiceProxy
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.clock import SystemClock
from decube.kit.process.subprocesses import run_program
from decube.kube.kinds import ENDPOINT_SLICES, NODES, SERVICES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.pod_network import Pod

    from decube.client.kubernetes.kubeconfig import ClientConfig

TABLE = "ip decube_services"
DAMAGES = (
    f"delete element {TABLE} services {{ {ADDRESS} . 6 . 80 }}",
    f"flush chain {TABLE} any_1",
    f"insert rule {TABLE} arriving drop",
    f"add table {TABLE} {{ flags dormant; }}",
    "flush ruleset",
)


@pytest.fixture
def network() -> Iterator[PodNetwork]:
    require("nft")
    require("conntrack")
    made = PodNetwork()
    yield made
    made.close()


async def wait_for_response(client: Pod, expected: str) -> None:
    async with asyncio.timeout(WAIT_S_MAX):
        while True:
            with suppress(OSError):
                if (await asyncio.to_thread(ask, client, ADDRESS, 80))[0] == expected:
                    return
            await asyncio.sleep(0.02)


async def list_table() -> list[str]:
    return sorted((await run_program("nft", "list", "ruleset")).split())


async def check(access: ClientConfig, machine: str, pods: list[Pod], data: Path) -> None:
    """Create a Service, change its endpoint, damage its rules, and remove them."""
    api = KubernetesClient(access)
    await api.call("POST", NODES.path(), node("one", machine, "10.244.1.0/24"))
    await api.call("POST", SERVICES.path("default"), service())
    part = slice_of("web", endpoint(pods[0].address, "one"))
    await api.call("POST", ENDPOINT_SLICES.path("default"), part)
    objects = ServiceAndEndpointInformers(api)
    nodes = SharedInformer(Informer(api, NODES))
    running = ServiceProxy(
        nodes, objects, "one", NodeProblemTracker(), SystemClock(), data_directory=data
    )
    proxy = asyncio.gather(nodes.run(), objects.run(), running.run())
    await wait_for_response(pods[0], pods[0].address)
    part["endpoints"] = [endpoint(pods[1].address, "one")]
    await api.call("PUT", ENDPOINT_SLICES.path("default", "web-a"), part)
    await wait_for_response(pods[0], pods[1].address)
    intact = await list_table()
    for damage in DAMAGES:
        await run_program("nft", damage)
        async with asyncio.timeout(WAIT_S_MAX):
            while await list_table() != intact:  # noqa: ASYNC110 - the kernel has no event
                await asyncio.sleep(0.05)
    proxy.cancel()
    await asyncio.wait([proxy])
    api.close()
    assert ask(pods[0], ADDRESS, 80)[0] == pods[1].address
    await remove_service_proxy_rules()
    with pytest.raises(OSError, match=r"timed out|unreachable|refused"):
        ask(pods[0], ADDRESS, 80)


def test_the_proxy_syncs_with_the_server(network: PodNetwork, tmp_path: Path) -> None:
    machine, pods = network.machines[0], [network.add_pod(1, number) for number in (2, 3)]
    with machine.entered(), Orchestrator(tmp_path) as server:
        server.ensure_started()
        asyncio.run(check(load_client_config(server.kubeconfig), machine.address, pods, tmp_path))
