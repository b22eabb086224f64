"""Translates the requests and limits of a pod and its containers to the settings of cgroups."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from decube.agent.host_stats import huge_page_sizes
from decube.agent.runtime.environment import effective_container_limits
from decube.cri.types import Resources
from decube.kube.docker.pods import pids_max
from decube.kube.pods import init_and_regular_containers, is_sidecar, is_team_pod
from decube.kube.quantities import Quantity
from decube.kube.resource_lists import (
    CPU,
    MEMORY,
    huge_page_bytes_by_page_size,
    parse_resource_requests,
    parse_resources,
    pod_cgroup_limits,
    pod_requests,
    qos_class,
)

if TYPE_CHECKING:
    from decube.kube.api import Container, Pod, PodSpec
    from decube.kube.resource_lists import ResourceList

_CPU_SHARES_MIN, _CPU_SHARES_MAX = 2, 262_144
_MEMORY_BYTES_MAX, _MILLI_CPUS_MAX = 2**63 - 1, 10**9
"""Limits can exceed the node, and even the integers of the CRI."""
_OOM_BEST_EFFORT, _OOM_GUARANTEED = 1000, -997
"""The `oom_score_adj` of these QoS classes. The kernel kills the highest score first."""
_MEMORY_BYTES_PER_PID: Final = 512 * 1024
"""Linux allows a thread for each 128 KiB of a machine, so teams get at most a quarter of those."""
_TEAM_PIDS_MIN, _TEAM_PIDS_MAX = 256, 32_768
_PIDS_MIN, _PIDS_MAX = 16, 2**22
"""The threads that runc needs to start a container, and the most that Linux accepts."""
_ZERO: Final = Quantity(0)


def pod_cgroup_resources(pod: Pod) -> Resources:
    """Return the settings of a pod's cgroup, like `ResourceConfigForPod`.

    It has a limit if the pod has one, or all of its containers do. The PIDs of a team's pod follow
    its memory limit, so that the team's quota bounds their sum.
    """
    resources = _to_cgroup_resources(pod_requests(pod["spec"]), pod_cgroup_limits(pod["spec"]))
    pid_limits = []
    if own := pids_max(pod):
        pid_limits.append(min(max(own + 1, _PIDS_MIN), _PIDS_MAX))  # The sandbox has one too.
    if is_team_pod(pod):
        pids = (resources.memory_bytes or _MEMORY_BYTES_MAX) // _MEMORY_BYTES_PER_PID
        pid_limits.append(min(max(pids, _TEAM_PIDS_MIN), _TEAM_PIDS_MAX))
    return replace(resources, pids=min(pid_limits, default=0))


def container_cgroup_resources(pod: Pod, container: Container) -> Resources:
    """Return the settings of a container's cgroup, like `generateLinuxContainerResources`."""
    limits = parse_resources(effective_container_limits(pod, container))
    return _to_cgroup_resources(limits | parse_resource_requests(container), limits)


def oom_score_adj(pod: Pod, container: Container, node_memory_bytes: int) -> int:
    """Return a container's `oom_score_adj`, like `qos.GetContainerOOMScoreAdjust`."""
    spec = pod["spec"]
    qos = pod.get("status", {}).get("qosClass") or qos_class(spec)
    if qos == "Guaranteed" or spec.get("priorityClassName") == "system-node-critical":
        return _OOM_GUARANTEED
    if qos == "BestEffort":
        return _OOM_BEST_EFFORT
    request_bytes = _memory_request_bytes(container)
    if is_sidecar(container):  # It is not killed before the containers that it serves.
        request_bytes = max(request_bytes, min(map(_memory_request_bytes, spec["containers"])))
    containers = init_and_regular_containers(spec)
    unassigned_bytes = _memory_request_bytes(spec) - sum(map(_memory_request_bytes, containers))
    request_bytes += max(0, unassigned_bytes) // len(containers)
    score = 1000 - 1000 * request_bytes // max(1, node_memory_bytes)
    return min(max(1000 + _OOM_GUARANTEED, score), _OOM_BEST_EFFORT - 1)


def _to_cgroup_resources(requests: ResourceList, limits: ResourceList) -> Resources:
    shares = requests.get(CPU, _ZERO).milli_value * 1024 // 1000
    huge_page_limits = huge_page_bytes_by_page_size(limits)
    return Resources(
        memory_bytes=min(limits.get(MEMORY, _ZERO).value, _MEMORY_BYTES_MAX),
        cpus=min(limits.get(CPU, _ZERO).milli_value, _MILLI_CPUS_MAX) / 1000,
        cpu_shares=min(max(_CPU_SHARES_MIN, shares), _CPU_SHARES_MAX),
        # Huge pages cannot be overcommitted, so a container gets none that it has not asked for.
        huge_page_bytes={size: huge_page_limits.get(size, 0) for size in huge_page_sizes()},
    )


def _memory_request_bytes(owner: Container | PodSpec) -> int:
    return parse_resource_requests(owner).get(MEMORY, _ZERO).value
