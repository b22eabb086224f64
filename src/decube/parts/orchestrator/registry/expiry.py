"""Lets events expire after an hour, with leases of the store.

Events of one minute share a lease, so that each costs nothing more.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.store.types import NO_LEASE

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.store.protocol import Store
    from decube.store.types import LeaseId

_KEPT_S: Final = 3600
_SHARED_S: Final = 60
_EVENTS: Final = "events"


class Expiry:
    """Grants the leases."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._lease = NO_LEASE
        self._granted_s = 0.0

    async def lease_for(self, kind: ResourceKind) -> LeaseId:
        """Return the lease for an object that is written now."""
        if kind.resource != _EVENTS or kind.group not in ("", "events.k8s.io"):
            return NO_LEASE
        now_s = self._clock.monotonic_s()
        if self._lease == NO_LEASE or now_s - self._granted_s >= _SHARED_S:
            self._lease = (await self._store.lease_grant(_KEPT_S + _SHARED_S)).id
            self._granted_s = now_s
        return self._lease
