"""Decides whether a node accepts a new pod, like the kubelet's `PodAdmitHandler`s.

Agents and simulated nodes share these checks. A rejected pod fails. What the scheduler has checked
against the Node is checked only for pods that were created with `nodeName`: a second check could
only reject a pod because two caches differ. Host ports are checked for all pods, because the
scheduler learns about static pods late. Agents also check the resources of all pods, because
several schedulers can fill the same room.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.conditions import is_condition_true
from decube.kube.docker.pods import NAMESPACED_SYSCTLS, is_namespaced_sysctl
from decube.kube.metadata import annotations_of, labels_of, name_of
from decube.kube.networks import host_ips_overlap
from decube.kube.node_affinity import RequiredNodeAffinityMatcher
from decube.kube.nodes import LABEL_OS
from decube.kube.pods import REJECTION_PREFIX, has_critical_priority, host_ports_of
from decube.kube.resource_lists import (
    POD_COUNT,
    parse_resources,
    pod_requests,
    qos_class,
    resource_list_to_integers,
)
from decube.kube.sysctls import SAFE_SYSCTLS_SINCE
from decube.kube.taints import (
    TAINT_MEMORY_PRESSURE,
    find_toleration,
    taints_of,
    untolerated_blocking_taints,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from decube.kube.api import ContainerPort, Node, Pod, PodStatus, Taint

_OPERATING_SYSTEM: Final = "linux"
_PRESSURE_CONDITIONS: Final = ("DiskPressure", "MemoryPressure", "PIDPressure")
_MEMORY_PRESSURE_TAINT: Final[Taint] = {"key": TAINT_MEMORY_PRESSURE, "effect": "NoSchedule"}
_INSUFFICIENT_RESOURCE: Final = (
    "Node didn't have enough resource: {}, requested: {}, used: {}, capacity: {}"
)
_SWAP_SEPARATORS: Final = str.maketrans("./", "/.")


class PodRejection(NamedTuple):
    """The reason and message with which kubelet admission rejects a pod."""

    reason: str
    message: str

    def status(self, pod: Pod) -> PodStatus:
        """Return the status of a pod after the rejection."""
        return pod.get("status", {}) | {
            "phase": "Failed",
            "reason": self.reason,
            "message": REJECTION_PREFIX + self.message,
            "observedGeneration": pod["metadata"].get("generation", 0),
        }


class InsufficientResource(NamedTuple):
    """A request that exceeds what is left of a node's `allocatable`. CPU is in millicores."""

    resource: str
    requested: int
    used: int
    capacity: int

    @property
    def amount_to_free(self) -> int:
        """The amount that other pods would have to free."""
        return self.requested + self.used - self.capacity

    @property
    def message(self) -> str:
        """The kubelet's description of the shortage."""
        return _INSUFFICIENT_RESOURCE.format(*self)


def check_kubelet_admission(
    pod: Pod,
    active_pods: Collection[Pod],
    node: Node | None,
    allowed_unsafe_sysctls: Iterable[str] = (),
) -> PodRejection | None:
    """Run kubelet admission on a pod. Return the rejection, or None if the pod is admitted.

    With `node=None`, skips the checks of the Node's pressure, resources, labels and taints. Callers
    pass None for static pods and for pods that the scheduler has bound.
    """
    return (
        _check_sysctls_allowed(pod, allowed_unsafe_sysctls)
        or _check_pod_os_matches_node(pod)
        or (None if node is None else _check_pod_fits_node(pod, active_pods, node))
        or _check_host_port_conflicts(pod, active_pods)
    )


def check_pod_fits_resources(
    pod: Pod, active_pods: Iterable[Pod], allocatable: Mapping[str, str]
) -> PodRejection | None:
    """Reject a pod whose requests do not fit, unless it is critical: that one preempts others."""
    if has_critical_priority(pod):
        return None
    shortages = find_insufficient_resources(pod, active_pods, allocatable)
    return (
        PodRejection(f"OutOf{shortages[0].resource}", shortages[0].message) if shortages else None
    )


def find_insufficient_resources(
    pod: Pod, active_pods: Iterable[Pod], allocatable: Mapping[str, str]
) -> list[InsufficientResource]:
    """Return a pod's requests that do not fit. Resources unknown to the node are ignored."""
    requests, in_use = (
        pod_requests_with_pod_count(pod),
        list(map(pod_requests_with_pod_count, active_pods)),
    )
    capacities = resource_list_to_integers(parse_resources(allocatable))
    candidates = (
        InsufficientResource(
            name, requests[name], sum(usage.get(name, 0) for usage in in_use), capacities[name]
        )
        for name in sorted(requests.keys() & capacities.keys())
    )
    return [
        shortage for shortage in candidates if shortage.requested and shortage.amount_to_free > 0
    ]


