"""Two pods cannot have the same port of a simulated node."""

from __future__ import annotations

from typing import Any

from decube.parts.orchestrator.simulation.pod_network import HostPorts


def pod(port: int, **more: str) -> dict[str, Any]:
    ports = [{"containerPort": 80}, {"containerPort": port, "hostPort": port, **more}]
    return {"spec": {"containers": [{"name": "a", "ports": ports}]}}


def test_a_port_has_one_user_at_a_time() -> None:
    ports = HostPorts()
    first, second = ("default", "a"), ("default", "b")
    assert ports.claim(0, first, pod(8080))
    assert ports.claim(0, first, pod(8080))
    assert ports.claim(1, second, pod(8080))
    ports.release(second)
    assert not ports.claim(0, second, pod(8080))
    assert not ports.claim(0, second, pod(8080, hostIP="10.0.0.1"))
    assert ports.claim(0, second, pod(8080, protocol="UDP"))
    ports.release(second)
    ports.release(first)
    assert ports.claim(0, second, pod(8080))


def test_addresses_of_a_node_have_their_own_ports() -> None:
    ports = HostPorts()
    assert ports.claim(0, ("default", "a"), pod(8080, hostIP="10.0.0.1"))
    assert ports.claim(0, ("default", "b"), pod(8080, hostIP="10.0.0.2"))
    assert not ports.claim(0, ("default", "c"), pod(8080))
