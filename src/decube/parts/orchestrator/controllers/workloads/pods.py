"""What controllers of pods have in common."""

from __future__ import annotations

import copy
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.metadata import controller_reference
from decube.parts.orchestrator.model.pods import (
    is_ready,
    phase_of,
    ready_condition,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

_PHASES: Final = ("Pending", "Unknown", "Running")
_DELETION_COST: Final = "controller.kubernetes.io/pod-deletion-cost"


def pod_of(owner: Object, template: dict[str, Any], name: str = "") -> Object:
    """Return a new pod from a template. Without a name, one is generated from the owner's."""
    template = copy.deepcopy(template)
    metadata = template.get("metadata", {})
    named = {"name": name} if name else {"generateName": f"{owner['metadata']['name']}-"}
    return {
        "metadata": {
            **named,
            "namespace": owner["metadata"]["namespace"],
            "labels": metadata.get("labels", {}),
            "annotations": metadata.get("annotations", {}),
            "finalizers": metadata.get("finalizers", []),
            "ownerReferences": [controller_reference(owner)],
        },
        "spec": template.get("spec", {}),
    }


def available_in_s(pod: Object, min_ready_s: int, now: datetime) -> float | None:
    """Return after how many seconds a pod counts as available: 0 if it does, None if not ready."""
    ready = ready_condition(pod)
    if ready.get("status") != "True":
        return None
    since = ready.get("lastTransitionTime")
    if not min_ready_s:
        return 0.0
    if not since:
        return None
    ends = datetime.fromisoformat(since) + timedelta(seconds=min_ready_s)
    return max(0.0, (ends - now).total_seconds())


def _cost(pod: Object) -> int:
    cost = pod["metadata"].get("annotations", {}).get(_DELETION_COST, "0")
    return int(cost) if cost.lstrip("-").isdecimal() else 0


def _restarts(pod: Object) -> int:
    statuses = pod.get("status", {}).get("containerStatuses") or ()
    return max((one.get("restartCount", 0) for one in statuses), default=0)


def by_worth(pods: list[Object]) -> list[Object]:
    """Return pods in the order in which surplus ones are deleted.

    First those that do not run, then the cheap ones, those that share a node, and the newest.
    """
    ready_on: dict[str, int] = {}
    for pod in pods:
        if is_ready(pod):
            node = pod["spec"].get("nodeName", "")
            ready_on[node] = ready_on.get(node, 0) + 1

    def worth(pod: Object) -> tuple[object, ...]:
        node, phase = pod["spec"].get("nodeName", ""), phase_of(pod)
        return (
            bool(node),
            _PHASES.index(phase) if phase in _PHASES else 0,
            is_ready(pod),
            _cost(pod),
            -ready_on.get(node, 0),
            _reversed(ready_condition(pod).get("lastTransitionTime", "")),
            -_restarts(pod),
            _reversed(pod["metadata"]["creationTimestamp"]),
        )

    return sorted(pods, key=worth)


def _reversed(moment: str) -> str:
    """Return a text that sorts later times first."""
    return "".join(chr(ord("9") - int(mark)) for mark in moment if mark.isdigit())
