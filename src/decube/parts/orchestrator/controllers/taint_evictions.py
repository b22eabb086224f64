"""Which pods have to leave a node because of its taints, and when."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from decube.parts.orchestrator.scheduler.requirements import tolerates
from decube.parts.orchestrator.scheduler.stored import Taint, Toleration

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object


def stay_s(pod: Object, taints: list[dict[str, Any]]) -> float | None:
    """Return for how many seconds a pod tolerates taints that evict; None forever."""
    given = pod["spec"].get("tolerations", ())
    tolerations = [(msgspec.convert(one, Toleration), one) for one in given]
    limits = []
    for one in taints:
        taint = msgspec.convert(one, Taint)
        matching = [sent for toleration, sent in tolerations if tolerates([toleration], taint)]
        if not matching:
            return 0.0
        # The first one that matches counts.
        limit_s = matching[0].get("tolerationSeconds")
        if limit_s is not None:
            limits.append(max(0.0, float(limit_s)))
    return min(limits, default=None)
