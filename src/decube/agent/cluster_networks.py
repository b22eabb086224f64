"""Fetches the cluster's CIDRs and DNS domain from the API server, and caches them in a file.

With that file, an agent can start while no API server responds.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.server_wait import retry_until_server_responds
from decube.kit.backoff import Backoff
from decube.kit.errors import DecubeError, NotFound, Unavailable, system_reason
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.files import replace_file
from decube.kit.presence import path_exists
from decube.kube.networks import NETWORKS_PATH
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks

if TYPE_CHECKING:
    from pathlib import Path

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock

NETWORKS_FILE: Final = "networks.json"
"""The name of the file in the agent's data directory."""
_START_S_MAX: Final = 5.0
_log = structlog.get_logger("decube.agent")


class ClusterNetworkConfigLoader:
    """Fetches the pod CIDR, Service CIDR and cluster domain, and saves them for offline starts."""

    def __init__(self, api: KubernetesClient, data_directory: Path) -> None:
        self.networks = read_saved_network_config(data_directory)
        self._api = api
        self._file = data_directory / NETWORKS_FILE
        self._is_confirmed = False

    async def fetch_config_or_use_saved(self) -> None:
        """Fetch the cluster's CIDRs and domain, or keep the saved values if no server responds."""
        with suppress(DecubeError, TimeoutError):  # The node's registration reports it.
            async with asyncio.timeout(_START_S_MAX):
                self.networks = await self._fetch_and_save_config()

    @property
    def has_config_from_api_server(self) -> bool:
        """Whether the CIDRs and domain came from an API server, instead of being the defaults."""
        return self._is_confirmed or path_exists(self._file)

    async def fetch_config_with_retry(self, clock: Clock) -> None:
        """Retry until an API server responds, and fetch the cluster's CIDRs and DNS domain."""
        with suppress(DecubeError):  # The node's registration reports it.
            self.networks = await retry_until_server_responds(self._fetch_and_save_config, clock)

    async def verify_config_matches_api_server(self, clock: Clock) -> None:
        """Wait for an API server to confirm the CIDRs and domain with which the agent started.

        Raises `StartFailure` if the server reports different values.
        """
        backoff = Backoff(clock=clock)
        while not self._is_confirmed:
            try:
                networks = await self._fetch_and_save_config()
            except DecubeError:
                await backoff.pause()
                continue
            if networks != self.networks:
                raise StartFailure(
                    f"the agent started without a server and assumed {', '.join(self.networks)}, "
                    f"but the cluster has {', '.join(networks)}",
                    ExitCode.NETWORKS_CHANGED,
                    hint="start the agent again: it then uses the cluster's networks",
                )

    async def _fetch_and_save_config(self) -> ClusterNetworks:
        try:
            networks = ClusterNetworks.from_fields(await self._api.call("GET", NETWORKS_PATH))
        except NotFound:  # The server predates the settings.
            networks = DEFAULT_NETWORKS
        except ValueError as error:
            raise Unavailable(f"the server reports invalid networks: {error}") from error
        if networks != self.networks or not path_exists(self._file):
            content = json.dumps(networks.to_fields()).encode()
            try:
                await asyncio.to_thread(replace_file, self._file, content)
            except OSError as error:
                _log.warning("cannot save the cluster's networks", reason=system_reason(error))
        self._is_confirmed = True  # Last: after a timeout while saving, the caller has no result.
        return networks


def read_saved_network_config(data_directory: Path) -> ClusterNetworks:
    """Return the cluster CIDRs and domain that an agent has saved, or else the defaults."""
    try:
        content = (data_directory / NETWORKS_FILE).read_bytes()
        return ClusterNetworks.from_fields(json.loads(content))
    except OSError, ValueError:
        return DEFAULT_NETWORKS
