"""Takes part in the election of some virtual addresses, and holds those that it wins.

An agent that stops leaves its addresses to the kernel's timer, so a quick restart keeps them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.node_state.hedged_client import HedgedClient
from decube.agent.virtual_addresses import link
from decube.agent.virtual_addresses.election import HOLD_S, AddressElection
from decube.kit.errors import Unavailable, system_reason
from decube.kit.net.local_addresses import own_addresses
from decube.kube.networks import VIRTUAL_ADDRESSES_PATH
from decube.model.virtual_addresses import ClaimResponse

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from decube.agent.events import NodeEventRecorder
    from decube.agent.node_state.problems import NodeProblemTracker, NodeProblemType
    from decube.client.destination import ServerAddress
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kit.clock import Clock

NO_ENDPOINT: Final = "it has no ready endpoint here"
"""An obstacle that is the Service's problem, and not the node's."""
_PERIOD_S: Final = 1.0
_RETRY_S: Final = 0.2
_UNHELD_S_MAX: Final = 5.0
_ANNOUNCEMENTS: Final = 3
_ANNOUNCE_EVERY: Final = 30
"""In renewals, for a neighbour that has missed the first announcements."""
_REMEDY: Final = "see `decube manual virtual-addresses#problems`"


class HolderContext(NamedTuple):
    """The parts of an agent that a holder uses."""

    node: str
    own_ip: Callable[[], str]
    client_config: ClientConfig
    problems: NodeProblemTracker
    events: NodeEventRecorder
    clock: Clock


class AddressHolder:
    """Holds the addresses of `candidates`, as long as one of `servers` renews them.

    `candidates` maps each address to the reason why this node must not hold it, or to "".
    """

    def __init__(
        self,
        context: HolderContext,
        problem: NodeProblemType,
        candidates: Callable[[], Mapping[str, str]],
        servers: Callable[[], Sequence[ServerAddress]],
    ) -> None:
        self._context, self._clock, self._problem = context, context.clock, problem
        self._candidates = candidates
        path = f"{VIRTUAL_ADDRESSES_PATH}{context.node}"
        self._client = HedgedClient(context.client_config, path, ClaimResponse, servers)
        self._election = AddressElection()
        self._held: dict[str, str] = {}
        """The interface of each address that is on this machine."""
        self._renewals: dict[str, int] = {}
        self._expires_s: dict[str, float] = {}
        self._errors: dict[str, str] = {}
        self._retry_at_s: dict[str, float] = {}

    async def run(self) -> None:
        """Run one round of the election after the other, until cancelled."""
        try:
            while True:
                await self._clock.sleep(await self._run_round())
        finally:
            self._client.close()

    async def _run_round(self) -> float:
        """Return the time until the next round."""
        obstacles = dict(self._candidates())
        eligible = self._find_eligible(obstacles)
        self._drop_all_except(eligible, "this node no longer qualifies")
        # Before their release: an earlier agent can have left them on the machine.
        link.drop_everywhere(self._election.own_addresses() - eligible.keys())
        addresses = obstacles.keys() | self._election.own_addresses()
        if not addresses:
            self._context.problems.clear(self._problem)
            return _PERIOD_S
        sent_s = self._clock.monotonic_s()
        request = self._election.plan_request(self._context.own_ip(), eligible, sent_s)
        try:
            response = await self._client.send(request)
        except Unavailable as error:
            live = {ip: at for ip, at in self._held.items() if not self._has_expired(ip)}
            self._drop_all_except(live, f"no server has renewed it: {error.message}")
            return 2 * _RETRY_S if eligible else _PERIOD_S
        self._election.observe(response, addresses, self._clock.monotonic_s())
        own = {ip: eligible[ip] for ip in self._election.own_addresses() & eligible.keys()}
        self._drop_all_except(own, "it has expired, or another node has it")
        for ip in own.keys() & response.granted:
            self._hold(ip, own[ip], sent_s + HOLD_S)
        self._report_unheld(obstacles)
        if own.keys() - response.granted:
            return _RETRY_S
        now_s = self._clock.monotonic_s()
        waits_s = (-self._election.free_for_s(ip, now_s) for ip in eligible.keys() - own.keys())
        return max(min((sent_s + _PERIOD_S - now_s, *waits_s)), _RETRY_S)

    def _find_eligible(self, obstacles: dict[str, str]) -> dict[str, str]:
        """Return the interface of each address that this node can hold. Adds to `obstacles`."""
        if not (ips := [ip for ip, obstacle in obstacles.items() if not obstacle]):
            return {}
        interfaces, own, now_s = (
            link.find_interfaces(ips),
            own_addresses(),
            self._clock.monotonic_s(),
        )
        for ip in ips:
            if ip in own:
                obstacles[ip] = "it is this machine's own address"
            elif ip not in interfaces:
                obstacles[ip] = "no connected interface of this machine is on its network"
            elif now_s < self._retry_at_s.get(ip, now_s):
                obstacles[ip] = self._errors[ip]
        return {ip: interfaces[ip] for ip in ips if not obstacles[ip]}

    def _hold(self, ip: str, interface: str, deadline_s: float) -> None:
        if self._has_expired(ip):
            self._renewals[ip] = 0
        try:
            self._expires_s[ip] = link.hold_until(
                ip, interface, deadline_s, self._clock.monotonic_s
            )
            if self._clock.monotonic_s() >= self._expires_s[ip]:
                return
            is_new, self._held[ip] = ip not in self._held, interface
            count = self._renewals[ip] = self._renewals.get(ip, 0) + 1
            if count <= _ANNOUNCEMENTS or count % _ANNOUNCE_EVERY == 0:
                link.announce(ip, interface)
        except OSError as error:  # The next round releases it, so that another node can try.
            self._errors[ip] = f"cannot add it to {interface}: {system_reason(error)}"
            self._retry_at_s[ip] = self._clock.monotonic_s() + 3 * _UNHELD_S_MAX
            return
        self._errors.pop(ip, None)
        if is_new:
            message = f"{ip} is now on this node's {interface}"
            self._context.events.record_node_event("VirtualAddressAcquired", message)

    def _has_expired(self, ip: str) -> bool:
        return ip not in self._held or self._clock.monotonic_s() >= self._expires_s[ip]

    def _drop_all_except(self, kept: Mapping[str, str], cause: str) -> None:
        """Remove addresses from the machine. After an `OSError`, none is released."""
        for ip, interface in list(self._held.items()):
            if kept.get(ip) != interface:
                link.drop(ip, interface)
                del self._held[ip]
                message = f"{ip} has left this node: {cause}"
                self._context.events.record_node_event("VirtualAddressDropped", message)

    def _report_unheld(self, obstacles: Mapping[str, str]) -> None:
        now_s = self._clock.monotonic_s()
        details = {
            f"no node holds {ip}": obstacle or "the server does not grant it: compare the settings"
            for ip, obstacle in obstacles.items()
            if self._election.free_for_s(ip, now_s) > _UNHELD_S_MAX and obstacle != NO_ENDPOINT
        }
        self._context.problems.report_or_clear_problem_with_details(self._problem, details, _REMEDY)
