"""The commands and requests that a container wants after its start and before its end."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.kit.errors import DecubeError
from decube.parts.orchestrator.agent.runtime.handlers import Target, check

if TYPE_CHECKING:
    from decube.containers.client import ContainerRuntime
    from decube.containers.types import ContainerInstance
    from decube.parts.orchestrator.agent.events import Events
    from decube.parts.orchestrator.model.metadata import Object


class Hooks:
    """Runs the hooks of containers."""

    def __init__(self, runtime: ContainerRuntime, events: Events) -> None:
        self._runtime = runtime
        self._events = events

    async def before_stop(
        self, pod: Object, container: Object, run: ContainerInstance, left_s: float
    ) -> None:
        """Run what a container wants before it is stopped, at most for the rest of its time."""
        target, hook = self._target(pod, container, run.id), container["lifecycle"]["preStop"]
        await self._run(pod, target, hook, left_s, "FailedPreStopHook")

    async def after_start(self, pod: Object, container: Object, container_id: str) -> bool:
        """Run what a container wants after its start. Return whether that worked."""
        hook = container.get("lifecycle", {}).get("postStart")
        if not hook:
            return True
        target = self._target(pod, container, container_id)
        return await self._run(pod, target, hook, None, "FailedPostStartHook")

    def _target(self, pod: Object, container: Object, container_id: str) -> Target:
        address = pod.get("status", {}).get("podIP", "")
        return Target(self._runtime, container_id, address, container)

    async def _run(
        self, pod: Object, target: Target, hook: Object, limit_s: float | None, failed: str
    ) -> bool:
        try:
            async with asyncio.timeout(limit_s):
                if "sleep" in hook:
                    await asyncio.sleep(hook["sleep"]["seconds"])
                    return True
                fault = await check(hook, target, limit_s or 3600.0)
        except TimeoutError:
            fault = "it takes longer than the grace period"
        except DecubeError as error:
            fault = error.message
        if fault:
            self._events.record(
                pod, failed, fault, container=target.container["name"], is_warning=True
            )
        return not fault
