"""Holds back a namespace's probes on all its nodes while one of them has frozen pods.

The probe of a web server often needs its database, which can be on another node. The holds have
their own links, so a node that fails or is too old for them never fails the backup.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.backups.protocol import HoldProbesTask
from decube.kit.errors import DecubeError
from decube.kit.tasks import cancel_and_wait, wait_at_most
from decube.kube.pods import init_and_regular_containers, is_terminal

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.backups.protocol import Channel
    from decube.backups.server.context import BackupContext
    from decube.kube.api import Pod

_CONFIRMATION_S_MAX: Final = 3.0
_PROBES: Final = ("livenessProbe", "readinessProbe", "startupProbe")


def nodes_with_probes(pods: Iterable[Pod]) -> set[str]:
    """Return the nodes on which one of these pods is probed."""
    return {
        node
        for pod in pods
        if not is_terminal(pod) and (node := pod["spec"].get("nodeName"))
        for container in init_and_regular_containers(pod["spec"])
        if any(probe in container for probe in _PROBES)
    }


class ProbeHolds:
    """The holds of one backup on some nodes."""

    def __init__(self, context: BackupContext, nodes: Iterable[str]) -> None:
        self._context, self._nodes = context, sorted(nodes)
        self._pausing_nodes: set[str] = set()
        self._holds: list[asyncio.Task[None]] = []

    async def update(self, node: str, namespace: str, *, is_pausing: bool) -> None:
        """Begin the holds before the first node's pause, and end them after the last one's."""
        if is_pausing:
            self._pausing_nodes.add(node)
            if not self._holds:
                await self._begin(namespace)
        else:
            self._pausing_nodes.discard(node)
            if not self._pausing_nodes:
                await self.aclose()

    async def aclose(self) -> None:
        """End the holds."""
        holds, self._holds = self._holds, []
        await cancel_and_wait(*holds)

    async def _begin(self, namespace: str) -> None:
        confirmations = {node: asyncio.Event() for node in self._nodes}
        self._holds = [
            asyncio.create_task(self._hold(node, namespace, is_confirmed), name="probe-hold")
            for node, is_confirmed in confirmations.items()
        ]
        confirmed = asyncio.gather(*(event.wait() for event in confirmations.values()))
        await wait_at_most(confirmed, _CONFIRMATION_S_MAX)

    async def _hold(self, node: str, namespace: str, is_confirmed: asyncio.Event) -> None:
        async def converse(channel: Channel) -> None:
            await channel.send(HoldProbesTask(namespace))
            while True:
                await channel.receive()
                is_confirmed.set()

        with suppress(DecubeError):
            async with self._context.connect(node) as channel:
                await channel.run(converse(channel))
        is_confirmed.set()
