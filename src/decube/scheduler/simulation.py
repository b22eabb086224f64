"""Runs the scheduler's plugins on a cache of their own, to tell where pods would go.

It works on every server, and writes nothing. Each question leaves the cache as it was, and does not
yield, so callers can share a simulation.
"""

from __future__ import annotations

import asyncio
import math
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.tasks import cooperative_batches
from decube.kube.kinds import NAMESPACES, NODES, PODS
from decube.kube.metadata import ObjectKey
from decube.kube.placement.simulation import Fit
from decube.kube.taints import TAINT_UNREACHABLE
from decube.reconcile.supervisor import ControllerStatus
from decube.scheduler.cache.cache import AssignedPod, SchedulerCache
from decube.scheduler.event_handlers import SchedulerEventHandler
from decube.scheduler.framework import Framework
from decube.scheduler.plugins.node_resources import insufficient_resource_reason
from decube.scheduler.queue import SchedulingQueue

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from decube.kit.clock import Clock
    from decube.kube.api import Taint
    from decube.kube.kinds import ResourceKind
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.scheduler.pod_info import PodInfo
    from decube.scheduler.structs import Node
    from decube.store.types import KeyValue

_KINDS: Final[tuple[ResourceKind, ...]] = (NAMESPACES, NODES, PODS)
_BATCH_SIZE: Final = 100
_PODS_MAX: Final = 20_000
_REUSED_PODS_MIN: Final = 500
_REUSE_S: Final = 30.0


class SchedulerSimulation:
    """Implements `Simulation`."""

    def __init__(self, clock: Clock) -> None:
        self._cache = SchedulerCache()
        self._handler = SchedulerEventHandler(
            self._cache, SchedulingQueue(clock), ControllerStatus()
        )
        self._framework = Framework(self._cache)

    def add(self, kind: ResourceKind, row: KeyValue) -> None:
        """Add a stored Namespace, Node or Pod."""
        self._handler.handle_watch_event(kind, row.key, row)

    def fit_another(self, pod: ObjectKey) -> Fit:
        """Return where one more pod like this one could run."""
        assigned = self._cache.pods.get(pod)
        return Fit() if assigned is None else self._fit(_without_claims(assigned.info))

    def fit_replacements(
        self,
        node: str,
        pods: Mapping[ObjectKey, Collection[str]],
        *,
        after_others: bool,
        copy_nodes: Mapping[ObjectKey, str] | None = None,
    ) -> dict[ObjectKey, Fit]:
        """Return where pods of a node could run without it, one after the other."""
        cache, fits = self._cache, dict[ObjectKey, Fit]()
        row = cache.nodes.rows.get(node)
        if row is None or not cache.nodes.exists[row]:
            return fits
        lost_node, lost_pods = cache.nodes.nodes[row], dict(cache.pods_by_node.get(node, {}))
        others = {key: pod.info for key, pod in lost_pods.items() if key not in pods}
        leaving = dict(_destinations(others if after_others else {}, copy_nodes or {})) | {
            key: allowed
            for key, allowed in pods.items()
            if key in lost_pods and not lost_pods[key].info.is_terminating
        }
        try:
            # The node and its pods stay, and still count for spreading and anti-affinity.
            cache.nodes.add_or_update_node(_as_unreachable(lost_node))
            for key in leaving:
                terminating = replace(lost_pods[key].info, is_terminating=True)
                cache.add_pod(key, lost_pods[key]._replace(info=terminating))
                if terminating.claims:  # A failover removes it at once.
                    cache.remove_pod(key)
            for key, allowed in leaving.items():
                fits[key] = self._place(key, _without_claims(lost_pods[key].info), allowed, node)
        finally:
            cache.nodes.add_or_update_node(lost_node)
            for key in leaving:
                cache.remove_pod(_key_of_replacement(key))
                cache.add_pod(key, lost_pods[key])
        return {key: fit for key, fit in fits.items() if key in pods}

    def _place(self, key: ObjectKey, pod: PodInfo, allowed: Collection[str], lost: str) -> Fit:
        fit = self._fit(pod, allowed, lost)
        if fit.nodes:
            best = self._framework.find_best_node(pod).node
            assigned = AssignedPod(pod, best if best in fit.nodes else fit.nodes[0])
            self._cache.add_pod(_key_of_replacement(key), assigned)
        return fit

    def _fit(self, pod: PodInfo, allowed: Collection[str] = (), lost: str = "") -> Fit:
        diagnosis, names = self._framework.run_filters(pod), self._cache.nodes.names
        rows = [row for row in diagnosis.exists.rows() if names[row] != lost]
        rows = [row for row in rows if not allowed or names[row] in allowed]
        if nodes := sorted(names[row] for row in rows if diagnosis.feasible[row]):
            return Fit(tuple(nodes))
        reasons = {reason for row in rows for reason in diagnosis.rejection_reasons_for_node(row)}
        lacking = (name for name in pod.requests if insufficient_resource_reason(name) in reasons)
        return Fit(lacking=tuple(sorted(lacking)))


class SimulationLoader:
    """Builds simulations from the watch caches. That of a large cluster is reused for a while."""

    def __init__(self, caches: WatchCacheManager, clock: Clock) -> None:
        self._caches, self._clock = caches, clock
        self._lock = asyncio.Lock()
        self._reusable: SchedulerSimulation | None = None
        self._loaded_s = -math.inf

    async def load(self) -> SchedulerSimulation | None:
        """Return a simulation of the cluster, or None if it has too many pods."""
        async with self._lock:
            if self._reusable and self._clock.monotonic_s() - self._loaded_s < _REUSE_S:
                return self._reusable
            self._reusable = None
            caches = {kind: self._caches.for_kind(kind).cache for kind in _KINDS}
            for cache in caches.values():
                await cache.wait_until_loaded()
            if len(caches[PODS]) > _PODS_MAX:
                return None
            simulation = SchedulerSimulation(self._clock)
            for kind, cache in caches.items():
                async for entries in cooperative_batches(cache.entries(), _BATCH_SIZE):
                    for entry in entries:
                        simulation.add(kind, entry.row)
            if len(caches[PODS]) >= _REUSED_PODS_MIN:
                self._reusable, self._loaded_s = simulation, self._clock.monotonic_s()
            return simulation


def _as_unreachable(node: Node) -> Node:
    taint: Taint = {"key": TAINT_UNREACHABLE, "effect": "NoSchedule"}
    spec = msgspec.structs.replace(node.spec, taints=(*node.spec.taints, taint))
    return msgspec.structs.replace(node, spec=spec)


def _key_of_replacement(key: ObjectKey) -> ObjectKey:
    return key[0], f"{key[1]}/replacement"


def _without_claims(pod: PodInfo) -> PodInfo:
    return replace(pod, claims=(), ephemeral_claims=()) if pod.claims else pod


def _destinations(
    pods: Mapping[ObjectKey, PodInfo], copy_nodes: Mapping[ObjectKey, str]
) -> Iterator[tuple[ObjectKey, Collection[str]]]:
    """Yield the pods whose successors soon take room, with their only node if they have one."""
    for key, pod in pods.items():
        kind, _ = pod.workload
        nodes = {copy_nodes.get((key[0], claim), "") for claim in pod.claims}
        if not pod.is_terminating and "" not in nodes and (nodes or kind == "ReplicaSet"):
            yield key, nodes
