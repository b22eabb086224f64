"""Manages the store leases (etcd leases) behind named leases.

The TTL of a store lease cannot change. A renewal with another TTL therefore moves the keys of the
named lease to a new store lease, in one transaction. The id and the fencing token stay, because
they belong to the key. An operation on a store lease that the object has left raises `LeaseMoved`,
and its caller reads the object again.

If a call stops between granting a store lease and attaching the object, the store lease has no keys
and expires by itself.
"""

from __future__ import annotations

import contextlib
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

import msgspec

from decube.api.leases.names import claim_name_ops, move_lease_ops, name_key
from decube.api.leases.types import LeaseSpec, LeaseView, NamedLease, view_of
from decube.kit.errors import AlreadyExists, Conflict, DecubeError, NotFound
from decube.model.metadata import NO_STORE_LEASE
from decube.model.names import NAMESPACE_DEFAULT, Name
from decube.objects.objects import NO_COMPANIONS, Companions
from decube.store.types import LeaseId, format_lease_id

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.objects.objects import Companions, Objects
    from decube.store.protocol import Store
    from decube.store.types import LeaseStatus

NAMESPACE = NAMESPACE_DEFAULT
"""The namespace of all leases, because the flat API has no namespaces for them."""


class LeaseMoved(Exception):
    """A lease object or its name has changed since it was read, so it must be read again."""


class StoreLeases:
    """Grants, renews, reads and revokes the store leases of named leases."""

    def __init__(self, store: Store, objects: Objects[NamedLease], clock: Clock) -> None:
        self._store = store
        self._objects = objects
        self._clock = clock

    async def read(self, lease_id: str) -> NamedLease:
        """Read a lease object. Its etcd lease can have expired. Raises `NotFound`, `Corrupt`."""
        try:
            return await self._objects.get(NAMESPACE, lease_id)
        except NotFound as error:
            raise _not_found_error(lease_id) from error

    async def view(self, lease: NamedLease) -> LeaseView:
        """Return a lease with its expiry time. Raises `NotFound` and `LeaseMoved`."""
        now = self._clock.now()
        status = await self._read_status(lease)
        # The store rounds down to seconds.
        remaining_s = min(status.remaining_ttl_s + 1, status.granted_ttl_s)
        return _view_with_expiry(lease, now + timedelta(seconds=remaining_s))

    async def grant(self, desired: NamedLease) -> LeaseView:
        """Grant a store lease and create the object. Raises `LeaseMoved` if the name is taken."""
        requested_at = self._clock.now()
        granted = await self._store.lease_grant(desired.spec.ttl_seconds)
        lease_id = f"lease-{format_lease_id(granted.id)}"
        draft = NamedLease(
            msgspec.structs.replace(desired.metadata, name=Name(lease_id)),
            # The store can have raised it to its minimum.
            msgspec.structs.replace(desired.spec, ttl_seconds=granted.ttl_s),
        )
        companions = claim_name_ops(desired.spec.name, lease_id, granted.id)
        try:
            lease = await self._objects.create(draft, companions=companions)
        except (AlreadyExists, Conflict) as error:
            await self._revoke_if_empty(granted.id)
            raise LeaseMoved from error
        except DecubeError:
            await self._revoke_if_empty(granted.id)
            raise
        return _view_with_expiry(lease, requested_at + timedelta(seconds=granted.ttl_s))

    async def renew(self, lease: NamedLease, ttl_s: int, metadata: dict[str, str]) -> LeaseView:
        """Renew a lease with this TTL and metadata.

        Raises `NotFound` if it has ended, `LeaseMoved`, and `Conflict` if other keys prevent a new
        TTL.
        """
        requested_at = self._clock.now()
        try:
            # This comes first even if the lease moves, because an ended lease must not return.
            await self._store.lease_keep_alive(_store_lease_id(lease))
        except NotFound as error:
            raise await self._missing_lease_error(lease) from error
        if ttl_s != lease.spec.ttl_seconds:
            lease = await self._move(lease, ttl_s, metadata)
        elif metadata != lease.metadata.annotations:
            lease = await self._rewrite_lease_object(lease, lease.spec, metadata)
        return _view_with_expiry(lease, requested_at + timedelta(seconds=lease.spec.ttl_seconds))

    async def revoke(self, lease: NamedLease) -> None:
        """Revoke a lease and delete all keys that are attached to it. Raises `LeaseMoved`."""
        with contextlib.suppress(NotFound):
            await self._store.lease_revoke(_store_lease_id(lease))
        with contextlib.suppress(NotFound):
            current = await self.read(lease.metadata.name)
            if current.metadata.store_lease not in {lease.metadata.store_lease, NO_STORE_LEASE}:
                raise LeaseMoved
            # Another program has detached the key from the store lease.
            await self._objects.delete(NAMESPACE, lease.metadata.name)

    async def _move(self, lease: NamedLease, ttl_s: int, metadata: dict[str, str]) -> NamedLease:
        old = _store_lease_id(lease)
        await self._reject_if_keys_attached(lease)
        granted = await self._store.lease_grant(ttl_s)
        spec = msgspec.structs.replace(lease.spec, ttl_seconds=granted.ttl_s)
        companions = move_lease_ops(lease.spec.name, lease.metadata.name, granted.id)
        try:
            moved = await self._rewrite_lease_object(lease, spec, metadata, companions)
        except DecubeError, LeaseMoved:
            await self._revoke_if_empty(granted.id)
            raise
        await self._revoke_if_empty(old)
        return moved

    async def _reject_if_keys_attached(self, lease: NamedLease) -> None:
        """Raise `Conflict` if other keys are attached to the etcd lease, as they cannot move."""
        status = await self._read_status(lease, with_keys=True)
        own = {self._objects.key(NAMESPACE, lease.metadata.name), name_key(lease.spec.name)}
        if others := len(set(status.keys) - own):
            raise Conflict(
                f"the TTL of {lease.metadata.name} cannot change: {others} other keys are attached "
                "to it; renew it without ttl_seconds, or create another lease"
            )

    async def _rewrite_lease_object(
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

    async def _revoke_if_empty(self, store_lease: LeaseId) -> None:
        """Revoke a store lease if it has no keys. If that fails, it expires by itself."""
        with contextlib.suppress(DecubeError):
            status = await self._store.lease_status(store_lease, with_keys=True)
            if not status.keys:
                await self._store.lease_revoke(store_lease)

    async def _read_status(self, lease: NamedLease, *, with_keys: bool = False) -> LeaseStatus:
        """Read the state of the store lease. Raises `NotFound` and `LeaseMoved`."""
        try:
            return await self._store.lease_status(_store_lease_id(lease), with_keys=with_keys)
        except NotFound as error:
            raise await self._missing_lease_error(lease) from error

    async def _missing_lease_error(self, lease: NamedLease) -> Exception:
        """Return the error for a missing store lease: `NotFound`, or `LeaseMoved`."""
        current = await self.read(lease.metadata.name)
        if current.metadata.store_lease == lease.metadata.store_lease:
            return _not_found_error(lease.metadata.name)
        return LeaseMoved()


def _store_lease_id(lease: NamedLease) -> LeaseId:
    return LeaseId(lease.metadata.store_lease)


def _view_with_expiry(lease: NamedLease, expires_at: datetime) -> LeaseView:
    return view_of(lease, expires_at - timedelta(seconds=lease.spec.ttl_seconds), expires_at)


def _not_found_error(lease_id: str) -> NotFound:
    return NotFound(f"lease {lease_id} not found: it has ended or never existed")
