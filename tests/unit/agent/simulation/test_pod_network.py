"""Pods on a simulated node do not share IPs."""

from __future__ import annotations

from decube.agent.simulation.pod_network import PodIPAllocator

OLD, A, B, C = (("default", name) for name in ("old", "a", "b", "c"))


def test_an_address_is_used_again_late() -> None:
    addresses = PodIPAllocator()
    addresses.reserve_existing_ip(1, OLD, "10.128.1.2")
    assert [addresses.allocate(1, key) for key in (A, B, A)] == [
        "10.128.1.1",
        "10.128.1.3",
        "10.128.1.1",
    ]
    addresses.release(1, A)
    assert addresses.allocate(1, C) == "10.128.1.4"
