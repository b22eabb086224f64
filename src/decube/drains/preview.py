"""Finds out what a drain would do. It changes nothing, and sees only what its client may see."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.drains.types import PODS_MAX, DrainPreview, PodDecision
from decube.drains.volumes import claims_of, find_local_claims, plan_moves
from decube.kit.errors import Denied, Invalid
from decube.kube.drain.selection import decide, describe_missing_options
from decube.kube.kinds import NODES, PODS
from decube.kube.metadata import name_of, namespace_of, uid_of

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.drains.types import DrainRequest
    from decube.kube.api import Pod
    from decube.kube.drain.selection import DrainRules


async def preview_drain(api: KubernetesClient, node: str, request: DrainRequest) -> DrainPreview:
    """Return what a drain would do now. Raises `DecubeError`, also if a volume cannot move."""
    await api.get(NODES, "", node)
    pods, rules = await list_pods(api, node), request.rules
    if len(pods) > PODS_MAX:
        raise Invalid(f"a drain handles {PODS_MAX} pods, but {node} has {len(pods)}")
    decisions = tuple(_decision_of(pod, rules) for pod in pods)
    if missing_options := describe_missing_options(pods, rules):
        return DrainPreview(pods=decisions, missing_options=missing_options)

    used = claims_of(pod for pod in pods if decide(pod, rules).action != "skip")
    try:
        claims = await find_local_claims(api, used)
    except Denied:
        if request.move_volumes:
            raise
        # A drain needs no permission for volumes.
        return DrainPreview(pods=decisions, unchecked_claims=tuple(sorted(used)))
    moves = await plan_moves(api, claims) if request.move_volumes else ()
    return DrainPreview(pods=decisions, local_claims=claims, moves=moves)


async def list_pods(api: KubernetesClient, node: str) -> list[Pod]:
    """Return the pods of a node. Raises `DecubeError`."""
    pods, _ = await api.list(PODS, {"fieldSelector": f"spec.nodeName={node}"})
    return pods


def _decision_of(pod: Pod, rules: DrainRules) -> PodDecision:
    action, reasons = decide(pod, rules)
    return PodDecision(
        namespace=namespace_of(pod),
        name=name_of(pod),
        uid=uid_of(pod),
        action=action,
        reasons=reasons,
    )
