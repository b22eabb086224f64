"""Why a pod has no node, in the words of kube-scheduler.

0/5 nodes are available: 2 node(s) had untolerated taint(s), 3 Insufficient cpu. preemption: ...
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections import Counter

    from decube.parts.orchestrator.scheduler.framework import Verdict
    from decube.parts.orchestrator.scheduler.preemption import Preemption

GROUP_INCOMPLETE: Final = "waiting for minCount pods from a gang to appear in scheduling queue"
NEVER: Final = "preemption: not eligible due to preemptionPolicy=Never."
VICTIMS_LEAVING: Final = "preemption: not eligible due to a terminating pod on the nominated node."
NO_NODES: Final = "no nodes available to schedule pods"


def explain_verdict(nodes: int, verdict: Verdict) -> str:
    """Return why no node can take a pod."""
    if verdict.problem:
        return f"0/{nodes} nodes are available: {verdict.problem}."
    return explain(nodes, verdict.reasons())


def explain(nodes: int, reasons: Counter[str]) -> str:
    """Return how many nodes cannot take a pod for which reason."""
    counts = sorted(f"{number} {reason}" for reason, number in reasons.items())
    return f"0/{nodes} nodes are available: {', '.join(counts)}." if counts else NO_NODES


def explain_preemption(nodes: int, preemption: Preemption) -> str:
    """Return what preemption does for a pod."""
    if preemption.node:
        return (
            f"preemption: found a potential placement for pod on node {preemption.node}, "
            f"preempting {len(preemption.victims)} victims"
        )
    return f"preemption: {explain(nodes, preemption.reasons)}"
