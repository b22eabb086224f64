"""Two nodes with WireGuard, as a program for the emulated machine: `KUBECONFIG DIRECTORY`."""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from threading import Event
from typing import Final

from tests.support.network.shell import shell
from tests.support.network.switch import Switch
from tests.support.nodes.network_node import DUAL_STACK, NetworkNode, exchange_datagrams
from tests.support.waiting import wait_until

from decube.agent.network.paths.plan import WIREGUARD_LINK
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kube.pod_tunnel import WIREGUARD_PORT

NODE_NETWORK: Final = "172.30.0.0/24"
_ONLY_WIREGUARD: Final = f"""nft 'table bridge untrusted {{ chain check {{
    type filter hook forward priority 0; policy drop
    ether type arp accept; udp dport {WIREGUARD_PORT} accept
}}; }}'"""
_LONGER_THAN_THE_SILENCE_OF_A_PROBLEM_S: Final = 70


def main(kubeconfig: Path, directory: Path) -> None:
    """Run the scenario. The server must have the mode `wireguard`."""
    config = load_client_config(kubeconfig)

    def call(method: str, path: str, body: object = None) -> dict:
        async def request() -> dict:
            with closing(KubernetesClient(config)) as api:
                return await api.call(method, f"/api/v1/{path}", body)

        return asyncio.run(request())

    def wait_for_path(link: str) -> None:
        wait_until(lambda: one.links_to(two) == two.links_to(one) == {link}, link, 300)
        wait_until(lambda: one.reaches(two) and two.reaches(one), "pods reach each other", 300)
        for ip in two.pod_ips:
            wait_until(lambda ip=ip: exchange_datagrams(one.machine, two.pod, ip), "the host", 300)

    with ExitStack() as ending:
        switch = ending.enter_context(closing(_create_switch_with_uplink()))
        one, two = (
            NetworkNode(n, switch.add(), (f"172.30.0.{n}", f"fd00::{n}"), DUAL_STACK, directory)
            for n in (1, 2)
        )
        for node in (one, two):
            ending.enter_context(closing(node))
            call("POST", "nodes", _node_object(node))
        ending.enter_context(two.running(config))
        with one.running(config):
            one.add_pod()
            two.add_pod()
            wait_for_path(WIREGUARD_LINK)
            assert "mtu 1440 " in one.run("ip link show pod")
            published = call("GET", "nodes/node-1")["metadata"]["annotations"]
            one.run(f"ip link delete {WIREGUARD_LINK}")
            wait_for_path(WIREGUARD_LINK)
        assert one.reaches(two)
        with one.running(config):
            Event().wait(_LONGER_THAN_THE_SILENCE_OF_A_PROBLEM_S)
            assert not one.reasons() | two.reasons(), one.problems.messages | two.problems.messages
            assert call("GET", "nodes/node-1")["metadata"]["annotations"] == published
            wait_for_path(WIREGUARD_LINK)
            with switch.entered():
                shell("nft delete table bridge untrusted")
            path = "namespaces/kube-system/configmaps/decube-pod-network"
            call("PUT", path, call("GET", path) | {"data": {"tunnel": "auto"}})
            wait_for_path("eth0")
            assert WIREGUARD_LINK not in one.run("ip link")


def _create_switch_with_uplink() -> Switch:
    """Return a switch whose machines reach the server, and each other only by WireGuard."""
    switch = Switch(NODE_NETWORK.rpartition(".")[0], DUAL_STACK.families)
    forward = "echo 1 > /proc/sys/net/ipv4/ip_forward"
    with switch.entered():
        shell(f"""{forward}; {_ONLY_WIREGUARD}
            ip link add uplink up type veth peer name lab netns {os.getppid()}
            ip address add 172.29.0.2/30 dev uplink; ip route add default via 172.29.0.1
        """)
    shell(f"""{forward}; ip address add 172.29.0.1/30 dev lab; ip link set lab up
        ip route add {NODE_NETWORK} via 172.29.0.2""")
    return switch


def _node_object(node: NetworkNode) -> dict:
    addresses = [{"type": "InternalIP", "address": ip} for ip in node.peer.addresses]
    return {
        "metadata": {"name": node.peer.name},
        "spec": {"podCIDR": node.peer.pod_cidrs[0], "podCIDRs": node.peer.pod_cidrs},
        "status": {"addresses": addresses, "conditions": [{"type": "Ready", "status": "True"}]},
    }


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
