"""Problems that the components of an agent report, and the node conditions that result.

A condition is True while one of its problems exists, like `DiskPressure`. Only `NetworkUnavailable`
stops pods from being scheduled. None makes the node NotReady, which would evict healthy pods.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import NodeCondition

_OBJECTS_LISTED_MAX: Final = 5
_DETAIL_LENGTH_MAX: Final = 400


class NodeConditionDefinition(NamedTuple):
    """A node condition type, with the `reason` and `message` that it has while it is False."""

    name: str
    healthy_reason: str
    healthy_message: str


NETWORK_UNAVAILABLE: Final = NodeConditionDefinition(
    "NetworkUnavailable", "PodNetworkReady", "new pods get a network"
)
NETWORK_DEGRADED: Final = NodeConditionDefinition(
    "NetworkDegraded", "NetworkConfigured", "the paths to other nodes and to the API are set up"
)
PROXY_DEGRADED: Final = NodeConditionDefinition(
    "ServiceProxyDegraded", "ServicesLoaded", "the rules of all Services are loaded"
)
DNS_DEGRADED: Final = NodeConditionDefinition(
    "DNSDegraded", "DNSListening", "the DNS server listens"
)
POLICY_DEGRADED: Final = NodeConditionDefinition(
    "NetworkPolicyDegraded", "PoliciesLoaded", "the rules of all network policies are loaded"
)
EXTERNAL_POLICY_DEGRADED: Final = NodeConditionDefinition(
    POLICY_DEGRADED.name, "ThirdPartyPlugin", "network policies are left to the CNI plugin"
)
VOLUMES_DEGRADED: Final = NodeConditionDefinition(
    "VolumesDegraded", "VolumesPresent", "all local volumes have their directories"
)
ORPHANED_VOLUMES: Final = NodeConditionDefinition(
    "OrphanedVolumes", "NoOrphanedVolumes", "all volume directories have a PersistentVolume"
)
IMAGES_DEGRADED: Final = NodeConditionDefinition(
    "ImagesDegraded", "ImageSourcesApplied", "registry settings and image archives are applied"
)
RESERVATION_DEGRADED: Final = NodeConditionDefinition(
    "ReservationDegraded", "ReservationEnforced", "pods cannot take what is reserved for the system"
)
AGENT_DEGRADED: Final = NodeConditionDefinition(
    "AgentDegraded", "PackageUnchanged", "the agent runs the package that is installed"
)
DEVICES_DEGRADED: Final = NodeConditionDefinition(
    "DevicesDegraded",
    "DevicesHealthy",
    "all devices are healthy, and their plugins and drivers run",
)
_COMMON_CONDITIONS: Final = (
    NETWORK_DEGRADED,
    PROXY_DEGRADED,
    DNS_DEGRADED,
    VOLUMES_DEGRADED,
    ORPHANED_VOLUMES,
    IMAGES_DEGRADED,
    RESERVATION_DEGRADED,
    AGENT_DEGRADED,
)


class NodeProblemType(NamedTuple):
    """A kind of node failure: the node condition to set, and the `reason` for it and its Events."""

    condition: NodeConditionDefinition
    reason: str


class NodeProblemTracker:
    """Collects the failures that the agent's components report, and derives node conditions."""

    def __init__(self, *, owns_network: bool = True) -> None:
        """`owns_network` is False with a third-party CNI plugin, which sets its own conditions."""
        self.owns_network = owns_network
        self._types: tuple[NodeConditionDefinition, ...] = (
            (*_COMMON_CONDITIONS, NETWORK_UNAVAILABLE, POLICY_DEGRADED)
            if owns_network
            else (*_COMMON_CONDITIONS, EXTERNAL_POLICY_DEGRADED)
        )
        self.messages: dict[NodeProblemType, str] = {}
        self.changed = asyncio.Event()
        """Set on each change, and for other reasons to update the Node. The updater clears it."""

    def add_condition(self, condition: NodeConditionDefinition) -> None:
        """Report a condition that only some nodes have."""
        if condition not in self._types:
            self._types = (*self._types, condition)
            self.changed.set()

    def report(self, problem: NodeProblemType, message: str) -> None:
        """Record a problem of the node, or update the problem's message."""
        if self.messages.get(problem) != message:
            self.messages[problem] = message
            self.changed.set()

    def clear(self, problem: NodeProblemType) -> None:
        """Mark a problem as resolved, so that it no longer sets its node condition."""
        if self.messages.pop(problem, None) is not None:
            self.changed.set()

    def report_or_clear_problem_with_details(
        self, problem: NodeProblemType, details: Mapping[str, str], remedy: str = ""
    ) -> None:
        """Report a node problem that lists an error per object, or clear it if there are none."""
        if not details:
            self.clear(problem)
            return
        parts = [
            f"{name}: {details[name][:_DETAIL_LENGTH_MAX]}"
            for name in sorted(details)[:_OBJECTS_LISTED_MAX]
        ]
        if len(details) > _OBJECTS_LISTED_MAX:
            parts.append(f"and {len(details) - _OBJECTS_LISTED_MAX} more")
        self.report(problem, "; ".join(filter(None, (*parts, remedy))))

    def build_node_conditions(self) -> list[NodeCondition]:
        """Return the node conditions, without timestamps."""
        return list(map(self._build_node_condition, self._types))

    def _build_node_condition(self, condition: NodeConditionDefinition) -> NodeCondition:
        active = sorted(problem for problem in self.messages if problem.condition == condition)
        return {
            "type": condition.name,
            "status": str(bool(active)),
            "reason": active[0].reason if active else condition.healthy_reason,
            "message": "; ".join(map(self.messages.__getitem__, active))
            or condition.healthy_message,
        }
