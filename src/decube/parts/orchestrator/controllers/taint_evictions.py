"""Which pods have to leave a node because of its taints, and when."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.model.taints import find_toleration

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import Pod, Taint


def stay_s(pod: Pod, taints: list[Taint]) -> float | None:
    """Return for how many seconds a pod tolerates taints that evict; None forever."""
    limits = []
    for taint in taints:
        toleration = find_toleration(pod["spec"].get("tolerations", ()), taint)
        if toleration is None:
            return 0.0
        limit_s = toleration.get("tolerationSeconds")
        if limit_s is not None:
            limits.append(max(0.0, float(limit_s)))
    return min(limits, default=None)
