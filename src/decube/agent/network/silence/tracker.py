"""Chooses the peers that a node watches, and decides which of them are silent. No I/O.

The nodes form a ring in the order of the hashes of their names, so that neighbours are rarely in
one rack. Each node watches its next three, so each has three witnesses in a cluster of any size.

Silence is counted in rounds and not in seconds: an agent that is slow itself accuses nobody sooner.
"""

from __future__ import annotations

import heapq
import zlib
from typing import TYPE_CHECKING, Final

from decube.agent.network.paths.plan import bridge_address_of
from decube.kube.lost_nodes.verdict import WATCHED_PEERS_MAX

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from decube.agent.network.paths.peers import PeerNode

ROUND_S: Final = 0.5
SILENT_ROUNDS_MIN: Final = 6
SILENT_ROUNDS_MAX: Final = 240
"""After that the node monitor has decided, or else a new firewall drops the requests."""
_WITNESSES: Final = 3


def choose_watched_peers(own_name: str, peers: Iterable[PeerNode]) -> list[PeerNode]:
    """Return a node's successors on the ring, up to the third that can be a witness itself."""
    own_position, chosen = zlib.crc32(own_name.encode()), list["PeerNode"]()

    def distance(peer: PeerNode) -> tuple[int, str]:
        return (zlib.crc32(peer.name.encode()) - own_position) % 2**32, peer.name

    with_agent = (peer for peer in peers if peer.mode)
    for peer in heapq.nsmallest(WATCHED_PEERS_MAX, with_agent, key=distance):
        if sum(earlier.is_ready for earlier in chosen) < _WITNESSES:
            chosen.append(peer)
    return chosen


class SilenceTracker:
    """Counts the rounds without a reply for each peer that has replied before.

    A peer that never replied may be behind a firewall, so its silence says nothing.
    """

    def __init__(self) -> None:
        self._addresses: dict[str, tuple[str, ...]] = {}
        self._silent_rounds: dict[str, int] = {}

    def set_peers(self, peers: Iterable[PeerNode]) -> None:
        """Replace the peers. One with other addresses has to reply anew."""
        old, self._addresses = self._addresses, {peer.name: _addresses_of(peer) for peer in peers}
        self._silent_rounds = {
            name: rounds
            for name, rounds in self._silent_rounds.items()
            if self._addresses.get(name) == old[name]
        }

    def addresses(self) -> list[str]:
        """Return the addresses that get a request in each round."""
        return [address for addresses in self._addresses.values() for address in addresses]

    def end_round(self, replies: Collection[str]) -> set[str]:
        """Note the addresses that have replied in a round, and return the silent peers."""
        for name, addresses in self._addresses.items():
            if any(address in replies for address in addresses):
                self._silent_rounds[name] = 0
            elif self._silent_rounds.get(name, SILENT_ROUNDS_MAX) < SILENT_ROUNDS_MAX:
                self._silent_rounds[name] += 1
            else:
                self._silent_rounds.pop(name, None)
        return {name for name, rounds in self._silent_rounds.items() if rounds >= SILENT_ROUNDS_MIN}


def _addresses_of(peer: PeerNode) -> tuple[str, ...]:
    # A cloud's firewall may pass only the tunnel, and a tunnel may break while a machine lives.
    return peer.addresses[0], bridge_address_of(peer.pod_cidrs[0])
