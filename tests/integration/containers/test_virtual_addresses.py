"""Real agents hold the addresses of a pool, and a client on their network follows them."""

from __future__ import annotations

import json
import os
import signal
import socket
import ssl
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.network.address_sampler import AddressSampler
from tests.support.nodes.agent import Agent
from tests.support.nodes.containerd import private_containerd
from tests.support.nodes.machines import cluster_of_machines, create, deployment
from tests.support.waiting import pause, wait_until

from decube.client.kubernetes.kubeconfig import read_cluster
from decube.kit.net.addresses import parse_address
from decube.kube.kinds import NODES, SERVICES

if TYPE_CHECKING:
    from pathlib import Path

API, FIRST, SECOND = "172.30.0.100", "172.30.0.110", "172.30.0.111"


def load_balancer(name: str, **spec: object) -> dict[str, Any]:
    ports = [{"port": 80, "targetPort": 8000}]
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name},
        "spec": {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": ports, **spec},
    }


def responds(ip: str) -> bool:
    with suppress(OSError), socket.create_connection((ip, 80), 0.3) as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return connection.recv(4) == b"HTTP"
    return False


@pytest.mark.requires("root")
def test_addresses_are_allocated_announced_and_leave_a_paused_agent(tmp_path: Path) -> None:
    settings = {
        "DECUBE_ORCHESTRATOR_VIRTUAL_ADDRESS": API,
        "DECUBE_ORCHESTRATOR_LOAD_BALANCER_POOL": f"{FIRST}-{SECOND}",
    }
    with cluster_of_machines(tmp_path, ("worker",), **settings) as cluster:
        assert cluster.network is not None
        objects = cluster.objects
        for name, spec in (("local", {"externalTrafficPolicy": "Local"}), ("web", {})):
            objects.apply(load_balancer(name, **spec))
            cluster.wait_for_event(name, "AddressAllocated")
        objects.apply(load_balancer("late"))
        cluster.wait_for_event("late", "PoolExhausted: the pool has no free IPv4 address")
        create(cluster, deployment("web", 1, "exec httpd -f -p 8000"))
        with private_containerd(cluster.network) as containerd:
            containerd.set_network(has_pods=False)
            own = Agent(cluster, containerd, "server", cluster.network.address)
            agents = {"server": own, "worker": cluster.agents[0]}
            machines = {"server": cluster.network, "worker": cluster.agents[0].machine}
            own.start()
            try:
                with AddressSampler((API, FIRST, SECOND), machines) as sampler:
                    wait_until(lambda: responds(FIRST) and responds(SECOND), "both respond")
                    assert sampler.wait_for_holder(FIRST) == "worker"
                    holder = sampler.wait_for_holder(SECOND)
                    pause(agents[holder].pid)
                    try:
                        sampler.wait_for_holder(SECOND, lambda name: name != holder)
                        wait_until(lambda: responds(SECOND), "the new holder responds")
                    finally:
                        os.kill(agents[holder].pid, signal.SIGCONT)
                    assert sampler.wait_for_holder(API) == "server"
                    assert sampler.wait_for_holder(FIRST) == "worker"
                tls = ssl.create_default_context(
                    cadata=read_cluster(cluster.kubeconfig)[1].decode()
                )
                with socket.create_connection(
                    (API, parse_address(cluster.kubernetes_address).port), 10
                ) as plain:
                    tls.wrap_socket(plain, server_hostname=API).close()
                nodes = objects.list(NODES).values()
                assert API not in json.dumps([n["status"]["addresses"] for n in nodes])
            finally:
                own.stop()
        objects.delete(SERVICES, "web")
        cluster.wait_for_event("late", f"AddressAllocated: .*{SECOND}")
