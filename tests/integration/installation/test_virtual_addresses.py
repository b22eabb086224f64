"""Three installed servers share an address, and a Service has its own, through each failure.

With `-s`, the test prints for how long a client on the network gets no response.
"""

from __future__ import annotations

import socket
import ssl
import time
from contextlib import suppress
from typing import TYPE_CHECKING

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    IMAGE,
    import_image,
    install_cluster,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.network.address_sampler import AddressSampler
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

    Action = Callable[[Machine], object]

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(2400)]

API, WEB = "172.30.0.100", "172.30.0.110"
OPTIONS = f"--virtual-address {API} --load-balancer-pool {WEB}-172.30.0.111"
MANIFESTS = f"""
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: web}}
spec:
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      containers: [{{name: main, image: "{IMAGE}", command: [httpd, -f, -p, "8000"]}}]
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  selector: {{app: web}}
  ports: [{{port: 80, targetPort: 8000}}]
"""
OUTSIDE_OF_POOL = """
apiVersion: v1
kind: Service
metadata: {name: other}
spec: {type: LoadBalancer, loadBalancerIP: 172.30.0.120, ports: [{port: 80}]}
"""


def responds(ip: str, tls: ssl.SSLContext) -> bool:
    """Return whether the Service responds, or the API with a certificate for its address."""
    with suppress(OSError), socket.create_connection((ip, 6443 if ip == API else 80), 0.3) as plain:
        plain.settimeout(1)
        with tls.wrap_socket(plain, server_hostname=ip) if ip == API else plain as connection:
            connection.sendall(b"GET /livez HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
            return connection.recv(4) == b"HTTP"
    return False


def run(script: str) -> Action:
    return lambda machine: machine.run(script)


def signal(unit: str, name: str) -> Action:
    return run(f"systemctl kill --kill-whom=main -s {name} {unit}")


def measure_failover(
    lab: Lab, sampler: AddressSampler, ip: str, holder: str, tls: ssl.SSLContext
) -> float:
    """Return the time until another machine has an address, and responds there."""
    began = time.monotonic()
    with lab.switch.entered():
        while not (sampler.holders[ip] - {holder} and responds(ip, tls)):
            assert time.monotonic() < began + 90, f"{ip} stays unreachable"
            time.sleep(0.05)  # noqa: TID251 - polls other processes
    return time.monotonic() - began


def faults(lab: Lab, sampler: AddressSampler) -> list[tuple[str, tuple[str, ...], Action, Action]]:
    """Return each fault with the addresses that it moves, and its repair."""

    def cut_off(machine: Machine) -> None:
        machine.network.cut_to(other.address for other in lab.machines if other is not machine)

    def cut_power(machine: Machine) -> None:
        sampler.set_machine(machine.name, None)
        machine.cut_power()

    def boot(machine: Machine) -> None:
        machine.boot()
        sampler.set_machine(machine.name, machine.network)

    def pause_during_an_election(holder: Machine) -> None:
        """For the agents, servers that pause are like a store that needs 4 s for an election."""
        kill = "systemctl kill --kill-whom=main -s"
        for machine in lab.machines:
            stall = f"({kill} STOP decube; sleep 4; {kill} CONT decube)"
            machine.run(f"{stall} </dev/null >/dev/null 2>&1 &")
        signal(agent, "STOP")(holder)

    def taint(taints: str) -> Action:
        node = "{apiVersion: v1, kind: Node, metadata: {name: %s}, spec: {taints: [%s]}}"
        return lambda machine: workloads.apply(machine, f"---\n{node % (machine.name, taints)}")

    both, agent = (API, WEB), "decube-agent"
    return [
        ("paused agent", both, signal(agent, "STOP"), signal(agent, "CONT")),
        ("slow election", both, pause_during_an_election, signal(agent, "CONT")),
        ("stopped agent", both, run(f"systemctl stop {agent}"), run(f"systemctl start {agent}")),
        ("partition", both, cut_off, lambda machine: machine.network.heal()),
        ("power cut", both, cut_power, boot),
        ("paused server", (API,), signal("decube", "STOP"), signal("decube", "CONT")),
        ("no endpoint", (WEB,), taint("{key: away, effect: NoExecute}"), taint("")),
    ]


def check_control_plane_outage(lab: Lab, sampler: AddressSampler, tls: ssl.SSLContext) -> None:
    for machine in lab.machines:
        signal("decube", "STOP")(machine)
    wait_until(lambda: not any(sampler.holders.values()), "no machine has a virtual address")
    for machine in lab.machines:
        signal("decube", "CONT")(machine)
    for ip in (API, WEB):
        measure_failover(lab, sampler, ip, "", tls)


def test_addresses_move_after_each_failure_and_are_never_on_two_machines(
    tmp_path: Path, release: Release
) -> None:
    with Lab(tmp_path) as lab:
        servers = install_cluster(lab, release.share(lab), options=OPTIONS)
        machines, first = {server.name: server for server in servers}, servers[0]
        import_image(lab, *servers)
        workloads.apply(first, MANIFESTS)
        kubeconfig = servers[2].run('eval "$(decube kubeconfig)"; cat "$KUBECONFIG"')
        assert f"https://{API}:6443" in kubeconfig
        tls = ssl.create_default_context(cadata=first.run("cat /var/lib/decube/kubernetes/ca.crt"))

        networks = {server.name: server.network for server in servers}
        with AddressSampler((API, WEB), networks) as sampler:
            for name, ips, fail, repair in faults(lab, sampler):
                for ip in ips:
                    measure_failover(lab, sampler, ip, "", tls)
                    holder = machines[sampler.wait_for_holder(ip)]
                    fail(holder)
                    duration_s = measure_failover(lab, sampler, ip, holder.name, tls)
                    print(f"{ip}, {name}: {duration_s:.1f} s, {sampler.samples} samples")  # noqa: T201
                    repair(holder)
                    wait_for(holder, "decube health")
            check_control_plane_outage(lab, sampler, tls)
        wait_until_healthy(servers)
        workloads.apply(first, OUTSIDE_OF_POOL)
        wait_for(first, "decube doctor || true", "is not in orchestrator.load_balancer_pool")
        assert API not in first.run("decube get nodes -o json; decube cluster status -o json")
        assert "VirtualAddressAcquired" in first.run("decube get events -A")
