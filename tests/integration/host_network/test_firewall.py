"""The agent opens iptables for pods, and names the rules that a hand-written firewall needs."""

from __future__ import annotations

import asyncio
import itertools
import re
from contextlib import closing
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.network.shell import shell
from tests.support.network.switch import Switch
from tests.support.nodes.network_node import DUAL_STACK, NetworkNode, exchange_datagrams
from tests.support.waiting import wait_until

from decube.agent.network.firewall import iptables
from decube.agent.network.firewall.controller import (
    find_chains_blocking_pods,
    format_firewall_fix_hint,
    read_host_firewall_state,
    remove_firewall_rules,
    sync_pod_traffic_firewall_rules,
)
from decube.agent.network.firewall.ports import BlockedPorts, Port, find_blocked_ports
from decube.agent.network.firewall.traffic import AllowedPodTraffic

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = [pytest.mark.requires("nft"), pytest.mark.requires("iptables")]
TRAFFIC: Final = AllowedPodTraffic(DUAL_STACK.pod_cidrs, ("172.30.0.2", "fd00::2"))
CLOSED: Final = """*filter
:INPUT ACCEPT [0:0]
:FORWARD DROP [0:0]
:OUTPUT ACCEPT [0:0]
:DOCKER-USER - [0:0]
-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A INPUT -p ipv6-icmp -j ACCEPT
-A INPUT -j REJECT
-A FORWARD -j DOCKER-USER
COMMIT
"""
"""Like Docker's rules, on the image of a cloud that ends its input chain with a rejection."""
NFT_INPUT: Final = """nft 'table inet own {
    chain services { udp dport 7980 accept; }
    chain arriving { type filter hook input priority 0; %s; }
}'"""


@pytest.fixture
def host() -> Iterator[None]:
    with closing(LoopbackOnly()) as network, network.entered():
        yield


def load(rules: str, backend: str = "nft") -> str:
    return "".join(f"{ip}tables-{backend}-restore <<END\n{rules}END\n" for ip in ("ip", "ip6"))


def saved(program: str) -> list[str]:
    return re.findall(r"^(?::\S+|-A.*)", shell(f"{program}-save"), re.MULTILINE)


@pytest.mark.usefixtures("host")
@pytest.mark.parametrize("backend", ["nft", "legacy"])
def test_rules_come_before_the_default_and_leave_no_trace(backend: str) -> None:
    shell(load(CLOSED, backend))
    program = f"iptables-{backend}"
    original, before = saved(program), asyncio.run(read_host_firewall_state())
    asyncio.run(sync_pod_traffic_firewall_rules(before, TRAFFIC))
    rules = saved(program)
    assert rules[rules.index("-A INPUT -j DECUBE-INPUT") + 1].startswith("-A INPUT -j REJECT")
    assert rules[rules.index("-A FORWARD -j DECUBE-FORWARD") - 1] == "-A FORWARD -j DOCKER-USER"
    assert ":DECUBE-OUTPUT" not in rules
    opened = asyncio.run(read_host_firewall_state())
    assert opened != before
    for found, family in iptables.find_iptables_programs(opened):
        table = asyncio.run(iptables.read_filter_table(found, family))
        assert not iptables.plan_iptables_restore_lines(table, TRAFFIC)
        assert not iptables.plan_iptables_restore_lines(table, TRAFFIC._replace(peer_ips=None))
    for ip in ("ip", "ip6"):
        shell(f"{ip}tables-{backend} -P OUTPUT DROP")
        before, opened = opened, asyncio.run(read_host_firewall_state())
        assert opened != before
    asyncio.run(remove_firewall_rules())
    assert saved(program) == original


