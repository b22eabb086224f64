"""Host ports work without `portmap`, from everywhere, and return after a flush of nftables."""

from __future__ import annotations

import asyncio
import socket
from contextlib import ExitStack, closing, suppress
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

import pytest
from tests.integration.host_network.test_pod_bridge import CIDRS, NETWORKS, attach
from tests.integration.host_network.test_reconciler import until
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.network.shell import shell

from decube.agent.network import pod_network
from decube.agent.network.cni_config import CniPaths
from decube.agent.network.host_ports import HostPortController
from decube.agent.network.reconciler import HostNetworkReconciler, reconcile_host_network_once
from decube.agent.node_state.problems import NodeProblemTracker
from decube.agent.runtime.cri_config import POD_UID_LABEL
from decube.kit.clock import SystemClock
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.requires("nft", "conntrack")

POD_IPS: Final = ("10.240.1.2", "fd00:42:0:1::2")
PORTS: Final = [
    {"containerPort": 80, "hostPort": 443},
    {"containerPort": 80, "hostPort": 8001, "hostIP": "127.0.0.1"},
    {"containerPort": 80, "hostPort": 8002, "hostIP": "not an address"},
    {"containerPort": 80, "hostPort": 8003, "protocol": "UDP"},
    {"containerPort": 80, "hostPort": 8004, "protocol": "SCTP", "hostIP": "::"},
]
POD: Final[Any] = {"metadata": {"uid": "web"}, "spec": {"containers": [{"ports": PORTS}]}}


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[dict[str, LoopbackOnly]]:
    """Enter a node that has two pods and a neighbour."""
    networks = {name: LoopbackOnly() for name in ("node", "web", "client", "outside")}
    add = "ip address add {}/24 dev eth0; ip address add {}/64 dev eth0 nodad".format
    gateways = "; ip route add default via 10.240.1.1; ip route add default via fd00:42:0:1::1"
    with networks["node"].entered():
        shell("echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad")
        attach(networks["outside"], "eth0", "", add("172.30.0.2", "fd99::2"))
        shell(add("172.30.0.1", "fd99::1"))
        for name, ips in {"web": POD_IPS, "client": ("10.240.1.3", "fd00:42:0:1::3")}.items():
            shell("ip link show decube0 || ip link add decube0 type bridge")
            attach(networks[name], name, "master decube0", add(*ips) + gateways)
        config = pod_network.PodNetworkConfig(CIDRS, NETWORKS, CniPaths(tmp_path, tmp_path))
        asyncio.run(
            reconcile_host_network_once(
                partial(pod_network.plan_pod_bridge, config),
                lambda _: pod_network.plan_api_and_dns_ips_on_loopback(NETWORKS),
                lambda _: pod_network.plan_br_netfilter_sysctls(),
            )
        )
        yield networks
    for network in networks.values():
        network.close()


def connects(client: LoopbackOnly, address: str, port: int, timeout_s: float = 10) -> bool:
    with client.entered(), suppress(OSError):
        socket.create_connection((address, port), timeout_s).close()
        return True
    return False


def is_loopback_routed() -> bool:
    return shell("cat /proc/sys/net/ipv4/conf/decube0/route_localnet") == "1\n"


def is_delivered(sender: socket.socket, receiver: socket.socket) -> bool:
    sender.sendto(b"x", ("172.30.0.1", 8003))
    with suppress(BlockingIOError):
        return bool(receiver.recv(1, socket.MSG_DONTWAIT))
    return False


def verify_tcp_ports(machines: dict[str, LoopbackOnly]) -> None:
    for name, machine in machines.items():
        assert connects(machine, "172.30.0.1", 443), name
        assert connects(machine, "fd99::1", 443), name
    assert connects(machines["node"], "127.0.0.1", 443)
    assert connects(machines["node"], "127.0.0.1", 8001)
    assert not connects(machines["outside"], "172.30.0.1", 8001)
    assert not connects(machines["outside"], "172.30.0.1", 8002)
    assert not connects(machines["client"], NETWORKS.api_address, 443)
    with socket.create_server((NETWORKS.api_address, 443)):
        assert connects(machines["client"], NETWORKS.api_address, 443)


def verify_that_pods_cannot_reach_loopback(client: LoopbackOnly) -> None:
    with client.entered():
        shell("""
            echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet
            ip address delete 127.0.0.1/8 dev lo
        """)
    with socket.create_server(("127.0.0.1", 9000)):
        assert not connects(client, "127.0.0.1", 9000, 0.3)
        shell("nft flush chain ip decube_host_ports protect_loopback")
        assert connects(client, "127.0.0.1", 9000)


async def list_sandboxes(_: object) -> list[object]:
    return [SimpleNamespace(uid="web", is_ready=True, labels={POD_UID_LABEL: "web"})]


def test_host_ports_follow_their_pod_and_are_repaired(
    machines: dict[str, LoopbackOnly], tmp_path: Path
) -> None:
    async def scenario(sender: socket.socket, receiver: socket.socket) -> None:
        problems, clock = NodeProblemTracker(), SystemClock()
        runtime: Any = SimpleNamespace(list_sandboxes=list_sandboxes)
        reconciler = HostNetworkReconciler(problems, clock)
        controller = HostPortController(
            runtime, reconciler, NETWORKS, problems, clock, data_directory=tmp_path
        )
        shell("nft add table ip decube_host_ports")
        tasks = [asyncio.create_task(part.run()) for part in (reconciler, controller)]
        await asyncio.sleep(0.2)
        assert "decube_host_ports" in shell("nft list tables"), "its pods are not known yet"
        controller.track_pod(POD, POD_IPS)
        await until(is_loopback_routed)
        # The firewall tracks a flow that begins while the port is closed.
        shell("nft 'flush ruleset; table ip wall { chain c { ct state new accept; }; }'")
        assert not is_delivered(sender, receiver)
        await until(lambda: is_delivered(sender, receiver))
        verify_tcp_ports(machines)
        verify_that_pods_cannot_reach_loopback(machines["client"])
        controller.track_pod(POD, ())
        await until(lambda: not is_loopback_routed())
        await until(lambda: "dport=8003" not in shell("conntrack -L -p udp"))
        assert "decube" not in shell("nft list tables")
        await cancel_and_wait(*tasks)

    with ExitStack() as sockets:
        with machines["web"].entered():
            server = socket.create_server(("", 80), family=socket.AF_INET6, dualstack_ipv6=True)
            sockets.enter_context(server)
            receiver = sockets.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            receiver.bind(("", 80))
        with machines["outside"].entered():
            sender = sockets.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        asyncio.run(scenario(sender, receiver))


def test_rules_that_cannot_be_loaded_degrade_the_node_while_a_pod_needs_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        problems, clock = NodeProblemTracker(), SystemClock()
        runtime: Any = SimpleNamespace(list_sandboxes=list_sandboxes)
        reconciler = HostNetworkReconciler(problems, clock)
        controller = HostPortController(
            runtime, reconciler, NETWORKS, problems, clock, data_directory=tmp_path
        )
        controller.track_pod(POD, POD_IPS)
        task = asyncio.create_task(controller.run())
        await until(lambda: problems.messages)
        ((problem, message),) = problems.messages.items()
        assert (problem.condition.name, problem.reason) == ("NetworkDegraded", "HostPortsFailed")
        assert message.startswith("host ports may not work: cannot run nft")
        controller.untrack_pod("web")
        await until(lambda: not problems.messages)
        await cancel_and_wait(task)

    with closing(LoopbackOnly()) as network, network.entered():
        monkeypatch.setenv("PATH", str(tmp_path))
        asyncio.run(scenario())
