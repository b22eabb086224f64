"""The ledger of all fences, and the servers' rules for it. Nothing here does I/O.

    absent --claim--> held --revoke--> revoked --partner confirms--> confirmed --wait--> absent
                        '-----------------'--------- holder releases ----'------------> absent

A renewal only reads the ledger. So it succeeds only if it was requested before the revocation.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from decube.kube.fencing.protocol import (
    EXPIRY_WAIT_S,
    FENCES_MAX,
    FenceResponse,
    PodReference,
    Verdict,
    volume_of_fence,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kube.fencing.protocol import FenceClaim, FenceRequest

_FENCES_PER_NAMESPACE_MAX: Final = 200
_IF_OFF: Final = "see `decube manual singletons#when-a-successor-waits`"


class Fence(msgspec.Struct, frozen=True, omit_defaults=True):
    """One term of a fence. A `holder` that has no other node to ask is its own `partner`."""

    holder: str
    partner: str
    term: str
    claim_id: str
    pod: PodReference
    is_revoked: bool = False
    is_confirmed: bool = False
    """Nobody renews it any more."""


class Barrier(msgspec.Struct, frozen=True, omit_defaults=True):
    """Stands for the terms that a rollback has lost. Every node may be the partner of one."""

    term: str
    confirmed_by: tuple[str, ...] = ()
    is_confirmed: bool = False


class Ledger(msgspec.Struct, frozen=True, omit_defaults=True):
    """The fences by name. `timeline` is the time of the last rollback that they take in."""

    fences: dict[str, Fence] = {}
    timeline: str = ""
    barrier: Barrier | None = None


class Assessment(NamedTuple):
    """What Kubernetes' objects say about a claim: the best partner, or why it gets no new term."""

    partner: str = ""
    obstacle: str = ""


def serve_request(
    ledger: Ledger,
    node: str,
    request: FenceRequest,
    assessments: Mapping[str, Assessment],
    new_term: Callable[[], str],
) -> tuple[Ledger, FenceResponse]:
    """Return the ledger after an agent's request, and the response that is due once it is stored.

    `assessments` are by the ids of the claims, and were made after the ledger was read.
    """
    if (barrier := ledger.barrier) is not None:
        return _serve_at_barrier(ledger, barrier, node, request)
    fences = {
        name: _with_confirmation(fence, node, request)
        for name, fence in ledger.fences.items()
        if not (fence.holder == node and fence.term in request.released)
    }
    verdicts = {}
    for claim in request.claims:
        assessment = assessments[claim.id]
        verdict = _judge_claim(fences, node, claim, assessment)
        if verdict is None:
            fence = Fence(node, assessment.partner, new_term(), claim.id, claim.pod)
            fences[claim.fence] = fence
            verdict = Verdict("granted", fence.term, fence.partner)
        verdicts[claim.id] = verdict
    partnered = [fence for fence in fences.values() if fence.partner == node]
    response = FenceResponse(
        verdicts,
        renewable=tuple(fence.term for fence in partnered if not fence.is_revoked),
        to_confirm=tuple(
            fence.term for fence in partnered if fence.is_revoked and not fence.is_confirmed
        ),
    )
    return replace(ledger, fences=fences), response


def _serve_at_barrier(
    ledger: Ledger, barrier: Barrier, node: str, request: FenceRequest
) -> tuple[Ledger, FenceResponse]:
    if barrier.term in request.confirmed and node not in barrier.confirmed_by:
        barrier = replace(barrier, confirmed_by=(*barrier.confirmed_by, node))
    message = describe_barrier(barrier)
    verdicts = {
        claim.id: Verdict("ended" if claim.term else "waiting", message=message)
        for claim in request.claims
    }
    to_confirm = () if node in barrier.confirmed_by else (barrier.term,)
    return replace(ledger, barrier=barrier), FenceResponse(verdicts, to_confirm=to_confirm)


def _with_confirmation(fence: Fence, node: str, request: FenceRequest) -> Fence:
    if fence.is_revoked and fence.partner == node and fence.term in request.confirmed:
        return replace(fence, is_confirmed=True)
    return fence


