"""Loads the code of backups with the node's first backup or restore."""

from __future__ import annotations

import asyncio
from functools import cached_property
from typing import TYPE_CHECKING

import structlog

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from decube.agent.backups.moves import FindWriters
    from decube.agent.backups.tasks import BackupWorker
    from decube.containers.client import ContainerRuntime
    from decube.kube.api import Pod

_log = structlog.get_logger("decube.agent")


class NodeBackups:
    """The `BackupWorker` of a node. It starts at once if an earlier agent has had one."""

    def __init__(
        self,
        data: Path,
        runtime: ContainerRuntime,
        list_pods: Callable[[], Iterable[Pod]],
        find_writers: FindWriters,
    ) -> None:
        self._arguments = data, runtime, list_pods, find_writers
        self._is_used = asyncio.Event()
        if (data / "backups").exists():
            self._is_used.set()
            try:
                _ = self.worker
            except OSError as error:  # `run` tries again, and reports it as an event.
                _log.error("cannot complete an interrupted restore", error=str(error))

    @cached_property
    def worker(self) -> BackupWorker:
        """The worker, which is created on first use. Raises `OSError`."""
        from decube.agent.backups import tasks  # noqa: PLC0415 - only with backups

        self._is_used.set()
        return tasks.BackupWorker(*self._arguments)

    async def run(self) -> None:
        """Run the worker's background task once there is one, until cancelled."""
        await self._is_used.wait()
        await self.worker.run()
