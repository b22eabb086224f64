"""Resizes a pod in place, like the kubelet's allocation manager and `doPodResizeAction`.

Desired resources are allocated if they fit on the node, and deferred otherwise. An allocation is
stored, and then actuated in three idempotent steps:

1. The limits of the pod's cgroup rise to cover both the old and the new resources.
2. Containers are updated through the CRI, or marked so that the sync plan restarts them.
3. The limits of the pod's cgroup fall to the new resources.

A memory limit is never lowered below the current usage, which would kill the container.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.agent.node_state.resize import PodResizeState, pod_status_with_resize_state
from decube.agent.pods.allocation import AllocationCheckpointFile
from decube.agent.runtime.resources import container_cgroup_resources, pod_cgroup_resources
from decube.cri.cgroups import PodCgroup
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError, Unavailable
from decube.kube.metadata import uid_of
from decube.kube.pods import init_and_regular_containers
from decube.kube.resize import pod_with_resources, resources_by_container
from decube.kube.schema.semantic import RESOURCE_REQUIREMENTS, semantic_equal
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from decube.agent.pods.allocation import InProgressResize
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.runtime.state import PodRuntimeState
    from decube.cri.types import Resources
    from decube.kube.api import Container, Pod, PodStatus

_ERROR_BACKOFF: Final = BackoffPolicy(initial_s=0.5, max_s=15.0)
_DEFERRAL_REQUEUE_S: Final = 30.0
"""Changes of other pods wake the worker. This is for static pods, which have no such event."""


class PodResizer:
    """Applies in-place resizes to one pod, and defers those that do not fit on the node."""

    def __init__(
        self, node: PodWorkerDependencies, pod: Pod, find_deferral: Callable[[], str]
    ) -> None:
        self.deferral = ""
        """Why the desired resources do not fit on the node."""
        self._node = node
        self._find_deferral = find_deferral
        self._file = AllocationCheckpointFile(node.volumes.pod_directory(pod))
        self._allocation = self._file.read(pod)
        self._observed_generation = 0
        self._error = ""
        self._backoff = Backoff(_ERROR_BACKOFF)
        self._retry_at_s = 0.0

    def allocated_pod(self, pod: Pod) -> Pod:
        """Return a pod with the resources that the node has allocated to it."""
        return pod_with_resources(pod, self._allocation.resources)

    def current_pod_cgroup_limits(self, pod: Pod) -> Resources:
        """Return the pod cgroup's CPU and memory settings, allowing for an ongoing resize."""
        limits, resize = pod_cgroup_resources(self.allocated_pod(pod)), self._allocation.resize
        return limits if resize is None else resize.pod_limits_during_resize(limits)

    def mark_containers_to_restart(self, state: PodRuntimeState) -> PodRuntimeState:
        """Return `state` with the ids of the containers that must restart for a resize."""
        resize = self._allocation.resize
        return state._replace(resized_ids=frozenset(() if resize is None else resize.restarting))

    def add_resize_info_to_status(self, pod: Pod, status: PodStatus) -> PodStatus:
        """Add the resources and the resize conditions to the status of a pod."""
        allocation, generation = self._allocation, pod["metadata"].get("generation", 0)
        if (
            generation != self._observed_generation
            and resources_by_container(pod) != allocation.resources
        ):
            # Clients take a resize for complete if it is observed and has no condition.
            reported = pod.get("status", {}).get("observedGeneration", 1)
            status = status | {"observedGeneration": self._observed_generation or reported}
        state = PodResizeState(
            self.allocated_pod(pod),
            pod_with_resources(pod, allocation.actuated_resources()),
            self.deferral,
            None if allocation.resize is None else (allocation.resize.generation, self._error),
        )
        return pod_status_with_resize_state(status, state, rfc3339(self._node.clock.now()))

    async def sync(self, pod: Pod, state: PodRuntimeState) -> float | None:
        """Admit and apply a pod's in-place resize, if it has one.

        Returns the seconds until a failed or deferred resize is retried, None if no retry is
        needed.
        """
        clock = self._node.clock
        self._admit_or_defer_resize(pod, state)
        self._allocation.drop_exited_containers_from_resize(state)
        if clock.monotonic_s() >= self._retry_at_s:
            try:
                self._file.write(self._allocation)
                if (resize := self._allocation.resize) is not None:
                    await self._apply_resize_to_cgroups(self.allocated_pod(pod), state, resize)
            except DecubeError as error:
                self._report_resize_error(pod, error)
            else:
                self._error = ""
                self._backoff.reset()
        if self._error:
            return max(0.0, self._retry_at_s - clock.monotonic_s())
        return _DEFERRAL_REQUEUE_S if self.deferral else None

    def _admit_or_defer_resize(self, pod: Pod, state: PodRuntimeState) -> None:
        """Allocate the desired resources if they fit, like `handlePodResourcesResize`."""
        generation = pod["metadata"].get("generation", 0)
        is_new, self._observed_generation = generation != self._observed_generation, generation
        desired = resources_by_container(pod)
        if semantic_equal(desired, self._allocation.resources, f"map {RESOURCE_REQUIREMENTS}"):
            self._allocation.resources, self.deferral = desired, ""  # in the spec's notation
            return
        self.deferral = self._find_deferral()
        if not self.deferral:
            self._allocation.allocate_and_plan_resize(pod, state)
            self._error, self._retry_at_s = "", 0.0
            self._record_event(pod, "ResizeStarted", "started")
        elif is_new:
            self._record_event(pod, "ResizeDeferred", "Deferred", self.deferral)

    async def _apply_resize_to_cgroups(
        self, pod: Pod, state: PodRuntimeState, resize: InProgressResize
    ) -> None:
        """Bring the cgroups of a pod to its allocated resources. Raises `DecubeError`."""
        limits = pod_cgroup_resources(pod)
        await self._resize_pod_cgroup(pod, state, resize.pod_limits_during_resize(limits))
        for container in init_and_regular_containers(pod["spec"]):
            instance = state.latest_container_instance(container["name"])
            if instance and instance.id in resize.outdated.keys() - resize.restarting:
                await self._resize_container(pod, container, instance.id, resize)
        if resize.restarting:
            return  # The start of their replacements causes another sync.
        if limits.memory_bytes != resize.pod_limits_during_resize(limits).memory_bytes:
            await self._verify_memory_usage_below_limit(
                "pod", [item.id for item in state.containers], limits
            )
        await self._resize_pod_cgroup(pod, state, limits)
        self._allocation.resize = None
        self._record_event(pod, "ResizeCompleted", "completed")
        self._file.write(self._allocation)

    async def _resize_container(
        self, pod: Pod, container: Container, container_id: str, resize: InProgressResize
    ) -> None:
        name, outdated = container["name"], resize.outdated[container_id]
        old = container_cgroup_resources(
            pod_with_resources(pod, outdated), container | {"resources": outdated[name]}
        )
        new = container_cgroup_resources(pod, container)
        if new.memory_bytes and not 0 < old.memory_bytes <= new.memory_bytes:
            await self._verify_memory_usage_below_limit(f'container "{name}"', [container_id], new)
        await self._node.runtime.resize_container(container_id, old, new)
        del resize.outdated[container_id]
        self._file.write(self._allocation)

    async def _resize_pod_cgroup(self, pod: Pod, state: PodRuntimeState, limits: Resources) -> None:
        if state.ready_sandbox is None:
            return  # The next sandbox starts with the new limits.
        handler = await self._node.references.get_runtime_class_handler(pod)
        if driver := (await self._node.runtime.features(handler)).cgroup_driver:
            await PodCgroup(uid_of(pod)).resize(driver, limits)

    async def _verify_memory_usage_below_limit(
        self, subject: str, container_ids: Collection[str], limits: Resources
    ) -> None:
        """Raise `Unavailable` if containers use more than a new memory limit allows."""
        stats = await self._node.runtime.list_stats()
        used_bytes = sum(item.memory_bytes for item in stats if item.id in container_ids)
        if used_bytes >= limits.memory_bytes:
            raise Unavailable(
                f"cannot decrease memory limits: attempting to set {subject} memory limit "
                f"({limits.memory_bytes}) below current usage ({used_bytes})"
            )

    def _report_resize_error(self, pod: Pod, error: DecubeError) -> None:
        if not self._error and self._allocation.resize is not None:
            self._record_event(pod, "ResizeError", "error", error.message)
        self._error = error.message
        # Otherwise each report of the changing usage would cause the next try at once.
        self._retry_at_s = self._node.clock.monotonic_s() + self._backoff.next_delay_s()

    def _record_event(self, pod: Pod, reason: str, outcome: str, error: str = "") -> None:
        """Record a resize Event that lists the containers' resources, like `podResizeMessage`."""
        summary: dict[str, object] = {
            field: [
                {"name": item["name"], "resources": item.get("resources", {})} for item in items
            ]
            for field, items in (
                ("initContainers", pod["spec"].get("initContainers")),
                ("containers", pod["spec"]["containers"]),
            )
            if items
        }
        summary |= {"generation": self._observed_generation, **({"error": error} if error else {})}
        message = f"Pod resize {outcome}: {msgspec.json.encode(summary).decode()}"
        self._node.events.record_pod_event(pod, reason, message, is_warning=bool(error))
