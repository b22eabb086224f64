"""Decides which virtual addresses an agent asks for, like client-go's leader election. No I/O.

A holder counts `HOLD_S` from before it sends a renewal, and its kernel removes the address by then.
The others count `LEASE_S` from after they or their server have seen that renewal, and then replace
exactly that revision. So the two never overlap, as long as clocks run at about the same speed.

An absent claim is also waited for: the store may have been restored while a machine holds the
address. Only a release that follows a known claim frees an address at once.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.model.virtual_addresses import LEASE_S, Claim, ClaimRequest

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.model.virtual_addresses import ClaimResponse

HOLD_S: Final = 5.0
"""Lifetimes are whole seconds, so the kernel gets 4 at most."""


@dataclass(slots=True)
class _Observation:
    claim: Claim
    free_at_s: float
    is_own: bool
    """Whether the agent may renew the claim. Its name alone can come from a restored store."""


class AddressElection:
    """What one agent knows about the claims of addresses."""

    def __init__(self) -> None:
        self._seen: dict[str, _Observation] = {}
        self._acquiring: set[str] = set()
        self._observed_s = 0.0

    def plan_request(self, machine: str, eligible: Collection[str], now_s: float) -> ClaimRequest:
        """Return the next request. Addresses that are not `eligible` must have left the machine."""
        own = {ip: seen.claim.revision for ip, seen in self._seen.items() if seen.is_own}
        acquire = {
            ip: seen.claim.revision
            for ip, seen in self._seen.items()
            if ip in eligible and ip not in own and now_s >= seen.free_at_s
        }
        self._acquiring.update(acquire)  # The write can succeed although its response is lost.
        # Renewals whose responses never arrive in time would keep the address from all machines.
        is_answered = now_s < self._observed_s + HOLD_S
        return ClaimRequest(
            machine=machine,
            renew=tuple(ip for ip in own if ip in eligible and is_answered),
            acquire=acquire,
            release={ip: revision for ip, revision in own.items() if ip not in eligible},
        )

    def observe(self, response: ClaimResponse, addresses: Collection[str], now_s: float) -> None:
        """Note the claims of the addresses that matter, and forget the others."""
        previous, self._seen, self._observed_s = self._seen, {}, now_s
        for ip in addresses:
            claim, old = response.claims.get(ip, Claim()), previous.get(ip)
            expires_s = now_s - response.ages_s.get(ip, 0.0) + LEASE_S
            if old is not None and old.claim == claim:
                old.free_at_s = min(old.free_at_s, expires_s)
                self._seen[ip] = old
                continue
            is_released = (
                old is not None and not claim.holder and claim.revision > old.claim.revision
            )
            is_expected = old is None or old.is_own or ip in self._acquiring
            self._seen[ip] = _Observation(
                claim,
                now_s if is_released else expires_s,
                is_own=claim.holder == response.identity and is_expected,
            )
        self._acquiring.clear()

    def own_addresses(self) -> set[str]:
        """Return the addresses whose last known claim is this agent's."""
        return {ip for ip, seen in self._seen.items() if seen.is_own}

    def free_for_s(self, ip: str, now_s: float) -> float:
        """Return for how long nobody has held an address; negative while somebody may."""
        return now_s - self._seen[ip].free_at_s if ip in self._seen else -LEASE_S
