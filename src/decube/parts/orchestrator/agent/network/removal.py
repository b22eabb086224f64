"""Removes the network of pods from a machine."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING

from decube.kit.programs import run_program
from decube.parts.orchestrator.agent.network import policy_rules
from decube.parts.orchestrator.agent.network.paths import OWN_ROUTES, TUNNEL
from decube.parts.orchestrator.agent.network.setup import BRIDGE, FILE, WAY_OUT_REMOVAL
from decube.parts.orchestrator.model.networks import API_ADDRESS, DNS_ADDRESS
from decube.parts.orchestrator.service_proxy.programs import commit, has_nftables

if TYPE_CHECKING:
    from pathlib import Path


async def remove_network(directory: Path) -> None:
    """Remove the configuration, rules, routes and devices of the agent. Raises `Unavailable`."""
    (directory / FILE).unlink(missing_ok=True)
    if has_nftables():
        await policy_rules.remove_tables()
        await commit([WAY_OUT_REMOVAL])
    await run_program("ip", "route", "flush", "proto", OWN_ROUTES)
    for address in (API_ADDRESS, DNS_ADDRESS):
        await run_program("ip", "address", "flush", "dev", "lo", "to", f"{address}/32")
    for _, name in socket.if_nameindex():
        if name in (BRIDGE, TUNNEL):
            await run_program("ip", "link", "delete", name)
