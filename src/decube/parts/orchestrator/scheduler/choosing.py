"""Chooses a node for one pod after the other, each with the previous ones in place."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple
from weakref import WeakKeyDictionary

import numpy as np

from decube.parts.orchestrator.scheduler.framework import Verdict, judge
from decube.parts.orchestrator.scheduler.scores import scores

if TYPE_CHECKING:
    from decube.parts.orchestrator.scheduler.cache.cache import Cluster
    from decube.parts.orchestrator.scheduler.pod_info import Demand


class Choice(NamedTuple):
    """The node for a pod, "" if there is none."""

    node: str
    verdict: Verdict


class Chooser:
    """Compares pods with the nodes of a cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._turn = 0
        # Replicas of a pod that fits nowhere are not compared again until something changes.
        self._failed: WeakKeyDictionary[Demand, tuple[int, Choice]] = WeakKeyDictionary()

    def choose(self, demand: Demand) -> Choice:
        """Return the best node for a pod. Among equals, each gets its turn."""
        cluster = self._cluster
        state = cluster.changes + cluster.outside
        since, failed = self._failed.get(demand, (-1, None))
        if failed is not None and since == state:
            return failed
        verdict = judge(cluster, demand)
        if not verdict.feasible.any():
            choice = Choice("", verdict)
            self._failed[demand] = state, choice
            return choice
        values = scores(cluster, demand, verdict.feasible)
        values = np.where(verdict.feasible, values, -1)
        best = np.flatnonzero(values == values.max())
        self._turn += 1
        return Choice(cluster.nodes.names[best[self._turn % len(best)]], verdict)
