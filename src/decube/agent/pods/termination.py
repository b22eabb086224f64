"""Stops the containers of a pod within its grace period, like the kubelet's `killPod`."""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.runtime.state import containers_in_termination_order
from decube.cri.cgroups import PodCgroup
from decube.kit.tasks import cancel_and_wait
from decube.kube.conditions import (
    disruption_target_condition,
    with_condition,
    with_observed_generation,
)
from decube.kube.metadata import uid_of
from decube.kube.pods import init_and_regular_containers, termination_grace_period_s

if TYPE_CHECKING:
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.runtime.state import PodRuntimeState
    from decube.kube.api import Pod, PodStatus

ORPHAN_GRACE_PERIOD_S: Final = 2
_GRACE_AFTER_WAIT_S_MIN: Final = 2.0
"""A container gets this long to exit if its hook or earlier containers used up the grace period."""


class PodKillRequest(NamedTuple):
    """The node's own decision to stop a pod, like the kubelet's `KillPodOptions`.

    The pod fails with `reason` and `message` only after its containers have stopped, so that its
    replacement never runs next to it.
    """

    reason: str
    message: str
    grace_s_max: float = math.inf
    is_disruption: bool = False
    """The pod is not at fault. It gets the condition `DisruptionTarget`, which Jobs can match."""
    is_eviction: bool = False
    """The pod's containers and logs are removed too, to free the disk."""
    is_temporary: bool = False
    """The pod does not fail, and starts again with the next agent."""

    def pod_with_failed_status(self, pod: Pod, now: str) -> Pod:
        """Return a pod with the phase `Failed`, and the reason for it."""
        status: PodStatus = {
            **pod.get("status", {}),
            "phase": "Failed",
            "reason": self.reason,
            "message": self.message,
        }
        if self.is_disruption:
            condition = disruption_target_condition("TerminationByKubelet", self.message)
            condition = with_observed_generation({**condition, "lastTransitionTime": now}, pod)
            status["conditions"] = with_condition(status.get("conditions"), condition)
        return {**pod, "status": status}


async def stop_pod(
    node: PodWorkerDependencies, pod: Pod, state: PodRuntimeState, deadline_s: float
) -> None:
    """Stop a pod's containers, then its sidecars in reverse order, then its sandboxes.

    All `preStop` hooks start at once, because that of a sidecar may drain the other containers.
    `deadline_s` is the end of the grace period on the clock of the event loop.
    """
    loop = asyncio.get_running_loop()
    grace_s = deadline_s - loop.time()
    containers, sidecars = containers_in_termination_order(pod, state)
    for name in (instance.name for instance in (*containers, *sidecars)):
        node.events.record_pod_event(pod, "Killing", f"Stopping container {name}", container=name)
    stops = [stop_container(node, pod, item.name, item.id, grace_s) for item in containers]
    hooks = [
        asyncio.create_task(_run_pre_stop_hook(node, pod, item.name, item.id, grace_s), name="hook")
        for item in sidecars
    ]
    grace_s_min = _GRACE_AFTER_WAIT_S_MIN if grace_s > 0 else 0.0
    try:
        await asyncio.gather(*stops)
        for sidecar, hook in zip(sidecars, hooks, strict=True):
            await hook
            remaining_s = deadline_s - loop.time()
            await node.runtime.stop_container(sidecar.id, max(grace_s_min, remaining_s))
    finally:
        await cancel_and_wait(*hooks)
    for sandbox in state.sandboxes:
        await node.runtime.stop_sandbox(sandbox.id)
    PodCgroup(uid_of(pod)).remove()


async def stop_container(
    node: PodWorkerDependencies, pod: Pod, name: str, container_id: str, grace_s: float
) -> None:
    """Run a container's `preStop` hook, and stop it within the rest of the grace period."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + grace_s
    has_run = await _run_pre_stop_hook(node, pod, name, container_id, grace_s)
    grace_s_min = _GRACE_AFTER_WAIT_S_MIN if has_run else 0.0
    await node.runtime.stop_container(container_id, max(grace_s_min, deadline_s - loop.time()))


async def _run_pre_stop_hook(
    node: PodWorkerDependencies, pod: Pod, name: str, container_id: str, grace_s: float
) -> bool:
    """Run a container's `preStop` hook. Return False if it has none, or no time for it."""
    for container in init_and_regular_containers(pod["spec"]):
        has_hook = bool(container.get("lifecycle", {}).get("preStop"))
        if container["name"] == name and has_hook and grace_s > 0:
            await node.hooks.run_pre_stop_hook(pod, container, container_id, grace_s)
            return True
    return False


def pod_with_sandbox_ips_if_known(node: PodWorkerDependencies, pod: Pod, pod_ips: list[str]) -> Pod:
    """Return the pod with its sandbox's IPs, if known, because `status.podIPs` may lag behind."""
    return node.pod_with_ips_in_status(pod, pod_ips) if pod_ips else pod


def deletion_grace_period_s(pod: Pod) -> float:
    """Return the seconds that the containers of a deleted pod have to stop.

    Ignores `deletionTimestamp`, because the API server's clock may be skewed.
    """
    return float(pod["metadata"].get("deletionGracePeriodSeconds", termination_grace_period_s(pod)))
