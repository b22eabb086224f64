"""What does not work on a node. The parts of an agent report it, and it becomes node conditions.

A condition is True while one of its problems exists, like Kubernetes' own `DiskPressure`. Only
`NetworkUnavailable` keeps new pods away. None makes the node NotReady, which would evict the pods
that still work.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.model.api import NodeCondition

_LISTED_MAX: Final = 5
_DETAIL_MAX: Final = 400


class ConditionType(NamedTuple):
    """A type of node condition, with its reason and message while it has no problem."""

    name: str
    healthy_reason: str
    healthy_message: str


NETWORK_UNAVAILABLE: Final = ConditionType(
    "NetworkUnavailable", "PodNetworkReady", "new pods get a network"
)
NETWORK_DEGRADED: Final = ConditionType(
    "NetworkDegraded", "NetworkConfigured", "the paths to other nodes and to the API are set up"
)
PROXY_DEGRADED: Final = ConditionType(
    "ServiceProxyDegraded", "ServicesLoaded", "the rules of all Services are loaded"
)
DNS_DEGRADED: Final = ConditionType("DNSDegraded", "DNSListening", "the DNS server listens")
POLICY_DEGRADED: Final = ConditionType(
    "NetworkPolicyDegraded", "PoliciesLoaded", "the rules of all network policies are loaded"
)
VOLUMES_DEGRADED: Final = ConditionType(
    "VolumesDegraded", "VolumesPresent", "all local volumes have their directories"
)
ORPHANED_VOLUMES: Final = ConditionType(
    "OrphanedVolumes", "NoOrphanedVolumes", "all volume directories have a PersistentVolume"
)
_ALWAYS: Final = (
    NETWORK_DEGRADED,
    PROXY_DEGRADED,
    DNS_DEGRADED,
    VOLUMES_DEGRADED,
    ORPHANED_VOLUMES,
)


class Problem(NamedTuple):
    """A kind of problem. `reason` is that of its condition and of its events."""

    condition: ConditionType
    reason: str


class NodeProblems:
    """The current problems of a node."""

    def __init__(self, *, owns_network: bool = True) -> None:
        """Start without problems. Another program's pod network writes its conditions itself."""
        self.owns_network = owns_network
        self._types = (*_ALWAYS, NETWORK_UNAVAILABLE, POLICY_DEGRADED) if owns_network else _ALWAYS
        self.messages: dict[Problem, str] = {}
        self.changed = asyncio.Event()
        """Set at each change. The reader clears it."""

    def report(self, problem: Problem, message: str) -> None:
        """Record that a problem exists."""
        if self.messages.get(problem) != message:
            self.messages[problem] = message
            self.changed.set()

    def clear(self, problem: Problem) -> None:
        """Record that a problem does not exist."""
        if self.messages.pop(problem, None) is not None:
            self.changed.set()

    def report_each(self, problem: Problem, details: Mapping[str, str], remedy: str = "") -> None:
        """Record which objects have a problem, and why. Without any, it is cleared."""
        if not details:
            self.clear(problem)
            return
        parts = [f"{name}: {details[name][:_DETAIL_MAX]}" for name in sorted(details)[:_LISTED_MAX]]
        if len(details) > _LISTED_MAX:
            parts.append(f"and {len(details) - _LISTED_MAX} more")
        self.report(problem, "; ".join(filter(None, (*parts, remedy))))

    def conditions(self) -> list[NodeCondition]:
        """Return the conditions, without their times."""
        return [self._condition(kind) for kind in self._types]

    def _condition(self, kind: ConditionType) -> NodeCondition:
        present = sorted(problem for problem in self.messages if problem.condition == kind)
        return {
            "type": kind.name,
            "status": str(bool(present)),
            "reason": present[0].reason if present else kind.healthy_reason,
            "message": "; ".join(map(self.messages.__getitem__, present)) or kind.healthy_message,
        }
