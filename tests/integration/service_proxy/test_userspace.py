"""Without nftables, a process passes connections on. It runs in a network of its own."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.network.shell import shell
from tests.support.nodes.pod_network import PodNetwork, ask, datagrams
from tests.support.orchestrator.services import ADDRESS, changes, endpoint, node, service, slice_of

from decube.agent.service_proxy.desired_state import DesiredProxyState
from decube.agent.service_proxy.userspace import UserspaceProxier
from decube.client.kubernetes.informer import Change
from decube.kit.net.ip_families import ip_family_of
from decube.kit.net.local_addresses import route_source

if TYPE_CHECKING:
    from tests.support.nodes.pod_network import Pod

PORTS = [{"name": "a", "port": 80}, {"name": "b", "port": 53, "protocol": "UDP"}]


async def check(address: str, client: Pod, pods: list[Pod]) -> None:
    desired, rules = DesiredProxyState("one", ip_family_of(address)), UserspaceProxier()

    async def lead_to(*chosen: Pod) -> None:
        part = slice_of("web", *(endpoint(pod.address, "one") for pod in chosen))
        part["ports"] = [{**port, "port": 8080} for port in PORTS]
        desired.update_endpoint_slices(changes(part))
        await rules.sync(desired)

    def datagram() -> str:
        with datagrams(client, address, 53) as opened:
            opened.send(b"?")
            return opened.recv(100).split()[0].decode()

    desired.update_services(changes(service(address=address, ports=PORTS)))
    await lead_to(*pods)
    responses = set()
    for _ in pods:
        responses.add((await asyncio.to_thread(ask, client, address, 80))[0])
        await asyncio.to_thread(datagram)  # With one counter for all ports, this skipped a pod.
    assert responses == {pod.address for pod in pods}
    # The external IP belongs to another machine, which must stay reachable.
    external = [pods[0].address]
    sticky = service(address=address, ports=PORTS, sessionAffinity="ClientIP", externalIPs=external)
    desired.update_services(changes(sticky))
    await rules.sync(desired)
    assert route_source(pods[0].address) != pods[0].address
    assert len({(await asyncio.to_thread(ask, client, address, 80))[0] for _ in range(4)}) == 1
    await lead_to(pods[1])
    assert await asyncio.to_thread(datagram) == pods[1].address
    await lead_to()
    with pytest.raises(ConnectionRefusedError):
        await asyncio.to_thread(ask, client, address, 80)
    # The routes of deleted Services used to stay.
    assert address in shell("ip route show table all").split()
    desired.update_services([Change(("default", "web"), None)])
    await rules.sync(desired)
    assert address not in shell("ip route show table all").split()
    rules.close()


@pytest.mark.parametrize("address", [ADDRESS, "fd00:96::20"])
def test_connections_and_datagrams_reach_endpoints(address: str) -> None:
    network = PodNetwork(is_ipv6=":" in address)
    try:
        client, *pods = (network.add_pod(1, number) for number in (2, 3, 4))
        with network.machines[0].entered():
            asyncio.run(check(address, client, pods))
    finally:
        network.close()


def test_a_local_policy_does_not_apply_to_the_node_itself() -> None:
    """The node was treated as an external client, and could not use its own node port."""
    network = PodNetwork()
    machine, desired, rules = network.machines[0], DesiredProxyState("one"), UserspaceProxier()

    async def check_node_port(pod: Pod) -> None:
        ports = [{"port": 80, "nodePort": 30080}]
        made = service(type="NodePort", ports=ports, externalTrafficPolicy="Local")
        desired.update_node(changes(node("one", machine.address, network.pod_cidr(1))))
        desired.update_services(changes(made))
        desired.update_endpoint_slices(changes(slice_of("web", endpoint(pod.address, "two"))))
        with closing(rules):
            await rules.sync(desired)
            assert (await asyncio.to_thread(ask, machine, machine.address, 30080))[0] == pod.address
            with pytest.raises(ConnectionResetError):
                await asyncio.to_thread(ask, network.outside, machine.address, 30080)

    with closing(network), machine.entered():
        asyncio.run(check_node_port(network.add_pod(2, 2)))
