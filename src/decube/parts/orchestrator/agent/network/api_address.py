"""Leads the address of `kubernetes.default` to a server, also if that listens only on loopback.

The connections are passed on as they are, so pods talk to the server with its own certificate.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import system_reason
from decube.parts.orchestrator.model.networks import API_ADDRESS
from decube.parts.orchestrator.node_state.problems import NETWORK_DEGRADED, Problem
from decube.parts.orchestrator.service_proxy.relays import Relays

if TYPE_CHECKING:
    from decube.client.destination import FailoverList
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.node_state.problems import NodeProblems

API_PORT: Final = 443
_RETRY_S: Final = 2.0
_NOT_LISTENING: Final = Problem(NETWORK_DEGRADED, "APIAddressUnavailable")


async def lead_to_server(servers: FailoverList, problems: NodeProblems, clock: Clock) -> None:
    """Serve the address until cancelled, as soon as no other program has its port."""
    relays = Relays()

    def choose(_: str) -> str:
        host, port = servers.all()[0]
        return f"{host} . {port}"

    while True:
        try:
            listening = await relays.listen(choose, API_ADDRESS, API_PORT)
        except OSError as error:
            text = f"pods cannot reach the API at {API_ADDRESS}:{API_PORT}: {system_reason(error)}"
            problems.report(_NOT_LISTENING, text)
            await clock.sleep(_RETRY_S)
        else:
            break
    problems.clear(_NOT_LISTENING)
    try:
        async with listening:
            await listening.serve_forever()
    finally:
        relays.close()
