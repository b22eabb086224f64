"""The `Discovery` interface, and the choice of a provider by `discovery.type`.

A provider is imported only if it is used, because some need large libraries.
"""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING, Final, Protocol

import structlog

from decube.kit.errors import DecubeError, Unavailable
from decube.parts.etcd_clusters.discovery.address_lists import AddressCommand, AddressFile
from decube.parts.etcd_clusters.discovery.addresses import read_peers
from decube.parts.etcd_clusters.discovery.settings import STATIC, validate_settings

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.etcd_clusters.discovery.settings import DiscoverySettings

FIND_S_MAX: Final = 30.0
_log = structlog.get_logger("decube.cluster")


class Discovery(Protocol):
    """Finds the gossip addresses of a cluster's machines."""

    async def find(self) -> tuple[str, ...]:
        """Return the machines' gossip addresses as `host:port`, sorted and without duplicates.

        This machine may or may not be included. Each call does a lookup, and an empty result means
        that there is no machine yet. Raises `Unavailable` for a transient error, and `Invalid` if
        the settings must change.

        An AWS lookup takes 0.7 s of CPU time, so call it rarely once the cluster runs.
        """
        ...


def open_discovery(
    settings: DiscoverySettings, gossip_port: int, environment: Mapping[str, str] = os.environ
) -> Discovery:
    """Validate the settings and return their provider, without any request. Raises `Invalid`.

    `gossip_port` is the default for addresses without a port.
    """
    settings = validate_settings(settings)
    peers = read_peers(settings.initial_peers, gossip_port)
    if settings.type == STATIC:
        return _CombinedDiscovery(peers, None)
    return _CombinedDiscovery(peers, _create_discovery_provider(settings, gossip_port, environment))


def _create_discovery_provider(
    settings: DiscoverySettings, port: int, environment: Mapping[str, str]
) -> Discovery:
    match settings.type:
        case "dns/a" | "dns/srv":
            from decube.parts.etcd_clusters.discovery import dns  # noqa: PLC0415 - see above

            return dns.open_records(settings, port)
        case "file":
            return AddressFile(settings.file, port)
        case "command":
            return AddressCommand(settings.command, port, environment)
        case "digitalocean/tags":
            from decube.parts.etcd_clusters.discovery import digitalocean  # noqa: PLC0415

            return digitalocean.open_droplets(settings, port, environment)
        case _:
            from decube.parts.etcd_clusters.discovery import aws  # noqa: PLC0415

            return aws.open_instances(settings, port, environment)


class _CombinedDiscovery:
    """Combines the static `initialPeers` with the addresses from a provider.

    While the provider fails, its last addresses stay: their machines may be running the cluster.
    """

    def __init__(self, peers: tuple[str, ...], provider: Discovery | None) -> None:
        self._peers = peers
        self._provider = provider
        self._found: tuple[str, ...] = ()

    async def find(self) -> tuple[str, ...]:
        if self._provider is not None:
            try:
                self._found = await _discover_with_timeout(self._provider)
            except DecubeError as error:
                if not self._peers:
                    raise
                # One reachable peer is enough: it knows the others.
                _log.warning("only the known machines are used", reason=error.message)
        return tuple(sorted({*self._peers, *self._found}))


async def _discover_with_timeout(provider: Discovery) -> tuple[str, ...]:
    try:
        async with asyncio.timeout(FIND_S_MAX):
            return await provider.find()
    except TimeoutError as error:
        raise Unavailable(f"discovery got no response within {FIND_S_MAX:.0f} s") from error
