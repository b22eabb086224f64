"""The addresses of simulated pods."""

from __future__ import annotations

from decube.parts.orchestrator.simulation.pod_network import Addresses

OLD, A, B, C = (("default", name) for name in ("old", "a", "b", "c"))


def test_an_address_is_used_again_late() -> None:
    addresses = Addresses()
    addresses.note(1, OLD, "10.128.1.2")
    assert [addresses.of(1, key) for key in (A, B, A)] == [
        "10.128.1.1",
        "10.128.1.3",
        "10.128.1.1",
    ]
    addresses.release(1, A)
    assert addresses.of(1, C) == "10.128.1.4"
