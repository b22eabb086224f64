"""Determines the networks and the domain with which a server's orchestrator runs."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.network.overlaps import read_host_subnets
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.model.cluster_networks import ClusterNetworks
from decube.registry.networks import (
    load_or_initialize_cluster_networks,
    read_cluster_networks,
    read_cluster_networks_from_replica,
)

if TYPE_CHECKING:
    from decube.server_state import NodeState
    from decube.store.protocol import Store

_STANDBY_WAIT_S_MAX: Final = 5.0
_STANDBY_POLL_S: Final = 0.1
_CONFIRMATION_POLL_S: Final = 1.0
_CLOCK: Final = SystemClock()


async def open_networks(node: NodeState, store: Store, *, is_standby: bool) -> ClusterNetworks:
    """Return the cluster's networks; a new one gets the settings or free ones. Raises `Invalid`."""
    # A standby that starts together with its primary leaves the choice to the primary.
    deadline_s = _CLOCK.monotonic_s() + _STANDBY_WAIT_S_MAX
    while is_standby and _CLOCK.monotonic_s() < deadline_s:
        if await read_cluster_networks_from_replica(store):
            break
        await _CLOCK.sleep(_STANDBY_POLL_S)
    values = {name: getattr(node.settings.orchestrator, name) for name in ClusterNetworks._fields}
    return await load_or_initialize_cluster_networks(
        store,
        {name: value for name, value in values.items() if value},
        [local.cidr for local in await asyncio.to_thread(read_host_subnets)],
        is_standby=is_standby,
        report_repair=lambda message: node.part_problems.append(lambda: message),
    )


async def confirm_networks(store: Store, networks: ClusterNetworks) -> None:
    """Wait until the cluster has a record. Raises `StartFailure` if the server assumed others."""
    recorded = None
    while recorded is None:
        await _CLOCK.sleep(_CONFIRMATION_POLL_S)
        with suppress(DecubeError):  # Other parts report a store or a primary that is down.
            recorded = await read_cluster_networks(store)
    if recorded != networks:
        raise StartFailure(
            f"this server started with {', '.join(networks)}, but the cluster has "
            f"{', '.join(recorded)}",
            ExitCode.NETWORKS_CHANGED,
            hint="start the server again: where its settings are empty, it uses the cluster's",
        )