def pod_requests_with_pod_count(pod: Pod) -> dict[str, int]:
    """Return a pod's resource requests as integers, plus `pods: 1` for the node's pod limit."""
    requests = resource_list_to_integers(pod_requests(pod["spec"]))
    for name in resources_served_by_claim(pod):
        requests.pop(name, None)
    return {**requests, POD_COUNT: 1}


def resources_served_by_claim(pod: Pod) -> set[str]:
    """Return the extended resources that a pod gets from a DRA driver, not from `allocatable`."""
    claim = pod.get("status", {}).get("extendedResourceClaimStatus") or {}
    return {mapping["resourceName"] for mapping in claim.get("requestMappings", ())}


def _check_sysctls_allowed(pod: Pod, allowed_unsafe_sysctls: Iterable[str]) -> PodRejection | None:
    patterns = list(map(normalize_sysctl, allowed_unsafe_sysctls))
    for sysctl in pod["spec"].get("securityContext", {}).get("sysctls", ()):
        name = normalize_sysctl(sysctl["name"])
        if NAMESPACED_SYSCTLS in annotations_of(pod) and is_namespaced_sysctl(name):
            continue
        if name not in SAFE_SYSCTLS_SINCE and not any(
            name.startswith(pattern[:-1]) if pattern.endswith("*") else name == pattern
            for pattern in patterns
        ):
            message = f'forbidden sysctl: "{sysctl["name"]}" not allowlisted'
            return PodRejection("SysctlForbidden", message)
    return None


def normalize_sysctl(name: str) -> str:
    """Return a sysctl name with dots as separators: `net.ipv4.tcp_rmem` for `net/ipv4/tcp_rmem`."""
    return name.translate(_SWAP_SEPARATORS) if re.match(r"[^./]*/", name) else name


def _check_pod_os_matches_node(pod: Pod) -> PodRejection | None:
    if labels_of(pod).get(LABEL_OS, _OPERATING_SYSTEM) != _OPERATING_SYSTEM:
        message = f"Failed to admit pod as the `{LABEL_OS}` label doesn't match node label"
        return PodRejection("PodOSSelectorNodeLabelDoesNotMatch", message)
    if pod["spec"].get("os", {}).get("name", _OPERATING_SYSTEM) != _OPERATING_SYSTEM:
        message = "Failed to admit pod as the OS field doesn't match node OS"
        return PodRejection("PodOSNotSupported", message)
    return None


def _check_pod_fits_node(pod: Pod, active_pods: Iterable[Pod], node: Node) -> PodRejection | None:
    """Check a pod against the Node's pressure, resources, labels and `NoExecute` taints."""
    spec = pod["spec"]
    allocatable = node.get("status", {}).get("allocatable", {})
    if rejection := (
        _check_node_pressure(pod, node) or check_pod_fits_resources(pod, active_pods, allocatable)
    ):
        return rejection
    if not RequiredNodeAffinityMatcher(spec).matches(name_of(node), labels_of(node)):
        return _new_predicate_failure("NodeAffinity", "didn't match Pod's node affinity/selector")
    taints = untolerated_blocking_taints(taints_of(node), spec.get("tolerations", ()))
    if any(taint["effect"] == "NoExecute" for taint in taints):
        return _new_predicate_failure("TaintToleration", "had taints that the pod didn't tolerate")
    return None


def _check_node_pressure(pod: Pod, node: Node) -> PodRejection | None:
    """Reject a pod under node pressure, like the `Admit` of the kubelet's eviction manager."""
    if has_critical_priority(pod):
        return None
    spec, conditions = pod["spec"], node.get("status", {}).get("conditions")
    pressures = [name for name in _PRESSURE_CONDITIONS if is_condition_true(conditions, name)]
    if pressures == ["MemoryPressure"] and (
        qos_class(spec) != "BestEffort"
        or find_toleration(spec.get("tolerations", ()), _MEMORY_PRESSURE_TAINT) is not None
    ):
        return None
    message = f"The node had condition: [{' '.join(pressures)}]."
    return PodRejection("Evicted", message) if pressures else None


def _check_host_port_conflicts(pod: Pod, active_pods: Collection[Pod]) -> PodRejection | None:
    if any(
        _do_host_ports_conflict(requested, used)
        for requested in host_ports_of(pod["spec"])
        for other in active_pods
        for used in host_ports_of(other["spec"])
    ):
        return _new_predicate_failure(
            "NodePorts", "didn't have free ports for the requested pod ports"
        )
    return None


def _do_host_ports_conflict(left: ContainerPort, right: ContainerPort) -> bool:
    return (
        left["hostPort"] == right["hostPort"]
        and left.get("protocol", "TCP") == right.get("protocol", "TCP")
        and host_ips_overlap(left.get("hostIP", ""), right.get("hostIP", ""))
    )


def _new_predicate_failure(name: str, detail: str) -> PodRejection:
    return PodRejection(name, f"Predicate {name} failed: node(s) {detail}")
