"""How good each feasible node is for a pod: the scores of kube-scheduler, with their weights."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import numpy as np

from decube.parts.orchestrator.scheduler.plugins import pod_affinity

if TYPE_CHECKING:
    from decube.parts.orchestrator.scheduler.cache.cache import Cluster
    from decube.parts.orchestrator.scheduler.cache.node_table import Flags, Numbers
    from decube.parts.orchestrator.scheduler.pod_info import Demand

_BEST: Final = 100
_TAINTS, _NODE_AFFINITY, _SPREADING, _NEIGHBOURS = 3, 2, 2, 2


def scores(cluster: Cluster, demand: Demand, feasible: Flags) -> Numbers:
    """Return the score of each node. Those of nodes that are not feasible mean nothing."""
    total: Numbers = cluster.room.of(demand).scores.copy()
    taints = cluster.matching.discouraging_taints(demand)
    if taints.any():
        total += _TAINTS * (_BEST - _shares(taints, feasible))
    if demand.preferred_nodes:
        total += _NODE_AFFINITY * _shares(cluster.matching.preferred(demand), feasible)
    crowding = pod_affinity.crowding(cluster, demand, feasible)
    if crowding is not None:
        total += _SPREADING * _emptiness(*crowding)
    liking = pod_affinity.neighbourhood(cluster, demand)
    if liking is not None:
        low, high = liking[feasible].min(), liking[feasible].max()
        if high > low:
            total += _NEIGHBOURS * (_BEST * ((liking - low) / (high - low))).astype(np.int64)
    of_images = cluster.images.scores(demand)
    return total if of_images is None else total + of_images


def _shares(values: Numbers, feasible: Flags) -> Numbers:
    """Return the percentage of the greatest value."""
    found: Numbers = _BEST * values // max(1, values[feasible].max())
    return found


def _emptiness(crowding: Numbers, counted: Flags) -> Numbers:
    """Return the best score for the least crowded node; 0 for nodes that do not count."""
    values = crowding[counted]
    if not len(values):
        return np.zeros_like(crowding)
    low, high = values.min(), values.max()
    if not high:
        return np.where(counted, _BEST, 0)
    return np.where(counted, _BEST * (high + low - crowding) // high, 0)