def _judge_claim(
    fences: Mapping[str, Fence], node: str, claim: FenceClaim, assessment: Assessment
) -> Verdict | None:
    """Return the verdict on a claim, or None if it gets a new term."""
    fence = fences.get(claim.fence)
    if fence is not None and fence.holder == node and _is_term_of_claim(fence, claim):
        if fence.is_revoked:
            return Verdict("ended", fence.term, message="the servers have revoked its fence")
        has_better_partner = assessment.partner not in ("", fence.partner)
        return Verdict("granted", fence.term, fence.partner, has_better_partner=has_better_partner)
    if claim.term:
        return Verdict("ended", message="its node no longer holds the fence")
    if obstacle := assessment.obstacle or _find_obstacle(fences, node, claim):
        return Verdict("waiting", message=obstacle)
    if fence is not None and fence.term != claim.replaces:
        return Verdict("replaceable", fence.term)
    return None


def _is_term_of_claim(fence: Fence, claim: FenceClaim) -> bool:
    return fence.term == claim.term if claim.term else fence.claim_id == claim.id


def _find_obstacle(fences: Mapping[str, Fence], node: str, claim: FenceClaim) -> str:
    if (fence := fences.get(claim.fence)) is not None:
        is_same_user = bool(volume_of_fence(claim.fence)) or fence.pod == claim.pod
        is_replaceable = fence.holder == node and is_same_user and not fence.is_revoked
        return "" if is_replaceable else describe_fence(fence)
    if len(fences) >= FENCES_MAX:
        return f"the cluster has its limit of {FENCES_MAX} singletons and replicated volumes"
    in_namespace = sum(fence.pod.namespace == claim.pod.namespace for fence in fences.values())
    if in_namespace >= _FENCES_PER_NAMESPACE_MAX:
        return f"the namespace has its limit of {in_namespace} singletons and replicated volumes"
    return ""


def describe_fence(fence: Fence) -> str:
    """Return what the successor of a term waits for."""
    pod = f"the pod {fence.pod.name} on {fence.holder}"
    if not fence.is_revoked:
        return f"waiting until {pod} has stopped"
    if not fence.is_confirmed:
        return f"waiting for {fence.partner} to confirm that it keeps {pod} open no more; {_IF_OFF}"
    return f"waiting up to {EXPIRY_WAIT_S:.0f} s until {pod} is certainly cut off"


def describe_barrier(barrier: Barrier) -> str:
    """Return what all claims wait for after a rollback."""
    if barrier.is_confirmed:
        return f"the store was restored: waiting up to {EXPIRY_WAIT_S:.0f} s for earlier pods"
    return f"the store was restored: waiting until all nodes have closed their fences; {_IF_OFF}"


def with_fence(ledger: Ledger, name: str, fence: Fence) -> Ledger:
    """Return a ledger in which one fence is replaced."""
    return replace(ledger, fences={**ledger.fences, name: fence})


class ExpiryTimer:
    """Counts from when this process first read that nobody renews a term."""

    def __init__(self) -> None:
        self._confirmed_since_s: dict[str, float] = {}

    def without_expired(self, ledger: Ledger, now_s: float) -> Ledger:
        """Return a ledger without the terms that have run out. It was read before `now_s`."""
        entries: list[Fence | Barrier] = [*ledger.fences.values()]
        entries += [ledger.barrier] if ledger.barrier else []
        self._confirmed_since_s = {
            entry.term: self._confirmed_since_s.get(entry.term, now_s)
            for entry in entries
            if entry.is_confirmed
        }
        expired = {
            term
            for term, since_s in self._confirmed_since_s.items()
            if now_s - since_s >= EXPIRY_WAIT_S
        }
        fences = {name: fence for name, fence in ledger.fences.items() if fence.term not in expired}
        barrier = None if ledger.barrier and ledger.barrier.term in expired else ledger.barrier
        return replace(ledger, fences=fences, barrier=barrier)
