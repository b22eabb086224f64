"""No Service takes a machine's SSH or an agent's way to its server, and others are announced."""

from __future__ import annotations

import shutil
import socket
import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.network.shell import shell
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.machines import cluster_of_machines
from tests.support.waiting import wait_until

from decube.kube.conditions import find_condition
from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Agent, Cluster

TABLE = "ip decube_services"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_machines(tmp_path_factory.mktemp("cluster"), ["one"]) as running:
        yield running


def on(agent: Agent, script: str) -> str:
    with agent.containerd.network.entered():
        return shell(script)


@contextmanager
def listening(agent: Agent, program: Path, port: int) -> Iterator[None]:
    """Run a program with this name that listens on the agent's machine."""
    shutil.copy("/bin/sleep", program)
    with agent.containerd.network.entered(), socket.create_server(("", port)) as listener:
        process = subprocess.Popen([program, "600"], pass_fds=[listener.fileno()])
    with process:
        try:
            yield
        finally:
            process.kill()


@pytest.mark.parametrize("is_saved", [False, True], ids=["loaded", "saved"])
def test_an_old_rule_does_not_block_the_way_to_the_server(
    cluster: Cluster, *, is_saved: bool
) -> None:
    """The rule of a deleted Service kept the agent from learning that it was deleted."""
    (agent,), (host, port) = cluster.agents, cluster.kubernetes_address.split(":")
    file = agent.directory / "data" / "nftables" / "decube_services.nft"
    wait_until(file.exists, "the rules are saved")
    agent.stop()
    rule = f"add element {TABLE} services {{ {host} . 6 . {port} : goto refuse }}\n"
    if is_saved:
        file.write_text(file.read_text() + rule)
        on(agent, "nft flush ruleset")
        cluster.kill()
        agent.begin()
        wait_until(lambda: "goto refuse" in on(agent, "nft list ruleset"), "they are restored")
        cluster.restart()
    else:
        on(agent, f"nft '{rule}'")
        agent.begin()
    wait_until(lambda: f". {port} " not in on(agent, f"nft list table {TABLE}"), "it has synced")


def test_ssh_keeps_its_port_and_other_programs_cause_an_event(
    cluster: Cluster, tmp_path: Path
) -> None:
    (agent,) = cluster.agents
    assert agent.machine is not None
    address = agent.machine.address
    create = ("create", "service", "loadbalancer")
    cluster.kubectl(*create, "greedy", "--tcp=2222:80", "--tcp=5432:80", "--tcp=81:80")
    container = {"name": "main", "image": IMAGE, "ports": [{"containerPort": 80, "hostPort": 81}]}
    cluster.run_pod("published", containers=[container])
    cluster.wait_for_ready_pods("published")
    wait_until(lambda: f"{address} . tcp . 2222" in on(agent, "nft list ruleset"), "it is served")
    with listening(agent, tmp_path / "sshd", 2222), listening(agent, tmp_path / "postgres", 5432):
        for name in ("greedy", "one"):
            cluster.wait_for_event(name, f"PortTaken: .* takes {address}:5432/TCP from postgres")
        cluster.wait_for_event("greedy", f"PortTaken: .* {address}:81/TCP from a pod's hostPort")
        cluster.wait_for_event("greedy", f"ReservedAddress: .* {address}:2222/TCP is reserved")
        cluster.objects.wait_for(
            NODES,
            "one",
            lambda node: (
                node["metadata"]["annotations"].get("decube.io/reserved-ports")
                and "Service default/greedy"
                in find_condition(node["status"]["conditions"], "ServiceProxyDegraded")["message"]
            ),
            "the node has published the port, and names the Service",
        )
        socket.create_connection((address, 2222), 5).close()
        with pytest.raises(ConnectionRefusedError):  # The Service has no pods.
            socket.create_connection((address, 5432), 5).close()
        error = cluster.kubectl(*create, "late", "--tcp=2222:80", is_ok=False)
        assert "port 2222/TCP is reserved for a program of the node one" in error
    cluster.delete_pods("published")
