"""Paces the renewals of leases that a restore or a migration keeps alive for their owners."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kit.clock import Clock
    from decube.store.types import LeaseId

_RENEWALS_PER_TTL: Final = 3
_POLL_S: Final = 0.5


async def wait_until_renewal_due(ttls_s: Mapping[LeaseId, int], clock: Clock) -> None:
    """Wait for a third of the shortest TTL, also if that is added to `ttls_s` meanwhile."""
    started_s = clock.monotonic_s()
    while True:
        await clock.sleep(_POLL_S)
        interval_s = min(ttls_s.values(), default=0) / _RENEWALS_PER_TTL
        if clock.monotonic_s() + _POLL_S > started_s + interval_s:
            return
