"""Puts together what an agent needs for CSI drivers."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import structlog

from decube.parts.orchestrator.agent.csi.drivers import Drivers
from decube.parts.orchestrator.agent.csi.node_objects import NodeObjects
from decube.parts.orchestrator.agent.csi.places import Places
from decube.parts.orchestrator.agent.csi.volumes import CsiVolumes
from decube.parts.orchestrator.agent.mounts import share_mounts

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.options import Options
    from decube.parts.orchestrator.agent.references import References

_log = structlog.get_logger("decube.agent")


class Csi:
    """The drivers of a node, and their volumes."""

    def __init__(
        self, api: KubernetesClient, references: References, options: Options, clock: Clock
    ) -> None:
        places, objects = Places(options.kubelet), NodeObjects(api, options.name)
        places.create()
        try:
            share_mounts(places.root)
        except OSError as error:
            _log.warning("CSI drivers in pods cannot mount volumes", error=str(error))
        self._drivers = Drivers(places.registry, objects, clock)
        self.volumes = CsiVolumes(places, self._drivers, objects, references, clock)

    async def run(self) -> None:
        """Follow the drivers, and report their volumes, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._drivers.run(), name="agent-csi-drivers")
            tasks.create_task(self.volumes.run(), name="agent-csi-volumes")