def test_pods_work_beside_a_firewall_that_reloads(tmp_path: Path) -> None:
    """Docker's policy broke even one node, and a closed input chain DNS and the API."""
    with closing(Switch("172.30.0", DUAL_STACK.families)) as switch:
        one, two = (
            NetworkNode(n, switch.add(), (f"172.30.0.{n}", f"fd00::{n}"), DUAL_STACK, tmp_path)
            for n in (1, 2)
        )
        peers = [one.peer, two.peer]
        with closing(one), closing(two), one.running(peers), two.running(peers):
            one.add_pod()
            two.add_pod()
            for _ in range(2):
                one.run(load(CLOSED))
                wait_until(lambda: two.reaches(one) and one.reaches(two), "pods reach each other")
                assert exchange_datagrams(one.pod, one.machine, "10.240.1.1")
                wait_until(
                    lambda: exchange_datagrams(two.machine, one.pod, one.pod_ips[0]), "a node"
                )
            with switch.entered():
                shell("ip route add 10.240.1.0/24 via 172.30.0.1")
            assert not exchange_datagrams(switch, one.pod, one.pod_ips[0])
            assert not exchange_datagrams(two.machine, one.machine, "172.30.0.1")
            wait_until(lambda: one.links_to(two) == {"eth0"}, "the probes pass")
            one.run("nft 'table ip own { chain c { type filter hook input priority 0; drop; }; }'")
            wait_until(lambda: one.reasons() == {"FirewallBlocksPods"}, "the node has a problem")


@pytest.mark.usefixtures("host")
@pytest.mark.parametrize(
    ("rules", "is_closed"),
    [
        ("policy drop; iif lo accept; tcp dport 22 accept;", True),
        ('tcp dport 22 accept; log prefix "in " counter reject;', True),
        ("policy drop; ip saddr 10.0.0.0/8 accept;", False),
        ('policy drop; iifname != "eth0" accept;', False),
        ("tcp dport 25 drop;", False),
    ],
)
def test_the_remedy_for_a_hand_written_chain_opens_it(rules: str, *, is_closed: bool) -> None:
    chains = (
        f"chain {hook} {{ type filter hook {hook} priority 0; {rules} }};"
        for hook in ("input", "forward", "output")
    )
    shell(f"nft 'table inet filter {{ {' '.join(chains)} }}'".replace("chain ", "chain my_"))
    filters = asyncio.run(read_host_firewall_state())
    closed = asyncio.run(find_chains_blocking_pods(filters, TRAFFIC))
    assert len(closed) == 3 * is_closed
    assert ("6443 and 8080" in format_firewall_fix_hint(closed)) == is_closed
    shell("\n".join(chain.command for chain in closed))
    assert not asyncio.run(find_chains_blocking_pods(filters, TRAFFIC))


@pytest.mark.usefixtures("host")
@pytest.mark.parametrize(
    ("script", "expected"),
    [
        (NFT_INPUT % "policy drop; iif lo accept; ct state established accept", "6443 7980 8080"),
        (NFT_INPUT % "tcp dport { 22, 6000-7999 } accept; counter reject", "7980 8080"),
        (NFT_INPUT % "tcp dport 8080 drop; ip saddr 192.0.2.1 drop", "8080"),
        (NFT_INPUT % "policy drop; ip saddr 192.0.2.0/24 accept", ""),
        (NFT_INPUT % "policy drop; meta l4proto icmp accept; jump services", "6443 8080"),
        (load(CLOSED), "6443 7980 8080"),
        (
            load(CLOSED) + "iptables -I INPUT -p tcp -m multiport --dports 80,8000:8100 -j ACCEPT",
            "6443 7980",
        ),
        (load(CLOSED) + "iptables -I INPUT ! -i lo -j ACCEPT", ""),
        ("ip6tables -P INPUT DROP", ""),
    ],
    ids=itertools.count(),
)
def test_a_port_is_closed_if_no_rule_can_accept_it(script: str, expected: str) -> None:
    def find() -> list[BlockedPorts]:
        ports = [Port(6443), Port(7980, "udp"), Port(8080)]
        return asyncio.run(
            find_blocked_ports(asyncio.run(read_host_firewall_state()), ports, "IPv4")
        )

    shell(script)
    found = find()
    assert " ".join(str(port.number) for closed in found for port in closed.ports) == expected
    shell("\n".join(closed.command for closed in found))
    assert not find()
