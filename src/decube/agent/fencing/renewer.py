"""Renews a node's fences through the servers and through partners, and responds as a partner."""

from __future__ import annotations

import asyncio
import secrets
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.agent.fencing.holds import NO_RESPONSE, FenceState
from decube.agent.fencing.partner_socket import PartnerSocket, Renewal, decode_renewal
from decube.agent.fencing.watchdog import FenceWatchdog
from decube.agent.node_state.hedged_client import HedgedClient
from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.kit.errors import Unavailable
from decube.kit.tasks import run_all, wait_at_most
from decube.kube.fencing.protocol import FENCES_PATH, FenceResponse

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.fencing.needs import FenceNeeds

_SERVER_PERIOD_S: Final = 2.0
_WAITING_PERIOD_S: Final = 0.5
_PAUSE_S_MIN: Final = 0.05
_PARTNER_PERIOD_S: Final = 1.0
_PARTNER_SILENCE_S: Final = 60.0
_PARTNER_SILENT: Final = NodeProblemType(NETWORK_DEGRADED, "FencePartnerSilent")
_PARTNER_REMEDY: Final = (
    "an outage of the servers would stop the pods; see `decube manual singletons`"
)


class FenceRenewer:
    """Exchanges the messages for a `FenceState`. It sends none while it has no role."""

    def __init__(self, needs: FenceNeeds, is_partner: Callable[[], bool]) -> None:
        self.state = FenceState(needs.node, partial(secrets.token_hex, 8))
        self._needs, self._is_partner, self._clock = needs, is_partner, needs.clock
        self._socket, self._watchdog = PartnerSocket(self._receive), FenceWatchdog()
        self._has_news, self._has_response = asyncio.Event(), asyncio.Event()

    def send_soon(self) -> None:
        """Tell the servers about a new or a removed hold without waiting for the next period."""
        self._has_news.set()

    async def wait_for_response(self) -> None:
        """Wait until the servers' next response has been applied."""
        await self._has_response.wait()

    async def run(self) -> None:
        """Renew until cancelled."""
        servers, name = self._needs.servers, self._needs.node
        client = HedgedClient(
            servers.client_config,
            f"{FENCES_PATH}{name}",
            FenceResponse,
            lambda: sorted(servers.addresses.all()),
        )
        with closing(client), closing(self._socket), closing(self._watchdog):
            await run_all(self._ask_servers(client), self._ask_partners())

    async def _ask_servers(self, client: HedgedClient[FenceResponse]) -> None:
        state, clock = self.state, self._clock
        while True:
            self._has_news.clear()
            started_s = clock.monotonic_s()
            if not state.is_idle or self._is_partner():
                await self._exchange(client)
            await clock.sleep(_PAUSE_S_MIN)
            if not state.has_news:
                is_waiting = any(not hold.term for hold in state.holds)
                period_s = _WAITING_PERIOD_S if is_waiting else _SERVER_PERIOD_S
                pause_s = max(0.0, started_s + period_s - clock.monotonic_s())
                await wait_at_most(self._has_news.wait(), pause_s)

    async def _exchange(self, client: HedgedClient[FenceResponse]) -> None:
        state, requested_s = self.state, self._clock.monotonic_s()
        request = state.next_request(requested_s)
        try:
            response = await client.send(request)
        except Unavailable as error:
            for hold in state.holds:
                if not hold.has_ended:
                    hold.message = f"{NO_RESPONSE}: {error.message}"
            return
        state.apply_response(request, response, requested_s, self._clock.monotonic_s())
        self._has_response.set()
        self._has_response = asyncio.Event()

    async def _ask_partners(self) -> None:
        state, needs = self.state, self._needs
        while True:
            now_s = self._clock.monotonic_s()
            state.renew_as_own_partner(now_s)
            holds = state.holds_to_renew_by_partner()
            for hold in holds:
                for ip in hold.partner_ips:
                    self._socket.send(ip, Renewal(hold.term, now_s))
            if state.holds:
                self._watchdog.ping()
            else:  # Without a server, a restarted partner would renew nothing.
                self._watchdog.close()
            if state.is_idle:
                self._socket.close()
            else:
                for ip in needs.addresses.own_addresses:
                    with suppress(OSError):  # The holders report a partner that is silent.
                        self._socket.listen(ip)
            silent = {
                hold.fence: f"its partner {hold.partner} does not respond"
                for hold in holds
                if now_s - hold.partner_heard_s > _PARTNER_SILENCE_S
            }
            needs.problems.report_or_clear_problem_with_details(
                _PARTNER_SILENT, silent, _PARTNER_REMEDY
            )
            await self._clock.sleep(_PARTNER_PERIOD_S)

    def _receive(self, source: str, payload: bytes) -> None:
        state = self.state
        held = (hold.term for hold in state.holds_to_renew_by_partner())
        renewal = decode_renewal(payload, (*held, *state.renewable))
        if renewal is None:
            return
        if renewal.is_response:
            state.apply_partner_renewal(renewal.term, renewal.requested_s)
        elif renewal.term in state.renewable:
            self._socket.send(source, renewal._replace(is_response=True))
