"""A node stays itself, and its pods keep DNS and the API, whatever happens to it and its agent."""

from __future__ import annotations

import json
import os
import signal
import socket
import ssl
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any

import dns.message
import dns.query
import dns.rcode
import pytest
from tests.support.network.shell import shell
from tests.support.network.switch import Switch
from tests.support.nodes.agent import Cluster, is_ready
from tests.support.nodes.machines import cluster_of_machines
from tests.support.waiting import wait_until
from tools.servers import DECUBE

from decube.kit.process.directory_lock import lock_directory
from decube.kube.kinds import ENDPOINT_SLICES, NODES, SERVICES
from decube.model.cluster_networks import DEFAULT_NETWORKS

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.agent import Agent


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_machines(tmp_path_factory.mktemp("cluster"), ("one",)) as running:
        yield running


@pytest.fixture(autouse=True)
def agent(cluster: Cluster) -> Agent:
    """Return the agent with a running pod. Tests reset the agent, and delete its node."""
    (agent,) = cluster.agents
    if not agent.kubeconfig.exists():
        cluster.kubectl("delete", "node", "one")
        cluster.kubectl("delete", "pods", "--all", "--force")
        agent.set_option("--name", "one")
        agent.start()
    cluster.run_pod("web")
    cluster.wait_for_ready_pods("web")
    return agent


def resolve(agent: Agent, service: str) -> str:
    """Ask the node's DNS once, without a retry. Return the address, or the response code."""
    query = dns.message.make_query(f"{service}.default.svc.cluster.local", "A")
    with agent.containerd.network.entered():
        response = dns.query.udp(query, DEFAULT_NETWORKS.dns_address, timeout=30)
    return str(response.answer[0][0]) if response.answer else dns.rcode.to_text(response.rcode())


def reach_api(cluster: Cluster, agent: Agent) -> None:
    """Complete a TLS handshake with the server, at the address that pods use."""
    context = ssl.create_default_context(cafile=cluster.kubeconfig.with_name("ca.crt"))
    with agent.containerd.network.entered():
        connection = socket.create_connection((DEFAULT_NETWORKS.api_address, 443), timeout=30)
    context.wrap_socket(connection, server_hostname="kubernetes").close()


def standbys(agent: Agent) -> list[int]:
    assert agent.machine is not None
    return [pid for pid in agent.machine.processes() if b".standby" in command_line(pid)]


