"""Real nodes work beside ufw, firewalld and Docker, and in a cloud."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import subprocess
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.network.shell import shell
from tests.support.nodes.machines import cluster_of_machines
from tests.support.nodes.real_firewalls import firewall_programs
from tests.support.waiting import wait_until
from tools.servers import DECUBE

from decube.agent.network.firewall.controller import read_host_firewall_state
from decube.agent.network.firewall.ports import Port, find_blocked_ports
from decube.kube.kinds import NODES, SERVICES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Agent, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.requires("iptables")]
NAMES: Final = ("one", "two")
SERVE: Final = "mkdir /www; head -c 300000 /dev/zero > /www/index.html; exec httpd -f -h /www"


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("firewalls")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, programs: Path) -> Iterator[Cluster]:
    """Return two nodes with a pod each. The first has the firewalls, which are still off."""
    with ExitStack() as ending:
        patch = ending.enter_context(pytest.MonkeyPatch.context())
        patch.setenv("PATH", f"{programs / 'bin'}:{os.environ['PATH']}")
        running = ending.enter_context(cluster_of_machines(tmp_path_factory.mktemp("c"), NAMES))
        ending.enter_context(firewall_programs(running.agents[0].machine, programs))
        for name in NAMES:
            running.run_pod(name, "sh", "-c", SERVE, nodeName=name)
            running.kubectl("expose", "pod", name, "--port=80", "--type=NodePort")
        running.wait_for_ready_pods(*NAMES)
        yield running


def run(agent: Agent, script: str) -> str:
    with agent.containerd.network.entered():
        return shell(script)


def check(agent: Agent, *options: str) -> dict[str, str]:
    """Return the remedies of `decube agent check`."""
    command = [DECUBE, "agent", "check", "-o", "json", "--containerd", agent.containerd.socket]
    with agent.containerd.network.entered():
        done = subprocess.run([*command, *options], capture_output=True, text=True, check=False)
    rows = json.loads(done.stdout)["requirements"]
    return {row["name"]: row["remedy"] for row in rows if not row["ok"]}


def accepts(address: str, port: int) -> bool:
    try:
        socket.create_connection((address, port), 1).close()
    except OSError:
        return False
    return True


def verify_remedy_for_a_closed_port(agent: Agent, firewall: str) -> None:
    """Run the command that `decube doctor` prints for a port of a server."""

    def find() -> dict[str, str]:
        with agent.containerd.network.entered():
            filters = asyncio.run(read_host_firewall_state())
            found = asyncio.run(find_blocked_ports(filters, [Port(10256)], "IPv4"))
        return {closed.firewall: closed.command for closed in found}

    assert not accepts(agent.machine.address, 10256)
    run(agent, find()[firewall])
    wait_until(lambda: accepts(agent.machine.address, 10256), "the port is open")
    assert not find()


def link_to(cluster: Cluster, source: int, target: str) -> str:
    route = run(cluster.agents[source], f"ip route get {cluster.pod(target)['status']['podIP']}")
    return route.partition(" dev ")[2].split()[0]


def wait_for_traffic(cluster: Cluster) -> None:
    """Wait until each pod downloads from both Services, and each node serves both node ports."""
    for target in NAMES:
        service = cluster.objects.get(SERVICES, target)["spec"]
        script = f"printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 2 {service['clusterIP']} 80 | wc -c"
        for name, agent in zip(NAMES, cluster.agents, strict=True):
            command = ("exec", name, "--", "sh", "-c", script)
            wait_until(lambda c=command: int(cluster.kubectl(*c)) > 300_000, f"{name} to {target}")
            node_port = (agent.machine.address, service["ports"][0]["nodePort"])
            wait_until(lambda at=node_port: accepts(*at), f"{name} has the port of {target}")


def wait_for_reason(cluster: Cluster, node: str, reason: str) -> None:
    def has_reason(found: dict) -> bool:
        reasons = {entry["type"]: entry["reason"] for entry in found["status"]["conditions"]}
        return reasons["NetworkDegraded"] == reason

    wait_until(lambda: has_reason(cluster.objects.get(NODES, node)), reason, 180)


def test_ufw_stays_closed_except_for_pods(cluster: Cluster) -> None:
    agent = cluster.agents[0]
    for command in ("ufw --force enable", "ufw default reject; ufw reload"):
        run(agent, command)
        wait_for_traffic(cluster)
    assert not check(agent)
    assert not accepts(agent.machine.address, 10250)
    assert link_to(cluster, 0, "two") == "eth0"
    verify_remedy_for_a_closed_port(agent, "ufw")
    agent.stop()
    agent.set_option("--firewall", "ignore")
    agent.start()
    wait_until(lambda: "DECUBE" not in run(agent, "iptables-save"), "the rules are removed")
    remedies = set(check(agent).values())
    assert len(remedies) == 2
    run(agent, "\n".join(remedy.split("`")[1] for remedy in remedies))
    assert not check(agent)
    wait_for_traffic(cluster)
    run(agent, "ufw --force disable")
    agent.stop()
    agent.set_option("--firewall", None)
    agent.start()


def test_pods_work_beside_docker(cluster: Cluster, programs: Path) -> None:
    """Docker sets the policy of `FORWARD` to `DROP` if it is the one that enables forwarding."""
    agent = cluster.agents[0]
    options = f"--data-root {programs}/docker --storage-driver vfs --userland-proxy=false"
    agent.stop()
    run(agent, "sysctl -w net.ipv4.ip_forward=0")
    run(agent, f"dockerd --containerd {agent.containerd.socket} {options} > {programs}/log 2>&1 &")
    wait_until(lambda: "API listen on" in (programs / "log").read_text(), "Docker runs")
    assert "-P FORWARD DROP" in run(agent, "iptables -S FORWARD")
    agent.start()
    wait_for_traffic(cluster)
    assert not check(agent)
    rules = run(agent, "iptables -S FORWARD").splitlines()
    assert rules[:2] == ["-P FORWARD DROP", "-A FORWARD -j DOCKER-USER"]


def test_firewalld_stays_closed_except_for_pods(cluster: Cluster, programs: Path) -> None:
    agent = cluster.agents[0]
    run(agent, f"firewalld --nofork --nopid > {programs}/log 2>&1 &")
    wait_until(lambda: run(agent, "firewall-cmd --state || :") == "running\n", "firewalld runs")
    wait_for_traffic(cluster)
    verify_remedy_for_a_closed_port(agent, "firewalld")  # It reloads.
    wait_for_traffic(cluster)
    assert not check(agent)
    assert not accepts(agent.machine.address, 10250)
    assert link_to(cluster, 0, "two") == link_to(cluster, 1, "one") == "decube1"
    wait_for_reason(cluster, "one", "NetworkConfigured")
    run(agent, "firewall-cmd --set-default-zone=trusted")
    wait_until(lambda: link_to(cluster, 0, "two") == "eth0", "the direct path returns")


def test_a_cloud_that_also_blocks_the_tunnel_is_reported(cluster: Cluster) -> None:
    cloud = "table bridge cloud { chain c { type filter hook forward priority 0; }; }"
    shell(f"nft '{cloud}; add rule bridge cloud c ip saddr 10.240.0.0/12 drop'")
    wait_for_traffic(cluster)
    assert link_to(cluster, 0, "two") == "decube1"
    shell("nft add rule bridge cloud c udp dport 4789 drop")
    wait_for_reason(cluster, "two", "NodesUnreachable")
    shell("nft delete table bridge cloud")
    wait_for_reason(cluster, "two", "NetworkConfigured")
