"""Probes whether each peer node is reachable without a tunnel, and which peers do not respond.

Clouds such as EC2 and Azure drop packets whose addresses are not those of the machines. So each
round sends a peer a probe with pod addresses, and a control probe with the addresses of the nodes:

    both get a response     the direct path works
    only the control        the direct path is blocked
    neither                 nothing is known: the peer's agent may be restarting

A probe and its response cross the network in both directions, so both agents reach one verdict.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import closing
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Final

from decube.agent.network.paths.probe_socket import ProbeSocket, ReachabilityProbeMessage
from decube.kit.tasks import wait_at_most

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.agent.network.paths.plan import PeerNodeProbeTarget, ReachabilityProbeAddresses
    from decube.kit.clock import Clock

_RESPONSE_WAIT_S: Final = 0.3
_PAUSE_S: Final = 1.7
"""Between rounds, unless a verdict is about to change."""
_ROUTINE_PEERS_PER_ROUND: Final = 4
"""In a larger cluster the peers take turns, so that the cost does not grow with it."""
_URGENT_PEERS_PER_ROUND_MAX: Final = 64
_ROUNDS_PER_VERDICT: Final = 3
"""A verdict changes after this many rounds in a row contradict it: packets do get lost."""
_SILENCE_S: Final = 60.0
"""Longer than a Node stays Ready without its agent."""
_NONCE_BYTES: Final = 8


@dataclass
class PeerReachabilityState:
    """The results so far of the reachability probes to one peer node."""

    target: PeerNodeProbeTarget
    heard_at_s: float
    is_direct_working: bool | None = None
    responses: set[ReachabilityProbeAddresses] = field(default_factory=set)
    """The probes that got a response in the current round."""
    is_urgent: bool = True
    """Whether to probe again without a pause."""
    unanswered_rounds: int = 0
    _streak: tuple[bool, int] = (False, 0)

    def evaluate_probe_round(self) -> None:
        """Update whether the peer node is directly reachable, from one round of probe responses."""
        responses, self.responses, self.is_urgent = self.responses, set(), False
        self.unanswered_rounds = 0 if responses else self.unanswered_rounds + 1
        is_working = responses.issuperset(self.target.direct)
        if not self.target.direct or not (is_working or self.target.control in responses):
            return
        previous, count = self._streak
        self._streak = (is_working, count + 1 if is_working == previous else 1)
        if self._streak[1] >= _ROUNDS_PER_VERDICT:
            self.is_direct_working = is_working
        self.is_urgent = self.is_direct_working != is_working


class PeerReachabilityProber:
    """Sends UDP probes to test which other nodes are reachable, and responds to their probes.

    Calls `on_round` after each round of probes.
    """

    def __init__(self, on_round: Callable[[], None], clock: Clock) -> None:
        self._on_round = on_round
        self._clock = clock
        self._socket = ProbeSocket(self._handle_received_probe)
        self._nonce = os.urandom(_NONCE_BYTES)
        self._peers: dict[str, PeerReachabilityState] = {}
        """The peer whose turn is next comes first."""
        self._by_source: dict[str, tuple[PeerReachabilityState, ReachabilityProbeAddresses]] = {}
        self._has_urgent_peer = asyncio.Event()

    def set_targets(self, targets: Mapping[str, PeerNodeProbeTarget]) -> None:
        """Replace the peer nodes to probe. Those that remain keep their probe results."""
        self._peers = {name: peer for name, peer in self._peers.items() if name in targets}
        self._by_source = {}
        for name, target in targets.items():
            peer = self._peers.get(name)
            if peer is None or peer.target != target:
                verdict = None if peer is None else peer.is_direct_working
                peer = PeerReachabilityState(target, self._clock.monotonic_s(), verdict)
                self._peers[name] = peer
                self._has_urgent_peer.set()
            for route in (target.control, *target.direct):
                self._by_source[route.peer_source] = (peer, route)
            for source in target.other_sources:
                self._by_source.setdefault(source, (peer, target.control))

    def direct_reachability_by_peer(self) -> dict[str, bool]:
        """Return whether each peer node is reachable without a tunnel, where that is known."""
        return {
            name: peer.is_direct_working
            for name, peer in self._peers.items()
            if peer.is_direct_working is not None
        }

    def unresponsive_peers(self) -> list[str]:
        """Return the peers that have responded to no probe for a long time."""
        limit_s = self._clock.monotonic_s() - _SILENCE_S
        return [
            name
            for name, peer in self._peers.items()
            if peer.unanswered_rounds >= _ROUNDS_PER_VERDICT and peer.heard_at_s < limit_s
        ]

    def reset_unresponsive_peer_timer(self, name: str) -> None:
        """Restart the timeout after which a peer node counts as unresponsive."""
        if peer := self._peers.get(name):
            peer.heard_at_s = self._clock.monotonic_s()

    async def run(self) -> None:
        """Probe until cancelled. Raises `OSError` if the kernel denies raw sockets."""
        with closing(self._socket):
            while True:
                self._has_urgent_peer.clear()
                await self._run_probe_round()
                self._on_round()
                if not self._peers:
                    self._socket.close()
                    await self._has_urgent_peer.wait()
                elif not any(peer.is_urgent for peer in self._peers.values()):
                    await wait_at_most(self._has_urgent_peer.wait(), _PAUSE_S)

    async def _run_probe_round(self) -> None:
        urgent = [name for name, peer in self._peers.items() if peer.is_urgent]
        routine = islice(self._peers, _ROUTINE_PEERS_PER_ROUND)
        names = dict.fromkeys((*urgent[:_URGENT_PEERS_PER_ROUND_MAX], *routine))
        chosen = {name: self._peers.pop(name) for name in names}
        self._peers |= chosen
        for peer in chosen.values():
            peer.responses.clear()
            request = ReachabilityProbeMessage(
                self._nonce, is_direct_blocked=peer.is_direct_working is False
            )
            # The control goes last, so that a slow peer does not look like a blocked path.
            for route in (*peer.target.direct, peer.target.control):
                self._socket.send(route, request)
        await self._clock.sleep(_RESPONSE_WAIT_S)
        for peer in chosen.values():
            peer.evaluate_probe_round()

    def _handle_received_probe(self, source: str, probe: ReachabilityProbeMessage) -> None:
        if source not in self._by_source:
            return
        peer, route = self._by_source[source]
        if not probe.is_response:
            self._socket.send(route, probe._replace(is_response=True))
            # A tunnel needs both ends, so the peer's new verdict is checked out of turn.
            if peer.target.direct and probe.is_direct_blocked != (peer.is_direct_working is False):
                peer.is_urgent = True
                self._has_urgent_peer.set()
        elif probe.nonce == self._nonce:
            peer.responses.add(route)
            peer.heard_at_s = self._clock.monotonic_s()
