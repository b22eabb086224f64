"""`decube agent reset` leaves nothing of an agent on its machine."""

from __future__ import annotations

import json
import socket
import subprocess
from contextlib import suppress
from typing import TYPE_CHECKING

from tests.support.network.shell import shell
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


OTHER = {
    "apiVersion": "v1",
    "kind": "Node",
    "metadata": {"name": "two"},
    "spec": {"podCIDR": "10.250.0.0/24", "podCIDRs": ["10.250.0.0/24"]},
    "status": {"addresses": [{"type": "InternalIP", "address": "10.240.0.99"}]},
}
"""A node to which there has to be a route."""
WEB = {
    "name": "main",
    "image": IMAGE,
    "command": ["httpd", "-f", "-p", "80"],
    "ports": [{"containerPort": 80, "hostPort": 443}],
}


def state() -> dict[str, list[str]]:
    """Return what the network of this machine has."""
    commands = {
        "links": "ip -json link",
        "addresses": "ip -json address show dev lo",
        "routes": "ip -json route show table all",
        "tables": "nft -j list tables",
    }
    found = {}
    for name, command in commands.items():
        done = subprocess.run(command.split(), capture_output=True, text=True, check=True)
        found[name] = json.loads(done.stdout)
    found["links"] = [entry["ifname"] for entry in found["links"]]
    found["addresses"] = [entry["local"] for entry in found["addresses"][0]["addr_info"]]
    found["routes"] = [entry["dst"] for entry in found["routes"]]
    found["tables"] = [
        entry["table"]["name"] for entry in found["tables"]["nftables"] if "table" in entry
    ]
    return found


def is_host_port_open(address: str = "127.0.0.1") -> bool:
    with suppress(OSError), socket.create_connection((address, 443), 2) as client:
        client.sendall(b"GET /absent HTTP/1.0\r\n\r\n")
        return b" 404 " in client.recv(100)
    return False


def test_a_host_port_survives_a_flush_and_a_reset_leaves_nothing(tmp_path: Path) -> None:
    with cluster_of_one(tmp_path) as cluster:
        (agent,) = cluster.agents
        cluster.run_pod("web", containers=[WEB])
        cluster.kubectl("create", "-f", "-", given=json.dumps(OTHER))
        cluster.wait_for_ready_pods("web")
        wait_until(lambda: "10.250.0.0/24" in state()["routes"], "the other node has a route")
        assert "decube0" in state()["links"]
        wait_until(is_host_port_open, "the host port is open")
        wait_until(lambda: "decube_host_ports" in state()["tables"], "the agent has its table")
        assert not is_host_port_open("10.96.0.1"), "portmap has taken the address of the API"
        agent.stop()
        shell("nft flush ruleset")
        agent.start()
        wait_until(is_host_port_open, "a new agent has restored the host port")
        shell("nft flush ruleset")
        wait_until(is_host_port_open, "the host port is open again")
        assert "an agent uses" in agent.reset(is_ok=False)
        agent.stop()
        agent.reset()
        found = state()
        assert found["links"] == ["lo"]
        assert found["addresses"] == ["127.0.0.1", "::1"]
        assert not [name for name in found["tables"] if "decube" in name]
        assert not [route for route in found["routes"] if route.startswith("10.")]
        assert not agent.containerd.pods()
        assert not agent.kubeconfig.exists()
        agent.reset()


def test_a_reset_lets_containers_save_their_data(tmp_path: Path) -> None:
    """They got only SIGKILL, also from `decube uninstall`, which keeps their volumes."""
    script = "trap 'touch /data/saved; exit' TERM; touch /data/started; sleep 1000 & wait"
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}
    with cluster_of_one(tmp_path) as cluster:
        cluster.run_pod(
            "database",
            containers=[{**container, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
            volumes=[{"name": "data", "hostPath": {"path": str(tmp_path)}}],
            terminationGracePeriodSeconds=30,
        )
        cluster.wait_for_ready_pods("database")
        wait_until((tmp_path / "started").exists, "it handles the signal")
        cluster.agents[0].stop()
        cluster.agents[0].reset()
    assert (tmp_path / "saved").exists()
