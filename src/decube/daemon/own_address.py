"""Follows the address of a server whose Kubernetes API listens on all interfaces.

The address is chosen as that of a node, with `node.advertise_host` in the place of `--ip`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.agent.node_addresses import NodeAddressConfig, NodeAddressTracker
from decube.agent.node_state.problems import NodeProblemTracker
from decube.client.destination import FailoverList
from decube.kit.net.addresses import Address
from decube.kit.net.ip_families import ip_family_of

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.kit.clock import Clock
    from decube.model.cluster_networks import ClusterNetworks

_POLL_INTERVAL_S: Final = 2.0
"""A server may run in a sandbox without netlink."""


class ServerAddressTracker:
    """Has the IP that a server advertises."""

    def __init__(
        self, host: str, networks: ClusterNetworks, directory: Path, clock: Clock, *, is_set: bool
    ) -> None:
        """`host` is the IP at the start. With `is_set`, it is that of `node.advertise_host`."""
        excluded = (networks.api_address, networks.dns_address)
        config = NodeAddressConfig((ip_family_of(host),), (host,) if is_set else (), excluded)
        self._clock = clock
        self._first_host = host
        self._tracker = NodeAddressTracker(
            config, FailoverList(()), directory, NodeProblemTracker(), clock
        )

    @property
    def host(self) -> str:
        """The current IP, or the first one if no interface has one that a node would choose."""
        host = self._tracker.primary_ip
        return self._first_host if Address(host, 0).is_loopback else host

    async def changes(self) -> AsyncIterator[str]:
        """Yield each new IP."""
        while True:
            previous = self.host
            await self._clock.sleep(_POLL_INTERVAL_S)
            self._tracker.refresh()
            if self.host != previous:
                yield self.host
