"""Finds machines by `initialPeers`, and by the provider that `discovery.type` names.

A provider is imported only if it is used, because some need large libraries.
"""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING, Final, Protocol

from decube.etcd_clusters.discovery.address_lists import AddressCommand, AddressFile
from decube.etcd_clusters.discovery.addresses import read_peers
from decube.etcd_clusters.discovery.settings import STATIC, validate_settings
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.etcd_clusters.discovery.settings import DiscoverySettings

FIND_S_MAX: Final = 30.0


class _Provider(Protocol):
    async def find(self) -> tuple[str, ...]: ...


class Discovery:
    """Finds the gossip addresses of a cluster's machines: `initial_peers`, and a provider's."""

    def __init__(self, initial_peers: tuple[str, ...], provider: _Provider | None) -> None:
        self.initial_peers = initial_peers
        self._provider = provider

    async def find(self) -> tuple[str, ...]:
        """Return the machines' gossip addresses as `host:port`, sorted and without duplicates.

        This machine may or may not be included. Each call does a lookup, and an empty result means
        that there is no machine yet. Raises `Unavailable` for a transient error, and `Invalid` if
        the settings must change.

        An AWS lookup takes 0.7 s of CPU time, so call it rarely once the cluster runs.
        """
        try:
            async with asyncio.timeout(FIND_S_MAX):
                found = await self._provider.find() if self._provider is not None else ()
        except TimeoutError as error:
            raise Unavailable(f"discovery got no response within {FIND_S_MAX:.0f} s") from error
        return tuple(sorted({*self.initial_peers, *found}))


def open_discovery(
    settings: DiscoverySettings, gossip_port: int, environment: Mapping[str, str] = os.environ
) -> Discovery:
    """Validate the settings and return their provider, without any request. Raises `Invalid`.

    `gossip_port` is the default for addresses without a port.
    """
    settings = validate_settings(settings)
    peers = read_peers(settings.initial_peers, gossip_port)
    if settings.type == STATIC:
        return Discovery(peers, None)
    return Discovery(peers, _create_discovery_provider(settings, gossip_port, environment))


def _create_discovery_provider(
    settings: DiscoverySettings, port: int, environment: Mapping[str, str]
) -> _Provider:
    match settings.type:
        case "dns/a" | "dns/srv":
            from decube.etcd_clusters.discovery import dns  # noqa: PLC0415 - see above

            return dns.open_records(settings, port)
        case "file":
            return AddressFile(settings.file, port)
        case "command":
            return AddressCommand(settings.command, port, environment)
        case "digitalocean/tags":
            from decube.etcd_clusters.discovery import digitalocean  # noqa: PLC0415

            return digitalocean.open_droplets(settings, port, environment)
        case _:
            from decube.etcd_clusters.discovery import aws  # noqa: PLC0415

            return aws.open_instances(settings, port, environment)
