"""Which nodes can take a pod, and why the others cannot.

The filters run in the order of kube-scheduler. A node counts for the first one that refuses it.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from decube.parts.orchestrator.model.resource_lists import POD_COUNT
from decube.parts.orchestrator.model.taints import TAINT_UNSCHEDULABLE, find_toleration
from decube.parts.orchestrator.scheduler.cache.cache import key_of
from decube.parts.orchestrator.scheduler.plugins import pod_affinity

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.scheduler.cache.cache import Cluster
    from decube.parts.orchestrator.scheduler.cache.node_table import Flags
    from decube.parts.orchestrator.scheduler.pod_info import Demand

_ANY_ADDRESS: Final = ("", "0.0.0.0")  # noqa: S104 - compared, not listened on


_TAKEN: Final = (
    "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode"
)


class Refusal(NamedTuple):
    """Nodes that a filter refuses. `final` are those that it refuses also without other pods."""

    reason: str
    nodes: Flags
    final: Flags | None = None


def _final(reason: str, nodes: Flags) -> Refusal:
    return Refusal(reason, nodes, nodes)


class Verdict(NamedTuple):
    """The nodes that can take a pod, and by filter what the others lack."""

    feasible: Flags
    refusals: tuple[tuple[Refusal, ...], ...]
    exists: Flags
    problem: str = ""
    """Why no node can take the pod, whatever the nodes are."""

    def reasons(self) -> Counter[str]:
        """Return how many nodes were refused for each reason."""
        left, found = self.exists.copy(), Counter[str]()
        for refusals in self.refusals:
            for refusal in refusals:
                found[refusal.reason] += int(np.count_nonzero(refusal.nodes & left))
            for refusal in refusals:
                left &= ~refusal.nodes
        return +found

    def reasons_at(self, row: int) -> list[str]:
        """Return why one node was refused."""
        for refusals in self.refusals:
            if found := [refusal.reason for refusal in refusals if refusal.nodes[row]]:
                return found
        return []

    def resolvable(self) -> Flags:
        """Return the refused nodes that could take the pod if other pods left them."""
        left, found = self.exists.copy(), np.zeros_like(self.exists)
        for refusals in self.refusals:
            refused, final = np.zeros_like(left), np.zeros_like(left)
            for refusal in refusals:
                refused |= refusal.nodes
                if refusal.final is not None:
                    final |= refusal.final
            found |= refused & left & ~final
            left &= ~refused
        return found


def judge(cluster: Cluster, demand: Demand) -> Verdict:
    """Compare a pod with all nodes."""
    exists = cluster.nodes.exists.copy()
    if problem := cluster.volumes.problem(demand):
        return Verdict(np.zeros_like(exists), (), exists, problem)
    feasible = exists.copy()
    refusals = []
    for found in _refusals(cluster, demand):
        refusals.append(found)
        for refusal in found:
            feasible &= ~refusal.nodes
    return Verdict(feasible, tuple(refusals), exists)


def _refusals(cluster: Cluster, demand: Demand) -> Iterator[tuple[Refusal, ...]]:
    """Return the refusals of each filter that concerns the pod."""
    matching = cluster.matching
    if (
        find_toleration(demand.tolerations, {"key": TAINT_UNSCHEDULABLE, "effect": "NoSchedule"})
        is None
    ):
        yield (_final("node(s) were unschedulable", matching.cordoned()),)
    yield (_final("node(s) had untolerated taint(s)", ~matching.tolerated(demand)),)
    reason = "node(s) didn't match Pod's node affinity/selector"
    yield (_final(reason, ~matching.selected(demand)),)
    if demand.ports:
        reason = "node(s) didn't have free ports for the requested pod ports"
        yield (Refusal(reason, _without_ports(cluster, demand)),)
    yield tuple(_without_room(cluster, demand))
    if demand.claims:
        if cluster.volumes.uses.is_taken(demand):
            yield (Refusal(_TAKEN, cluster.nodes.exists),)
        full = cluster.volumes.uses.full(demand)
        yield (Refusal("node(s) exceed max volume count", full),)
        refused = cluster.volumes.refused(demand)
        yield tuple(_final(reason, nodes) for reason, nodes in refused.items())
    if demand.strict_spreads:
        reason = "node(s) didn't match pod topology spread constraints"
        unlabelled, uneven = pod_affinity.uneven(cluster, demand)
        yield (
            _final(f"{reason} (missing required label)", unlabelled),
            Refusal(reason, uneven),
        )
    if demand.near:
        nodes = pod_affinity.far_from_wanted(cluster, demand)
        yield (_final("node(s) didn't match pod affinity rules", nodes),)
    if demand.apart:
        nodes = pod_affinity.near_unwanted(cluster, demand)
        yield (Refusal("node(s) didn't match pod anti-affinity rules", nodes),)
    nodes = pod_affinity.near_unwilling(cluster, demand)
    yield (Refusal("node(s) didn't satisfy existing pods anti-affinity rules", nodes),)


def _without_room(cluster: Cluster, demand: Demand) -> Iterator[Refusal]:
    """Return the nodes without enough of each resource."""
    room = cluster.room.of(demand)
    for name, lacking, impossible in zip(
        room.resources, room.lacking, room.impossible, strict=True
    ):
        yield Refusal(lack_of(name), lacking, impossible)


def lack_of(resource: str) -> str:
    """Return the reason of a node without enough of a resource."""
    return "Too many pods" if resource == POD_COUNT else f"Insufficient {resource}"


def _without_ports(cluster: Cluster, demand: Demand) -> Flags:
    """Return the nodes where another pod uses a port that this one needs."""
    refused = np.zeros(cluster.nodes.size, np.bool_)
    for port in demand.ports:
        for row, addresses in cluster.ports.get(key_of(port), {}).items():
            refused[row] |= any(
                port.host_ip in _ANY_ADDRESS or one in _ANY_ADDRESS or one == port.host_ip
                for one in addresses
            )
    return refused
