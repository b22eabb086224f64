"""The maintenance loop of the local member. It runs the most urgent pending task first."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

from decube.etcd_clusters.cluster_state import fetch_cluster_state
from decube.etcd_clusters.maintenance.alarms import AlarmHandler
from decube.etcd_clusters.maintenance.defragmentation import Defragmenter
from decube.etcd_clusters.maintenance.rolling_restart import RollingRestarter
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.etcd_clusters.lifecycle import MemberLifecycle
    from decube.etcd_clusters.machine.context import ManagerContext

_INTERVAL_S: Final = 5.0
_log = structlog.get_logger("decube.cluster")


class Maintainer:
    """Runs the local etcd member's maintenance: alarms, rolling restarts and defragmentation."""

    def __init__(
        self,
        context: ManagerContext,
        lifecycle: MemberLifecycle,
        back_up: Callable[[], Awaitable[object]],
    ) -> None:
        self._context = context
        self._lifecycle = lifecycle
        self._tasks = (
            AlarmHandler(context, lifecycle),
            RollingRestarter(context, lifecycle, back_up),
            Defragmenter(context),
        )
        self.waits_for = ""

    async def run(self) -> None:
        """Run maintenance every few seconds while etcd is up, until cancelled."""
        while True:
            await self._lifecycle.running.wait()
            await self._context.clock.sleep(_INTERVAL_S)
            try:
                reason = await self._run_next_task()
            except DecubeError as error:
                _log.debug("the maintenance waits", error=error.message)
                reason = error.message if self.waits_for else ""
            self._record_wait_reason(reason)

    async def _run_next_task(self) -> str:
        """Run the first maintenance task that has work to do. Return why it must wait, if so."""
        state = await fetch_cluster_state(self._context)
        await self._context.binaries.rescan()
        self._context.machines.update(
            installed=self._context.binaries.versions,
            needs_restart=self._lifecycle.is_outdated,
        )
        for task in self._tasks:
            reason = await task.maintain(state)
            if reason is not None:
                return reason
        return ""

    def _record_wait_reason(self, reason: str) -> None:
        if reason and reason != self.waits_for:
            _log.info("the maintenance waits", reason=reason)
        self.waits_for = reason
