"""Affinity and anti-affinity between pods, and how evenly they are spread."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from decube.parts.orchestrator.scheduler.cache.node_table import in_domain
from decube.parts.orchestrator.scheduler.pod_info import HOSTNAME

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.scheduler.cache.cache import Cluster
    from decube.parts.orchestrator.scheduler.cache.node_table import Flags, Numbers
    from decube.parts.orchestrator.scheduler.pod_info import Demand, Spreading


def far_from_wanted(cluster: Cluster, demand: Demand) -> Flags:
    """Return the nodes that do not have all pods near them that a pod wants.

    If there are no such pods yet, the first one that wants its own kind may go anywhere.
    """
    wanted = cluster.tallies.peers(*(near.peers for near in demand.near))
    is_first = not any(
        cluster.nodes.domains(near.topology_key)[wanted > 0].any() for near in demand.near
    ) and all(near.peers.contains(demand, cluster.tallies.namespaces) for near in demand.near)
    refused = np.zeros(cluster.nodes.size, np.bool_)
    for near in demand.near:
        domains = cluster.nodes.domains(near.topology_key)
        refused |= domains == 0 if is_first else in_domain(domains, wanted) == 0
    return refused


def near_unwanted(cluster: Cluster, demand: Demand) -> Flags:
    """Return the nodes that have pods near them that a pod does not want."""
    refused = np.zeros(cluster.nodes.size, np.bool_)
    for apart in demand.apart:
        domains = cluster.nodes.domains(apart.topology_key)
        refused |= in_domain(domains, cluster.tallies.peers(apart.peers)) > 0
    return refused


def near_unwilling(cluster: Cluster, demand: Demand) -> Flags:
    """Return the nodes near which other pods do not want this one."""
    refused = np.zeros(cluster.nodes.size, np.bool_)
    for (wish, near), pods in cluster.tallies.wishes(demand):
        if wish == "apart":
            refused |= in_domain(cluster.nodes.domains(near.topology_key), pods) > 0
    return refused


def neighbourhood(cluster: Cluster, demand: Demand) -> Numbers | None:
    """Return how well each node's pods and a new one like each other; None if none of them cares.

    That others require the new pod near them counts 1.
    """
    total = None
    wishes = [(near, cluster.tallies.peers(near.peers)) for near in demand.preferred]
    wishes += [
        (near, pods) for (wish, near), pods in cluster.tallies.wishes(demand) if wish != "apart"
    ]
    for near, pods in wishes:
        if pods.any():
            value = in_domain(cluster.nodes.domains(near.topology_key), pods) * (near.weight or 1)
            total = value if total is None else total + value
    return total


def _labelled(cluster: Cluster, spreads: Iterable[Spreading], nodes: Flags) -> Flags:
    """Return those of some nodes that have all topology keys."""
    found = nodes.copy()
    for spread in spreads:
        found &= cluster.nodes.domains(spread.rule.topology_key) > 0
    return found


def _counted_nodes(
    cluster: Cluster, demand: Demand, spreads: Iterable[Spreading], needed: Iterable[Spreading]
) -> list[Flags]:
    """Return for each constraint the nodes that it counts: those with all needed keys."""
    complete = _labelled(cluster, needed, cluster.nodes.exists)
    found = []
    for spread in spreads:
        counted = complete
        if spread.rule.node_affinity_policy == "Honor":
            counted = counted & cluster.matching.selected(demand)
        if spread.rule.node_taints_policy == "Honor":
            counted = counted & cluster.matching.tolerated(demand)
        found.append(counted)
    return found


def uneven(cluster: Cluster, demand: Demand) -> tuple[Flags, Flags]:
    """Return the nodes without a topology key, and those where pods would be spread unevenly."""
    spreads = demand.strict_spreads
    unlabelled = np.zeros(cluster.nodes.size, np.bool_)
    refused = unlabelled.copy()
    counted_nodes = _counted_nodes(cluster, demand, spreads, spreads)
    for spread, counted in zip(spreads, counted_nodes, strict=True):
        domains = cluster.nodes.domains(spread.rule.topology_key)
        unlabelled |= (domains == 0) & ~refused
        numbers = np.where(counted, cluster.tallies.peers(spread.peers), 0)
        in_domains = in_domain(domains, numbers)
        domains_counted = np.unique(domains[counted])
        least = 0
        if len(domains_counted) and len(domains_counted) >= spread.rule.min_domains:
            least = int(in_domains[counted].min())
        own = spread.peers.contains(demand, cluster.tallies.namespaces)
        refused |= (in_domains + own - least > spread.rule.max_skew) & ~unlabelled
    return unlabelled, refused


def crowding(cluster: Cluster, demand: Demand, feasible: Flags) -> tuple[Numbers, Flags] | None:
    """Return how crowded each node is by a pod's preferences, and the nodes that they count.

    None without such preferences.
    """
    spreads = demand.soft_spreads
    if not spreads:
        return None
    needed = () if demand.has_usual_spreads else spreads
    labelled = _labelled(cluster, needed, feasible)
    total = np.zeros(cluster.nodes.size)
    for spread, counted in zip(
        spreads, _counted_nodes(cluster, demand, spreads, needed), strict=True
    ):
        domains = cluster.nodes.domains(spread.rule.topology_key)
        numbers = cluster.tallies.peers(spread.peers)
        if spread.rule.topology_key == HOSTNAME:
            size = np.count_nonzero(labelled)
            crowded = numbers * np.log(size + 2) + (spread.rule.max_skew - 1)
            total += np.where(domains > 0, crowded, 0)
        else:
            # Calculated for the domains, of which there are few, and then looked up for the nodes.
            in_domains = np.bincount(domains, numbers * counted)
            size = np.count_nonzero(np.bincount(domains[labelled]))
            crowded = in_domains * np.log(size + 2) + (spread.rule.max_skew - 1)
            crowded[0] = 0
            total += crowded[domains]
    return np.rint(total).astype(np.int64), labelled
