"""Checkpoints the allocated and the actuated resources of a pod, for in-place resizes.

The spec only has the desired resources, and the runtime knows neither memory requests nor deferred
resizes. So the agent keeps a file in the pod's directory, like the kubelet's checkpoints
`allocated_pods_state` and `actuated_pods_state`. A container always starts with the allocated
resources, so the file only lists those that started before a resize.

A pod without the file has been allocated its spec: an older agent has started it, or the machine
has lost power, after which no container runs. That is also why the file is not synced to the disk.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

import msgspec

from decube.agent.runtime.resources import pod_cgroup_resources
from decube.kit.errors import Internal, system_reason
from decube.kube.api import ResourceRequirements
from decube.kube.pods import init_and_regular_containers
from decube.kube.resize import (
    POD_LEVEL,
    PodResources,
    needs_restart_for_resize,
    pod_with_resources,
    resized_resource_names,
    resources_by_container,
)
from decube.kube.restart_policies import should_restart_container

if TYPE_CHECKING:
    from pathlib import Path

    from decube.agent.runtime.state import PodRuntimeState
    from decube.cri.types import Resources
    from decube.kube.api import Pod

_FILE: Final = "allocation.json"


class InProgressResize(msgspec.Struct, kw_only=True):
    """An in-place pod resize that is allocated, but not yet applied to the containers."""

    generation: int
    pod_level: ResourceRequirements
    """The `spec.resources` that were last actuated."""
    memory_bytes_max: int
    cpus_max: float
    """The highest limits of the pod's cgroup since then, 0 for none."""
    outdated: dict[str, PodResources] = {}
    """What running containers still have, by their ids."""
    restarting: set[str] = set()
    """The ids of the containers that are replaced instead of updated."""

    def pod_limits_during_resize(self, limits: Resources) -> Resources:
        """Return pod cgroup limits high enough for both the old and the new container resources."""
        memory, cpus = (limits.memory_bytes, self.memory_bytes_max), (limits.cpus, self.cpus_max)
        return replace(
            limits, memory_bytes=min(memory) and max(memory), cpus=min(cpus) and max(cpus)
        )


class PodResourceAllocation(msgspec.Struct):
    """The resources that the node has allocated to a pod, and its in-place resize in progress."""

    resources: PodResources
    resize: InProgressResize | None = None

    def allocate_and_plan_resize(self, pod: Pod, state: PodRuntimeState) -> None:
        """Allocate a pod's desired resources, and record which containers to resize or restart."""
        old, new = self.resources, resources_by_container(pod)
        old_limits = pod_cgroup_resources(pod_with_resources(pod, old))
        earlier = self.resize
        highest = old_limits if earlier is None else earlier.pod_limits_during_resize(old_limits)
        resize = InProgressResize(
            generation=pod["metadata"].get("generation", 0),
            pod_level=old[POD_LEVEL] if earlier is None else earlier.pod_level,
            memory_bytes_max=highest.memory_bytes,
            cpus_max=highest.cpus,
        )
        policy = pod["spec"].get("restartPolicy", "Always")
        for container in init_and_regular_containers(pod["spec"]):
            name = container["name"]
            if (instance := state.latest_container_instance(name)) is None:
                continue
            current = {name: old[name], POD_LEVEL: old[POD_LEVEL]}
            if earlier is not None:
                current = earlier.outdated.get(instance.id, current)
            is_resized = bool(resized_resource_names(name, current, new))
            if instance.state == "running":
                if is_resized:
                    resize.outdated[instance.id] = current
                is_restarting = needs_restart_for_resize(container, current, new)
            else:  # More memory may end a crash loop, so the backoff is skipped.
                code = instance.exit_code
                is_restarting = (earlier is not None and instance.id in earlier.restarting) or (
                    is_resized and code != 0 and should_restart_container(container, policy, code)
                )
            if is_restarting:
                resize.restarting.add(instance.id)
        self.resources, self.resize = new, resize

    def drop_exited_containers_from_resize(self, state: PodRuntimeState) -> None:
        """Drop the containers that have exited or restarted from the resize in progress."""
        if self.resize is None:
            return
        latest = [
            item for name in self.resources if (item := state.latest_container_instance(name))
        ]
        self.resize.restarting &= {instance.id for instance in latest}
        running = {instance.id for instance in latest if instance.state == "running"}
        for container_id in self.resize.outdated.keys() - running:
            del self.resize.outdated[container_id]

    def actuated_resources(self) -> PodResources:
        """Return the resources in effect; for a stopped container, its allocated resources."""
        if self.resize is None:
            return self.resources
        actuated = self.resources.copy()
        for outdated in self.resize.outdated.values():
            actuated |= outdated
        return actuated | {POD_LEVEL: self.resize.pod_level}


class AllocationCheckpointFile:
    """The file in a pod's directory that keeps its allocation across restarts of the agent."""

    def __init__(self, pod_directory: Path) -> None:
        self._path = pod_directory / _FILE
        self._content = b""

    def read(self, pod: Pod) -> PodResourceAllocation:
        """Return the stored allocation, or else the resources in the pod's spec."""
        try:
            self._content = self._path.read_bytes()
            return msgspec.json.decode(self._content, type=PodResourceAllocation)
        except OSError, msgspec.DecodeError:
            return PodResourceAllocation(resources_by_container(pod))

    def write(self, allocation: PodResourceAllocation) -> None:
        """Replace the file atomically, unless it is up to date. Raises `Internal`."""
        content = msgspec.json.encode(allocation, order="deterministic")
        if content == self._content:
            return
        temporary = self._path.with_suffix(".new")
        try:
            self._path.parent.mkdir(exist_ok=True)
            temporary.write_bytes(content)
            temporary.replace(self._path)
        except OSError as error:
            raise Internal(f"cannot write {self._path}: {system_reason(error)}") from error
        self._content = content
