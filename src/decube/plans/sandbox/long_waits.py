"""Finds the timers that objects set themselves, and that can outlast a cluster's usual rest."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.controllers.node_lifecycle.controller import min_toleration_s
from decube.kube import kinds
from decube.kube.metadata import name_of
from decube.kube.taints import taints_of
from decube.plans.sandbox.subjects import subject_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.kinds import ResourceKind
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.plans.sandbox.tracking import ClusterTracker
    from decube.plans.types import Subject


class LongWait(NamedTuple):
    """A controller acts on `subject` at most `duration_s` after the last write."""

    subject: Subject
    duration_s: float
    field: str


def find_long_waits(plane: ControlPlane, tracker: ClusterTracker) -> list[LongWait]:
    """Return the running timers of tolerations and of `minReadySeconds`."""
    return [*_tolerations(plane, tracker), *_waits_until_available(plane)]


def _tolerations(plane: ControlPlane, tracker: ClusterTracker) -> Iterator[LongWait]:
    evicting = {
        name_of(node): [taint for taint in taints_of(node) if taint["effect"] == "NoExecute"]
        for node in plane.objects(kinds.NODES)
    }
    for key, state in tracker.pods.items():
        if state.is_active and (taints := evicting.get(state.node)):
            pod = plane.get(kinds.PODS, *kinds.PODS.parse_key(key))
            if pod and (duration_s := min_toleration_s(pod, taints)):
                yield LongWait(state.workload, duration_s, "tolerationSeconds")


def _waits_until_available(plane: ControlPlane) -> Iterator[LongWait]:
    counters: tuple[tuple[ResourceKind, str, str], ...] = (
        (kinds.DEPLOYMENTS, "readyReplicas", "availableReplicas"),
        (kinds.STATEFUL_SETS, "readyReplicas", "availableReplicas"),
        (kinds.DAEMON_SETS, "numberReady", "numberAvailable"),
    )
    for kind, ready, available in counters:
        for obj in plane.objects(kind):
            status, duration_s = obj.get("status", {}), obj["spec"].get("minReadySeconds")
            if duration_s and status.get(ready, 0) > status.get(available, 0):
                yield LongWait(subject_of(kind, obj), duration_s, "minReadySeconds")
