"""The gossip view of the cluster: this machine's member metadata, and its peers' metadata."""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.etcd_clusters.etcd_api.client import quorum
from decube.etcd_clusters.peers.metadata import MemberMetadata, decode_metadata, encode_metadata
from decube.etcd_clusters.peers.missing import lists_live_quorum, missing_addresses, resolve_aliases
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError
from decube.kit.net.local_addresses import own_addresses
from decube.kit.tasks import run_in_network_thread

if TYPE_CHECKING:
    from decube.etcd_clusters.discovery.discovery import Discovery
    from decube.etcd_clusters.peers.gossip import Gossip

_SYSTEM_CLOCK: Final = SystemClock()
# A new machine must find the others quickly. A running one learns of new machines by gossip, so it
# runs discovery rarely.
_DISCOVERY_BACKOFF: Final = BackoffPolicy(initial_s=0.5, max_s=15.0)
_RUNNING_DISCOVERY_INTERVAL_S: Final = 300.0
# Discovery often fails briefly after a boot, and a running cluster needs time to reach its seeds.
_FALLBACK_DELAY_S: Final = 10.0
# Metadata is limited to 64 KiB.
_PUBLISHED_ADDRESSES_MAX: Final = 100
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
        # The addresses from the last successful discovery with their aliases, or `initialPeers`.
        self._listed: dict[str, tuple[str, ...]] = {}
        self._has_discovered = False
        self._first_failure_s: float | None = None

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

    @property
    def knows_all_machines(self) -> bool:
        """Whether a discovery has succeeded: this machine's, or if that fails, another's."""
        return self._has_discovered or (
            bool(self.discovery_problem) and any(peer.discovered for peer in self.alive())
        )

    @property
    def are_initial_peers_enough(self) -> bool:
        """Whether `initialPeers` can replace the list of a discovery that keeps failing.

        Those of all live machines must respond, and be a quorum: a cluster that has them as members
        cannot run elsewhere. A single seed proves nothing, since it may have lost its disk.
        """
        failed_at_s = self._first_failure_s
        if failed_at_s is None or self._clock.monotonic_s() - failed_at_s < _FALLBACK_DELAY_S:
            return False
        listed: dict[str, tuple[str, ...]] = {}
        for peer in self.alive():
            listed |= peer.initial_peers
        live, silent = self._live_and_silent()
        needed = quorum(self.metadata.size)
        return len(silent) < needed and lists_live_quorum(listed | self._listed, live, needed)

    def missing(self) -> list[str]:
        """Return the addresses of the discovered machines that gossip cannot reach."""
        listed: dict[str, tuple[str, ...]] = {}
        if not self._has_discovered:
            for peer in self.alive():
                listed |= peer.discovered
        return missing_addresses(listed | self._listed, *self._live_and_silent())

    def _live_and_silent(self) -> tuple[dict[str, tuple[str, ...] | None], list[str]]:
        """Return the IP addresses of the live machines by gossip address, and the silent ones."""
        others = self.others()
        live = {
            machine.address: machine.metadata.hosts if machine.metadata else None
            for machine in others
            if machine.state == "alive"
        }
        live[self._gossip.address] = self.metadata.hosts
        return live, [machine.address for machine in others if machine.state != "alive"]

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
        """Run discovery periodically, and pass its addresses to gossip as seeds.

        While it fails, its last addresses stay: their machines may be running the cluster.
        """
        backoff = Backoff(_DISCOVERY_BACKOFF, clock=self._clock)
        addresses = discovery.initial_peers
        while True:
            previous = addresses if self._has_discovered else ()
            try:
                addresses, problem = await discovery.find(), ""
            except DecubeError as error:
                problem = error.message
                _log.warning("discovery failed", error=problem)
                if self._first_failure_s is None:
                    self._first_failure_s = self._clock.monotonic_s()
            if not problem and addresses != previous:
                _log.info("found machines", addresses=", ".join(addresses))
                backoff.reset()
            # DNS can be slow, and the new list must count before its machines are met.
            self._listed = {address: self._listed.get(address, ()) for address in addresses}
            self.discovery_problem = problem
            self._has_discovered |= not problem
            self._gossip.join(addresses)
            self._listed = await run_in_network_thread(
                partial(resolve_aliases, addresses, self._gossip.address)
            )
            published = dict(islice(self._listed.items(), _PUBLISHED_ADDRESSES_MAX))
            self.update(
                hosts=tuple(own_addresses()),
                discovered=published if self._has_discovered else {},
                initial_peers={} if self._has_discovered else published,
            )
            if self.metadata.phase == "running":
                await self._clock.sleep(_RUNNING_DISCOVERY_INTERVAL_S)
            else:
                await backoff.pause()
