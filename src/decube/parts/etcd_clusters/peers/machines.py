"""The gossip view of the cluster: this machine's member metadata, and its peers' metadata."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError
from decube.kit.net.addresses import Address, parse_address
from decube.kit.net.local_addresses import own_addresses
from decube.parts.etcd_clusters.peers.metadata import (
    MemberMetadata,
    decode_metadata,
    encode_metadata,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.etcd_clusters.discovery.discovery import Discovery
    from decube.parts.etcd_clusters.peers.gossip import Gossip

_SYSTEM_CLOCK: Final = SystemClock()
# A new machine must find the others quickly. A running one learns of new machines by gossip, so it
# runs discovery rarely.
_DISCOVERY_BACKOFF: Final = BackoffPolicy(initial_s=0.5, max_s=15.0)
_RUNNING_DISCOVERY_INTERVAL_S: Final = 300.0
_log = structlog.get_logger("decube.cluster")


class Machine(msgspec.Struct, frozen=True):
    """Another machine as seen by gossip. `silent_s` is the time since it was last heard from."""

    address: str
    state: str
    silent_s: float
    metadata: MemberMetadata | None


class GossipView:
    """Publishes this machine's member metadata, and reads the metadata of the other machines.

    `are_trusted` is true if gossip is encrypted, so that metadata cannot be forged.
    `discovery_problem` is the error of the last discovery, or "".
    """

    def __init__(
        self,
        gossip: Gossip,
        metadata: MemberMetadata,
        *,
        are_trusted: bool = False,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._gossip = gossip
        self._clock = clock
        self.metadata = metadata
        self.are_trusted = are_trusted
        self.discovery_problem = ""
        # The addresses from the last successful discovery, None before the first.
        self._discovered: Sequence[str] | None = None

    def update(self, **fields: object) -> None:
        """Update fields of this machine's metadata, and publish it if it changed."""
        changed = msgspec.structs.replace(self.metadata, **fields)
        if changed != self.metadata:
            self.metadata = changed
            self._gossip.publish(encode_metadata(changed))

    def others(self) -> tuple[Machine, ...]:
        """Return all other machines, also dead ones."""
        return tuple(
            Machine(peer.address, peer.state, peer.silent_s, decode_metadata(peer.metadata))
            for peer in self._gossip.peers()
        )

    def alive(self) -> list[MemberMetadata]:
        """Return the metadata of the other machines that are alive."""
        return [
            machine.metadata
            for machine in self.others()
            if machine.metadata is not None and machine.state == "alive"
        ]

    def missing_count(self) -> int | None:
        """Return a lower bound for the number of discovered machines that gossip cannot reach.

        Returns None until a discovery has succeeded: this machine's, or if that fails, another's.
        A machine can be discovered under another address than it advertises, so only the numbers
        are compared.
        """
        if self._discovered is not None:
            count = self._count_machines(self._discovered)
        else:
            count = max((peer.discovered_count for peer in self.alive()), default=0)
            if not (self.discovery_problem and count):
                return None
        present = 1 + sum(machine.state == "alive" for machine in self.others())
        return max(0, count - present)

    def _count_machines(self, addresses: Sequence[str]) -> int:
        """Count the machines behind addresses. Only a machine itself can tell that it has several.

        A guess from the IP families would hide silent machines, and allow a second cluster.
        """
        listed = set(addresses)
        claims = [listed & set(peer.discovered_as) for peer in (self.metadata, *self.alive())]
        return len(listed.difference(*claims)) + sum(map(bool, claims))

    def desired_size(self, override: int) -> int:
        """Return the desired number of etcd members. A size set by `decube cluster resize` wins.

        Otherwise the largest size in any machine's configuration counts, so that during a rolling
        change no member is removed that others have just added. Unreachable machines count too.
        """
        others = [machine.metadata for machine in self.others() if machine.metadata is not None]
        return override or max(peer.size for peer in (self.metadata, *others))

    def running_urls(self, cluster_id: int = 0) -> list[str]:
        """Return the client URLs of the other running members, of one cluster or of any."""
        return sorted(
            peer.client_url
            for peer in self.alive()
            if peer.phase == "running" and cluster_id in (0, peer.cluster_id)
        )

    async def wait_for_change(self, within_s: float) -> None:
        """Wait until the state or metadata of another machine changes."""
        await self._gossip.wait_for_change(within_s)

    async def run_discovery(self, discovery: Discovery) -> None:
        """Run discovery periodically, and pass its addresses to gossip as seeds."""
        backoff = Backoff(_DISCOVERY_BACKOFF, clock=self._clock)
        previous: Sequence[str] = ()
        while True:
            try:
                addresses = await discovery.find()
            except DecubeError as error:
                _log.warning("discovery failed", error=error.message)
                self.discovery_problem = error.message
            else:
                if addresses != previous:
                    _log.info("found machines", addresses=", ".join(addresses))
                    previous = addresses
                    backoff.reset()
                self._discovered, self.discovery_problem = addresses, ""
                port = parse_address(self._gossip.address).port
                own = {str(Address(host, port)) for host in own_addresses()}
                self.update(discovered_as=tuple(sorted(own.intersection(addresses))))
                self.update(discovered_count=self._count_machines(addresses))
                self._gossip.join(addresses)
            if self.metadata.phase == "running":
                await self._clock.sleep(_RUNNING_DISCOVERY_INTERVAL_S)
            else:
                await backoff.pause()