def command_line(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return b""


def add_service(cluster: Cluster, name: str) -> str:
    spec = {"ports": [{"port": 80}]}
    cluster.objects.apply(
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
    )
    return str(cluster.objects.get(SERVICES, name)["spec"]["clusterIP"])


def addresses_of(node: dict[str, Any]) -> dict[str, str]:
    return {entry["type"]: entry["address"] for entry in node["status"]["addresses"]}


def test_dns_and_the_api_outlast_a_crash_and_the_node_keeps_its_name(
    cluster: Cluster, agent: Agent
) -> None:
    """Pods lost DNS with the agent. Without `--name`, a new host name made another node."""
    address, file = add_service(cluster, "old"), agent.directory / "data" / "dns-zone.jsonl"
    wait_until(lambda: file.exists() and '"old"' in file.read_text(), "the record is saved")
    agent.kill()
    assert (resolve(agent, "old"), resolve(agent, "absent")) == (address, "NXDOMAIN")
    reach_api(cluster, agent)
    (awake,) = standbys(agent)

    cluster.objects.delete(SERVICES, "old")
    address = add_service(cluster, "new")
    cluster.kubectl("label", "node", "one", "kubernetes.io/os-")
    agent.set_option("--name", None)
    agent.start()
    wait_until(lambda: awake not in standbys(agent), "the standby has exited")
    wait_until(lambda: resolve(agent, "new") == address, "the agent answers")
    assert resolve(agent, "old") == "NXDOMAIN"
    reach_api(cluster, agent)
    (node,) = json.loads(cluster.kubectl("get", "nodes", "-o", "json"))["items"]
    assert node["metadata"]["name"] == "one"
    assert node["metadata"]["labels"]["kubernetes.io/os"] == "linux"


def test_the_node_follows_its_address(cluster: Cluster, agent: Agent) -> None:
    """The agent has `--ip`, as that of an installed machine does."""
    assert agent.machine is not None
    external = [{"type": "ExternalIP", "address": "203.0.113.7"}]
    patch = json.dumps({"status": {"addresses": external}})
    cluster.kubectl("patch", "node", "one", "--subresource=status", "-p", patch)
    new = agent.machine.address + "2"
    with agent.machine.entered():
        shell(f"ip address flush dev eth0; ip address add {new}/24 dev eth0")
    cluster.wait_for_status("web", lambda status: status["hostIP"] == new, "the pod has it")
    expected = {"InternalIP": new, "Hostname": "one", "ExternalIP": "203.0.113.7"}
    cluster.objects.wait_for(NODES, "one", lambda node: addresses_of(node) == expected, "it is set")
    cluster.wait_for_event("one", "AddressChanged")


def test_a_deleted_node_registers_again(cluster: Cluster) -> None:
    old = cluster.objects.get(NODES, "one")["metadata"]["uid"]
    cluster.kubectl("delete", "node", "one", "--wait=false")
    cluster.objects.wait_for_all(
        NODES,
        lambda nodes: any(
            node["metadata"]["uid"] != old and is_ready(node["status"]) for node in nodes.values()
        ),
        "the node is back",
    )


@pytest.mark.slow  # two starts
def test_an_agent_waits_for_its_server_and_serves_dns_meanwhile(
    cluster: Cluster, agent: Agent
) -> None:
    cluster.run_pod("waiting")
    cluster.wait_for_ready_pods("waiting")
    cluster.stop()
    agent.stop()
    (awake,) = standbys(agent)
    agent.begin()
    wait_until(lambda: awake not in standbys(agent), "the agent has taken over")
    assert resolve(agent, "kubernetes") == DEFAULT_NETWORKS.api_address
    cluster.restart()
    cluster.run_pod("later")
    cluster.wait_for_ready_pods("later")


@pytest.mark.slow  # two starts
def test_a_standby_is_replaced_and_gives_way_to_a_downgrade_and_a_reset(
    cluster: Cluster, agent: Agent
) -> None:
    cluster.run_pod("last")
    cluster.wait_for_ready_pods("last")
    (dormant,) = standbys(agent)
    os.kill(dormant, signal.SIGKILL)
    wait_until(lambda: set(standbys(agent)) - {dormant}, "there is another")
    agent.stop()
    assert resolve(agent, "kubernetes") == DEFAULT_NETWORKS.api_address
    with lock_directory(agent.directory / "data", "an agent"):  # as an older agent does
        wait_until(lambda: not standbys(agent), "the ports are free")
    agent.start()
    wait_until(lambda: standbys(agent), "it has a standby")
    agent.stop()
    assert "leave out --name" in run_agent_as(agent, "other")
    agent.reset()
    assert not standbys(agent)
    left = {file.name for file in (agent.directory / "data").iterdir() if file.is_file()}
    assert left == {"lock"}


def run_agent_as(agent: Agent, name: str) -> str:
    command = [DECUBE, "agent", "--name", name, "--data-dir", agent.directory / "data"]
    command += ["--containerd", agent.containerd.socket]
    with agent.containerd.network.entered():
        return subprocess.run(command, capture_output=True, text=True, check=False).stderr


@pytest.mark.slow  # its own server
def test_a_new_server_avoids_its_lan_and_follows_its_address(tmp_path: Path) -> None:
    switch = Switch("10.99.0")
    machine = switch.add()
    settings = {"DECUBE_NODE_ADVERTISE_HOST": machine.address}
    try:
        with machine.entered(), Cluster(tmp_path, "0.0.0.0", **settings) as server:  # noqa: S104
            server.ensure_started()
            assert server.objects.get(SERVICES, "kubernetes")["spec"]["clusterIP"] == "10.112.0.1"
            shell("ip address flush dev eth0; ip address add 10.99.0.77/24 dev eth0")
            server.objects.wait_for(
                ENDPOINT_SLICES,
                "kubernetes",
                lambda found: [end["addresses"] for end in found["endpoints"]] == [["10.99.0.77"]],
                "only the new address is advertised",
            )
            server.kubectl("get", "--raw=/version", "--tls-server-name=10.99.0.77")
    finally:
        switch.close()
