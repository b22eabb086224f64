"""Mirrors the leases of the source at the target, under the same ids.

They get their full TTL and are kept alive until the switch. After it, their owners do it as soon as
they have moved. A lease that the source no longer has is revoked when none of its keys is left:
their deletes are among the changes. `lost` is set when a lease ended at the target too early, with
its keys.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.errors import AlreadyExists, DecubeError, NotFound
from decube.kit.tasks import for_each_concurrently
from decube.store.migration.fence import MARK
from decube.store.renewals import wait_until_renewal_due
from decube.store.types import LeaseId

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kit.clock import Clock
    from decube.store.migration.source import KeyWrite
    from decube.store.remote import RemoteStore

REVIEW_S: Final = 60.0
# The TTL of a lease that the source ended after one of its keys was read: the deletes follow.
ENDED_TTL_S: Final = 60


class LeaseMirror:
    """Mirrors the leases of the source at the target, and keeps them alive there."""

    def __init__(
        self, source: RemoteStore, target: RemoteStore, clock: Clock, *, moves_all: bool
    ) -> None:
        self.lost = False
        self._source = source
        self._target = target
        self._clock = clock
        # Otherwise only those of keys that are moved.
        self._moves_all = moves_all
        self._ttls: dict[LeaseId, int] = {}
        self._granted = 0

    async def grant_all(self) -> bool:
        """Grant all leases of the source at the target. Return whether any may have been new."""
        if not self._moves_all:
            return True
        granted = self._granted
        await self._grant_missing_leases(
            lease for lease in await self._source.leases() if lease != MARK
        )
        return self._granted > granted

    async def regrant_all(self) -> None:
        """Grant all leases again after some were lost."""
        await self.renew()
        self.lost = False
        await self.grant_all()

    async def grant_for_changes(self, changes: Iterable[KeyWrite]) -> None:
        """Grant at the target the leases to which the changed keys are attached."""
        await self._grant_missing_leases({LeaseId(lease) for _, _, lease in changes if lease})

    async def _grant_missing_leases(self, ids: Iterable[LeaseId]) -> None:
        if new := [lease for lease in ids if lease not in self._ttls]:
            await for_each_concurrently(new, self._grant_lease)

    async def _grant_lease(self, lease: LeaseId) -> None:
        try:
            ttl_s = (await self._source.lease_status(lease)).granted_ttl_s
        except NotFound:
            ttl_s = ENDED_TTL_S
        try:
            await self._target.lease_grant(ttl_s, lease)
            self._granted += 1
        except AlreadyExists:
            await self._target.lease_keep_alive(lease)
        self._ttls[lease] = ttl_s

    async def keep_alive(self) -> None:
        """Renew the leases until cancelled, and revoke expired ones every minute."""
        reviewed_s = self._clock.monotonic_s()
        while True:
            await wait_until_renewal_due(self._ttls, self._clock)
            try:
                await self.renew()
                if self._clock.monotonic_s() - reviewed_s > REVIEW_S:
                    reviewed_s = self._clock.monotonic_s()
                    await self.revoke_ended_leases()
            except DecubeError:
                continue  # The next round tries again, and notices a lease that has ended.

    async def keep_shared_leases_alive(self) -> None:
        """Renew the leases that the source still has until the task is cancelled.

        The owners of the others renew them at the target, or have ended them.
        """
        moved = frozenset(self._ttls)
        while True:
            with suppress(DecubeError):
                present = await self._source.leases()
                self._ttls.clear()
                shared = [lease for lease in present if self._moves_all or lease in moved]
                await for_each_concurrently(shared, self._renew_shared_lease)
            await wait_until_renewal_due(self._ttls, self._clock)

    async def _renew_shared_lease(self, lease: LeaseId) -> None:
        with suppress(NotFound):
            self._ttls[lease] = await self._target.lease_keep_alive(lease)

    async def renew(self) -> None:
        """Renew all mirrored leases at the target."""
        await for_each_concurrently(tuple(self._ttls), self._renew_lease)

    async def _renew_lease(self, lease: LeaseId) -> None:
        try:
            await self._target.lease_keep_alive(lease)
        except NotFound:
            if self._ttls.pop(lease, None) is not None:
                self.lost = True

    async def revoke_ended_leases(self) -> None:
        """Revoke the leases that the source no longer has, once they have no keys left."""
        ended = self._ttls.keys() - set(await self._source.leases())
        await for_each_concurrently(ended, self._revoke_lease_without_keys)

    async def _revoke_lease_without_keys(self, lease: LeaseId) -> None:
        try:
            if (await self._target.lease_status(lease, with_keys=True)).keys:
                return
            del self._ttls[lease]
            await self._target.lease_revoke(lease)
        except NotFound:
            self._ttls.pop(lease, None)
