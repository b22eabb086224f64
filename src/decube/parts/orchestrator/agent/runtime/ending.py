"""Stops a deleted pod in order, and removes what is left of it."""

from __future__ import annotations

import asyncio
from datetime import datetime
from typing import TYPE_CHECKING, Final, Protocol

from decube.parts.orchestrator.agent.runtime.planning import ENDED
from decube.parts.orchestrator.agent.runtime.runs import stop_order

if TYPE_CHECKING:
    from decube.containers.types import ContainerState
    from decube.parts.orchestrator.agent.runtime.node import Node
    from decube.parts.orchestrator.agent.runtime.runs import Runs
    from decube.parts.orchestrator.model.metadata import Object


_AFTER_HOOK_S: Final = 2.0
"""A container gets this time to stop even if its hook has used up the grace period."""


class Report(Protocol):
    """Writes the status of a pod."""

    async def __call__(self, runs: Runs, *, is_last: bool = False) -> None:
        """Write it; the last one has the final phase."""


async def end(node: Node, pod: Object, runs: Runs, report: Report | None) -> None:
    """Stop a pod within its grace period, and remove it everywhere.

    Sidecars stop after the other containers, the last one first. Without `report`, the API has the
    pod no more.
    """
    loop = asyncio.get_running_loop()
    ends_s = loop.time() + grace_s(pod)

    async def stop(run: ContainerState) -> None:
        node.events.record(pod, "Killing", f"Stopping container {run.name}", container=run.name)
        await stop_container(node, pod, run, ends_s - loop.time())

    together, sidecars = stop_order(pod, runs)
    await asyncio.gather(*map(stop, together))
    for run in sidecars:
        await stop(run)
    for one in runs.pods:
        await node.runtime.stop_pod(one.id)
    if report is not None:
        runs = await node.runs_of(pod["metadata"]["uid"])
        await report(runs)
    # Before the rest, so that the pod keeps its status while a driver fails.
    await node.volumes.release(pod)
    if report is not None:
        await report(runs, is_last=True)
    for one in runs.pods:
        await node.runtime.remove_pod(one.id)
    await node.forget(pod)
    if report is not None:
        await node.delete(pod)


async def stop_container(node: Node, pod: Object, run: ContainerState, left_s: float) -> None:
    """Run the hook `preStop` of a container, and stop it within the rest of its time."""
    loop, spec = asyncio.get_running_loop(), pod["spec"]
    ends_s, least_s = loop.time() + left_s, 0.0
    for container in (*spec["containers"], *spec.get("initContainers", ())):
        has_hook = bool(container.get("lifecycle", {}).get("preStop"))
        if container["name"] == run.name and has_hook and left_s > 0:
            await node.hooks.before_stop(pod, container, run, left_s)
            least_s = _AFTER_HOOK_S
    await node.runtime.stop(run.id, max(least_s, ends_s - loop.time()))


def active_s_left(pod: Object, now: datetime) -> float | None:
    """Return how long a pod may still be active, None without a limit."""
    status, limit_s = pod.get("status", {}), pod["spec"].get("activeDeadlineSeconds")
    if limit_s is None or "startTime" not in status or status.get("phase") in ENDED:
        return None
    return float(limit_s) - (now - datetime.fromisoformat(status["startTime"])).total_seconds()


def grace_s(pod: Object) -> float:
    """Return how long the containers of a deleted pod may take to stop.

    `deletionTimestamp` has the same as a time, but of the server's clock, which can differ.
    """
    return float(pod["metadata"].get("deletionGracePeriodSeconds", whole_grace_s(pod)))


def whole_grace_s(pod: Object) -> float:
    """Return how long the containers of a pod may take to stop."""
    return float(pod["spec"].get("terminationGracePeriodSeconds", 30))
