"""A server grants a virtual address to one node at a time, whatever agents ask for."""

from __future__ import annotations

from typing import Any

from tests.support.store.backends import embedded

from decube.apiserver.handlers.virtual_addresses import VirtualAddressHandler
from decube.kit.clock import ManualClock
from decube.model.virtual_addresses import LEASE_S, ClaimRequest, VirtualAddressConfig

IP = "192.0.2.9"
CONFIG = VirtualAddressConfig(pool=(IP,))


async def is_granted(server: VirtualAddressHandler, node: str, field: str = "acquire") -> bool:
    """Ask for the address at its current revision."""
    seen = await server.claim_virtual_addresses(node, ClaimRequest(machine=node))
    revision = seen.claims[IP].revision if seen.claims else 0
    fields: dict[str, Any] = {field: (IP,) if field == "renew" else {IP: revision}}
    response = await server.claim_virtual_addresses(node, ClaimRequest(machine=node, **fields))
    return IP in response.granted


async def test_a_claim_is_replaced_only_after_its_lease_or_release() -> None:
    """A node that named the current revision got an address that another had just got."""
    clock = ManualClock()
    async with embedded() as store:
        first, second = (VirtualAddressHandler(store, CONFIG, clock) for _ in range(2))
        assert await is_granted(first, "a")
        assert not await is_granted(first, "b")
        assert not await is_granted(second, "b")
        await clock.advance(LEASE_S - 1)
        assert await is_granted(first, "a", "renew")
        await clock.advance(2)
        assert not await is_granted(second, "b"), "the renewal has started a new lease"
        await clock.advance(LEASE_S)
        assert await is_granted(second, "b")
        assert not await is_granted(first, "a", "renew")
        await is_granted(second, "b", "release")
        assert await is_granted(first, "a")
