"""The store leases of named leases: creates, renews, reads and ends them.

The TTL of a store lease cannot change. A renewal with another TTL therefore moves the keys of the
named lease to a new store lease, in one transaction. The id and the fencing token stay, because
they belong to the key. An operation on a store lease that the object has left raises `LeaseMoved`, and
its caller reads the object again.

If a call stops between the creation of a store lease and the attachment of the object, the store
lease has no keys and expires by itself.
"""

from __future__ import annotations

import contextlib
from datetime import timedelta
from typing import TYPE_CHECKING

import msgspec

from decube.kit.errors import AlreadyExists, Conflict, DecubeError, NotFound
from decube.model.metadata import NO_STORE_LEASE
from decube.model.names import NAMESPACE_DEFAULT, Name
from decube.objects.companions import NO_COMPANIONS
from decube.parts.leases.names import claim, move, name_key
from decube.parts.leases.types import LeaseView, NamedLease, view_of
from decube.store.types import LeaseId, lease_text

if TYPE_CHECKING:
    from datetime import datetime

    from decube.kit.clock import Clock
    from decube.objects.companions import Companions
    from decube.objects.objects import Objects
    from decube.parts.leases.types import LeaseSpec
    from decube.store.protocol import Store

NAMESPACE = NAMESPACE_DEFAULT
"""The namespace of all leases, because the flat API has no namespaces for them."""


class LeaseMoved(Exception):
    """The object or its name has changed since it was read: read it again."""


class StoreLeases:
    """The store leases of one store."""

    def __init__(self, store: Store, objects: Objects[NamedLease], clock: Clock) -> None:
        self._store = store
        self._objects = objects
        self._clock = clock

    async def read(self, lease_id: str) -> NamedLease:
        """Read the object. Its store lease can have expired. Raises `NotFound` and `Corrupt`."""
        try:
            return await self._objects.get(NAMESPACE, lease_id)
        except NotFound as error:
            raise _not_found(lease_id) from error

    async def look(self, lease: NamedLease) -> LeaseView:
        """Read the remaining time of a lease. Raises `NotFound` and `LeaseMoved`."""
        now = self._clock.now()
        try:
            status = await self._store.lease_status(_store_lease(lease))
        except NotFound as error:
            raise await self._why_gone(lease) from error
        # The store rounds down to seconds.
        left_s = min(status.remaining_ttl_s + 1, status.granted_ttl_s)
        return _view(lease, now + timedelta(seconds=left_s))

    async def begin(self, wanted: NamedLease) -> LeaseView:
        """Store a lease with a new store lease. Raises `LeaseMoved` if another lease has the name."""
        asked = self._clock.now()
        granted = await self._store.lease_grant(wanted.spec.ttl_seconds)
        lease_id = f"lease-{lease_text(granted.id)}"
        draft = NamedLease(
            msgspec.structs.replace(wanted.metadata, name=Name(lease_id)),
            # The store can have raised it to its minimum.
            msgspec.structs.replace(wanted.spec, ttl_seconds=granted.ttl_s),
        )
        companions = claim(wanted.spec.name, lease_id, granted.id)
        try:
            lease = await self._objects.create(draft, companions=companions)
        except (AlreadyExists, Conflict) as error:
            await self._release(granted.id)
            raise LeaseMoved from error
        except DecubeError:
            await self._release(granted.id)
            raise
        return _view(lease, asked + timedelta(seconds=granted.ttl_s))

    async def extend(self, lease: NamedLease, ttl_s: int, metadata: dict[str, str]) -> LeaseView:
        """Renew a lease with this TTL and metadata.

        Raises `NotFound` if it has ended, `LeaseMoved`, and `Conflict` if other keys prevent a new TTL.
        """
        asked = self._clock.now()
        try:
            # This comes first even if the lease moves, because an ended lease must not return.
            await self._store.lease_keep_alive(_store_lease(lease))
        except NotFound as error:
            raise await self._why_gone(lease) from error
        if ttl_s != lease.spec.ttl_seconds:
            lease = await self._move(lease, ttl_s, metadata)
        elif metadata != lease.metadata.annotations:
            lease = await self._rewrite(lease, lease.spec, metadata)
        return _view(lease, asked + timedelta(seconds=lease.spec.ttl_seconds))

    async def end(self, lease: NamedLease) -> None:
        """End a lease and delete all keys that are attached to it. Raises `LeaseMoved`."""
        with contextlib.suppress(NotFound):
            await self._store.lease_revoke(_store_lease(lease))
        with contextlib.suppress(NotFound):
            now = await self.read(lease.metadata.name)
            if now.metadata.store_lease not in {lease.metadata.store_lease, NO_STORE_LEASE}:
                raise LeaseMoved
            # Another program has detached the key from the store lease.
            await self._objects.delete(NAMESPACE, lease.metadata.name)

    async def _move(self, lease: NamedLease, ttl_s: int, metadata: dict[str, str]) -> NamedLease:
        old = _store_lease(lease)
        await self._refuse_if_shared(lease)
        granted = await self._store.lease_grant(ttl_s)
        spec = msgspec.structs.replace(lease.spec, ttl_seconds=granted.ttl_s)
        companions = move(lease.spec.name, lease.metadata.name, granted.id)
        try:
            moved = await self._rewrite(lease, spec, metadata, companions)
        except (DecubeError, LeaseMoved):
            await self._release(granted.id)
            raise
        await self._release(old)
        return moved

    async def _refuse_if_shared(self, lease: NamedLease) -> None:
        """Raise `Conflict` if other keys are attached: they could not move with the lease."""
        status = await self._store.lease_status(_store_lease(lease), with_keys=True)
        own = {self._objects.key(NAMESPACE, lease.metadata.name), name_key(lease.spec.name)}
        if others := len(set(status.keys) - own):
            raise Conflict(
                f"the TTL of {lease.metadata.name} cannot change: {others} other keys are attached "
                "to it; renew it without ttl_seconds, or create another lease"
            )

    async def _rewrite(
        self,
        lease: NamedLease,
        spec: LeaseSpec,
        metadata: dict[str, str],
        companions: Companions = NO_COMPANIONS,
    ) -> NamedLease:
        def change(current: NamedLease) -> NamedLease:
            meta = msgspec.structs.replace(current.metadata, annotations=metadata)
            return NamedLease(meta, spec)

        expected = lease.metadata.resource_version
        try:
            return await self._objects.update(
                NAMESPACE, lease.metadata.name, change, expected=expected, companions=companions
            )
        except Conflict as error:
            raise LeaseMoved from error

    async def _release(self, store_lease: LeaseId) -> None:
        """End a store lease without keys. If that fails, it expires by itself."""
        with contextlib.suppress(DecubeError):
            status = await self._store.lease_status(store_lease, with_keys=True)
            if not status.keys:
                await self._store.lease_revoke(store_lease)

    async def _why_gone(self, lease: NamedLease) -> Exception:
        """Return why a store lease is missing: the lease has ended, or has moved."""
        now = await self.read(lease.metadata.name)
        if now.metadata.store_lease == lease.metadata.store_lease:
            return _not_found(lease.metadata.name)
        return LeaseMoved()


def _store_lease(lease: NamedLease) -> LeaseId:
    return LeaseId(lease.metadata.store_lease)


def _view(lease: NamedLease, expires_at: datetime) -> LeaseView:
    return view_of(lease, expires_at - timedelta(seconds=lease.spec.ttl_seconds), expires_at)


def _not_found(lease_id: str) -> NotFound:
    return NotFound(f"lease {lease_id} not found: it has ended or never existed")
