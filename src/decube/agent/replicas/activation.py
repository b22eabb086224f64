"""Loads the code of replicated volumes with the node's first one."""

from __future__ import annotations

import asyncio
from functools import cached_property
from typing import TYPE_CHECKING

lazy from decube.agent.replicas.tasks import ReplicaTasks

if TYPE_CHECKING:
    from decube.agent.replicas.context import ReplicaContext


class NodeReplicas:
    """The `ReplicaTasks` of a node."""

    def __init__(self, node: ReplicaContext) -> None:
        self._node = node
        self._is_used = asyncio.Event()

    @cached_property
    def tasks(self) -> ReplicaTasks:
        """The tasks, which are created on first use. Raises `OSError`."""
        self._is_used.set()
        return ReplicaTasks(self._node)

    async def run(self) -> None:
        """Run their background task once there is one, until cancelled."""
        await self._is_used.wait()
        await self.tasks.run()
