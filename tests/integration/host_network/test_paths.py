"""Pods reach those of other nodes directly where that works, and else through the tunnel."""

from __future__ import annotations

from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.network.shell import shell
from tests.support.network.switch import Switch
from tests.support.nodes.network_node import DUAL_STACK, IPV6_ONLY, NetworkNode, exchange_datagrams
from tests.support.waiting import wait_until

from decube.agent.network.cni_config import build_cni_config
from decube.agent.network.paths.plan import VXLAN_LINK
from decube.model.cluster_networks import DEFAULT_NETWORKS

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.model.cluster_networks import ClusterNetworks

pytestmark = pytest.mark.requires("nft")
LIKE_A_CLOUD: Final = """nft 'table bridge cloud { chain check {
    type filter hook forward priority 0; ip saddr 10.240.0.0/12 drop; ip6 saddr fd00:240::/48 drop
}; }'"""


class Lab:
    """Two nodes on one switch."""

    def __init__(self, networks: ClusterNetworks, directory: Path, ending: ExitStack) -> None:
        self.switch = ending.enter_context(closing(Switch("172.30.0", networks.families)))
        self.nodes = []
        for number in (1, 2):
            ips = {"IPv4": f"172.30.0.{number}", "IPv6": f"fd00::{number}"}
            addresses = [ips[family] for family in networks.families]
            node = NetworkNode(number, self.switch.add(), addresses, networks, directory)
            # Strict, as on RHEL: a packet must arrive on the link of the route back.
            node.run("echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter")
            self.nodes.append(ending.enter_context(closing(node)))
        self.peers = [node.peer for node in self.nodes]

    def on_switch(self, script: str) -> None:
        with self.switch.entered():
            shell(script)

    def wait_for_path(self, link: str) -> None:
        one, two = self.nodes
        wait_until(lambda: one.links_to(two) == two.links_to(one) == {link}, f"paths use {link}")
        wait_until(lambda: one.reaches(two) and two.reaches(one), "the pods reach each other")
        for ip in two.pod_ips:
            wait_until(lambda ip=ip: exchange_datagrams(one.machine, two.pod, ip), "and the host")


@pytest.fixture
def ending() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def pod_mtu(node: NetworkNode) -> int:
    with node.pod.entered():
        return int(shell("ip -o link show eth0").partition(" mtu ")[2].split()[0])


@pytest.mark.parametrize("networks", [DUAL_STACK, IPV6_ONLY], ids=["dual-stack", "IPv6"])
def test_the_tunnel_is_used_while_the_network_drops_pod_addresses(
    networks: ClusterNetworks, tmp_path: Path, ending: ExitStack
) -> None:
    """Nodes of one subnet always routed directly, which EC2 and Azure do not allow."""
    lab = Lab(networks, tmp_path, ending)
    for node in lab.nodes:
        ending.enter_context(node.running(lab.peers))
        node.add_pod()
    lab.wait_for_path("eth0")
    lab.on_switch(LIKE_A_CLOUD)
    lab.wait_for_path(VXLAN_LINK)
    lab.on_switch("nft delete table bridge cloud")
    lab.wait_for_path("eth0")
    for node in lab.nodes:
        assert VXLAN_LINK not in node.run("ip link")
        wait_until(lambda node=node: not node.reasons(), "the node has no problem")


def test_a_restarted_agent_keeps_the_tunnel_while_its_peer_is_down(
    tmp_path: Path, ending: ExitStack
) -> None:
    lab = Lab(DEFAULT_NETWORKS, tmp_path, ending)
    one, two = lab.nodes
    lab.on_switch(LIKE_A_CLOUD)
    with one.running(lab.peers), two.running(lab.peers):
        one.add_pod()
        two.add_pod()
        lab.wait_for_path(VXLAN_LINK)
    index = one.run(f"ip -o link show {VXLAN_LINK}").split()[0]
    one.run(f"ip neighbour flush dev {VXLAN_LINK} nud permanent")
    with one.running(lab.peers):
        lab.wait_for_path(VXLAN_LINK)
    assert one.run(f"ip -o link show {VXLAN_LINK}").split()[0] == index


def test_the_mtu_of_running_pods_follows_the_link(tmp_path: Path, ending: ExitStack) -> None:
    """The tunnel had the MTU 1450 on every network, and pods 1500."""
    lab = Lab(DEFAULT_NETWORKS, tmp_path, ending)
    for node in lab.nodes:
        ending.enter_context(node.running(lab.peers, "vxlan"))
        node.add_pod()
    for mtu in (1300, 9000):
        lab.on_switch(f"ip link set port1 mtu {mtu}; ip link set port2 mtu {mtu}")
        for node in lab.nodes:
            node.run(f"ip link set eth0 mtu {mtu}")
            wait_until(lambda node=node, mtu=mtu: pod_mtu(node) == mtu - 50, "the pod is resized")
            assert f"mtu {mtu - 50} " in node.run(f"ip link show {VXLAN_LINK}")
        lab.wait_for_path(VXLAN_LINK)


def test_an_upgraded_node_keeps_its_mtu_until_its_first_tunnel(
    tmp_path: Path, ending: ExitStack
) -> None:
    """Its running pods got 1450 at the upgrade, although all paths were direct."""
    lab = Lab(DEFAULT_NETWORKS, tmp_path, ending)
    old, new = lab.nodes
    old.cni.config_directory.mkdir()
    old.cni.config_file.write_text(build_cni_config(old.cni, old.peer.pod_cidrs, 0).content)
    ending.enter_context(new.running(lab.peers))
    new.add_pod()
    with old.running(lab.peers):
        old.add_pod()
        wait_until(lambda: pod_mtu(new) == 1450, "a new node leaves room for the tunnel")
        lab.wait_for_path("eth0")
    with old.running(lab.peers):
        lab.wait_for_path("eth0")
        assert pod_mtu(old) == 1500
        lab.on_switch(LIKE_A_CLOUD)
        lab.wait_for_path(VXLAN_LINK)
        wait_until(lambda: '"mtu": 1450' in old.cni.config_file.read_text(), "new pods get less")
        wait_until(lambda: pod_mtu(old) == 1450, "the running pod is resized")


def test_a_peer_without_a_key_gets_no_plain_text(tmp_path: Path, ending: ExitStack) -> None:
    """This holds on kernels with and without WireGuard."""
    lab = Lab(DUAL_STACK, tmp_path, ending)
    one, two = lab.nodes
    with one.running(lab.peers):
        wait_until(lambda: "proto 77" in one.run("ip route"), "there is a direct route")
    with one.running(lab.peers, "wireguard"):
        wait_until(lambda: "NoPathToNodes" in one.reasons(), "the node says why")
        assert not one.links_to(two)
    with one.running(lab.peers[:1]):
        wait_until(lambda: "proto 77" not in one.run("ip route; ip -6 route"), "nothing is left")
