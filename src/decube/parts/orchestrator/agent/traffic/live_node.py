"""Sends traffic through the network of a node, as its agent has set it up.

The trial Service is two elements in the agent's table, at an address that the agent never uses.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable
from decube.parts.orchestrator.agent.traffic import probes
from decube.parts.orchestrator.service_proxy.elements import encode
from decube.parts.orchestrator.service_proxy.frontends import Frontend
from decube.parts.orchestrator.service_proxy.netlink import send
from decube.parts.orchestrator.service_proxy.programs import has_table
from decube.parts.orchestrator.service_proxy.table import FIRST_CHAINS, Changes

if TYPE_CHECKING:
    from decube.containers.simulated.network import CniNetwork
    from decube.parts.orchestrator.agent.traffic.probes import Outcome, TrialPod

_ADDRESS: Final = f"{probes.SERVICE_ADDRESS} . 6 . {probes.SERVICE_PORT}"


async def probe_live_node(network: CniNetwork) -> list[Outcome]:
    """Return whether a pod reaches a pod, a Service, DNS and the API. Raises `Unavailable`."""
    async with probes.trial_pods(network) as (client, server):
        attempts = (
            probes.connect(client, server.address, probes.PORT),
            connect_through_service(client, server),
            probes.resolve(client),
            probes.request_api(client),
        )
        return await asyncio.gather(*map(probes.outcome_of, attempts))


async def connect_through_service(client: TrialPod, server: TrialPod) -> str:
    """Add a Service for the server, connect to it, and remove it. Raises `Unavailable`."""
    if not await has_table():
        raise Unavailable("the rules of Services are not loaded")
    frontend = Frontend((f"{server.address} . {probes.PORT}",))
    with suppress(Unavailable):  # It only exists after a check that was killed.
        _change(frontend, None)
    _change(None, frontend)
    try:
        return await probes.connect(client, probes.SERVICE_ADDRESS, probes.SERVICE_PORT)
    finally:
        with suppress(Unavailable):  # The agent can have replaced the table.
            _change(frontend, None)


def _change(old: Frontend | None, new: Frontend | None) -> None:
    changes = Changes(set(FIRST_CHAINS))
    changes.move(_ADDRESS, old, new)
    send(encode([changes]))
