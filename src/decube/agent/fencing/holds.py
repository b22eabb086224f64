"""What an agent knows about the fences that it holds and that it is the partner of. No I/O.

Nothing of it is saved. A new agent therefore renews nothing until a server has responded, and takes
its pods' fences over with new terms, so that no late request of its predecessor applies to them.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.kube.fencing.protocol import EXPIRY_WAIT_S, LEASE_S, FenceClaim, FenceRequest

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.fencing.protocol import FenceResponse, PodReference, Verdict

NO_RESPONSE: Final = "waiting for a server to grant the fence"


@dataclass(eq=False)
class Hold:
    """A fence that pods of this node have or want. They may use the network until `deadline_s`."""

    fence: str
    pod: PodReference
    claim_id: str
    term: str = ""
    replaces: str = ""
    partner: str = ""
    partner_ips: tuple[str, ...] = ()
    deadline_s: float = -math.inf
    partner_heard_s: float = -math.inf
    has_ended: bool = False
    """It is never renewed again. Its pods need a new one."""
    keep_until_s: float = -math.inf
    """Until then, what an earlier agent has put into the kernel may still be open."""
    requests_since_renewal: int = 0
    message: str = NO_RESPONSE

    def renew(self, requested_s: float) -> None:
        """Count a lease from the time at which it was requested."""
        self.deadline_s = max(self.deadline_s, requested_s + LEASE_S)
        self.requests_since_renewal = 0


class FenceState:
    """Builds an agent's requests, and applies the responses. One request is under way at a time."""

    def __init__(self, node: str, new_id: Callable[[], str]) -> None:
        self.holds: list[Hold] = []
        self.renewable: frozenset[str] = frozenset()
        """The terms of which this node is the partner."""
        self._node, self._new_id = node, new_id
        self._to_confirm: tuple[str, ...] = ()
        self._to_release: dict[str, float] = {}
        """Each term with the earliest time of its release."""
        self.has_news = False
        """Whether the next request should not wait."""

    @property
    def is_idle(self) -> bool:
        """Whether the servers need to hear nothing from this node, and it renews nothing."""
        return not (self.holds or self.renewable or self._to_confirm or self._to_release)

    def add_hold(self, fence: str, pod: PodReference) -> Hold:
        """Begin to claim a fence."""
        self.holds.append(hold := Hold(fence, pod, self._new_id()))
        self.has_news = True
        return hold

    def remove_hold(self, hold: Hold) -> None:
        """Give a fence up. Its pods must have stopped."""
        self.holds.remove(hold)
        if hold.term:
            self._to_release[hold.term] = hold.keep_until_s
            self.has_news = True

    def next_request(self, now_s: float) -> FenceRequest:
        """Return the request to send at `now_s` or later."""
        self.has_news, claims = False, []
        for hold in self.holds:
            if not hold.has_ended:
                hold.requests_since_renewal += 1
                claim = FenceClaim(hold.claim_id, hold.fence, hold.pod, hold.term, hold.replaces)
                claims.append(claim)
        released = (term for term, due_s in self._to_release.items() if due_s <= now_s)
        return FenceRequest(tuple(claims), tuple(released), self._to_confirm)

    def apply_response(
        self, request: FenceRequest, response: FenceResponse, requested_s: float, now_s: float
    ) -> None:
        """Apply the response to the latest request."""
        # From here on this node does not renew what its next request confirms.
        self.renewable = frozenset(response.renewable)
        self.has_news |= not set(response.to_confirm) <= set(self._to_confirm)
        self._to_confirm = response.to_confirm
        for term in request.released:
            del self._to_release[term]
        verdicts = dict(response.verdicts)
        for hold in self.holds:
            if verdict := verdicts.pop(hold.claim_id, None):
                self._apply_verdict(hold, verdict, requested_s, now_s)
        for claim in request.claims:  # whose pods have stopped meanwhile
            if (verdict := verdicts.get(claim.id)) and verdict.state == "granted":
                self._to_release.setdefault(verdict.term, now_s + EXPIRY_WAIT_S)

    def _apply_verdict(
        self, hold: Hold, verdict: Verdict, requested_s: float, now_s: float
    ) -> None:
        hold.message = verdict.message or NO_RESPONSE
        if verdict.state == "granted":
            if not hold.term:
                hold.partner_heard_s = now_s
            hold.term, hold.replaces = verdict.term, ""
            hold.partner, hold.partner_ips = verdict.partner, verdict.partner_ips
            hold.renew(requested_s)
            if verdict.has_better_partner:
                self._replace_term(hold, verdict.term)
        elif verdict.state == "replaceable":
            hold.keep_until_s = now_s + EXPIRY_WAIT_S
            self._replace_term(hold, verdict.term)
        elif verdict.state == "ended":
            hold.term, hold.has_ended, hold.deadline_s = verdict.term, True, -math.inf

    def _replace_term(self, hold: Hold, term: str) -> None:
        hold.claim_id, hold.term, hold.replaces, hold.partner = self._new_id(), "", term, ""
        self.has_news = True

    def holds_to_renew_by_partner(self) -> list[Hold]:
        """Return the holds whose partners this node may ask."""
        return [hold for hold in self.holds if hold.term and not hold.has_ended]

    def apply_partner_renewal(self, term: str, requested_s: float) -> None:
        """Apply a partner's response to a request that this process has sent at `requested_s`."""
        for hold in self.holds_to_renew_by_partner():
            if hold.term == term:
                hold.renew(requested_s)
                hold.partner_heard_s = max(hold.partner_heard_s, requested_s)

    def renew_as_own_partner(self, now_s: float) -> None:
        """Renew the holds that have no other node as their partner."""
        for hold in self.holds_to_renew_by_partner():
            if hold.partner == self._node and hold.term in self.renewable:
                self.apply_partner_renewal(hold.term, now_s)
