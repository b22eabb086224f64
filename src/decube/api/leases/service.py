"""The operations on named leases for REST and gRPC.

A named lease is an object whose key is attached to a store lease. When the store lease expires or
is revoked, the key is deleted, and watchers see it. A renewal extends the store lease without a new
revision, so that the remaining time is read from the store for each request. `store_leases` handles
those, and `names` the unique names.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from decube.api.leases.names import free_name, read_name, require_name
from decube.api.leases.store_leases import NAMESPACE, LeaseMoved, StoreLeases
from decube.api.leases.types import (
    TTL_S_DEFAULT,
    LeaseSpec,
    LeaseView,
    NamedLease,
    validate_lease,
    validate_ttl,
)
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import AlreadyExists, Conflict, Corrupt, Invalid, NotFound
from decube.kit.ids import Ids, RandomIds
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, quoted
from decube.objects.codec import UnreadableRows
from decube.objects.kind import Kind
from decube.objects.objects import ATTEMPTS_MAX, Objects
from decube.objects.pagination import ListQuery

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.store.protocol import Store
    from decube.store.types import KeyValue


LEASES = Kind(
    "leases",
    "lease",
    NamedLease,
    validate_lease,
    {"holder": lambda lease: lease.spec.holder, "name": lambda lease: lease.spec.name},
)
ID_PATTERN = "lease-[0-9a-f]{16}"

_ID = re.compile(ID_PATTERN)
_TTL_READS_MAX = 128
"""The number of concurrent TTL reads; a page can have thousands of leases."""


class LeaseDraft(msgspec.Struct, frozen=True, kw_only=True):
    """A lease to create. `ttl_seconds` 0 means the default. A `name` has one holder at a time."""

    holder: str
    ttl_seconds: int = 0
    metadata: dict[str, str] = {}
    name: str = ""

    def lease(self) -> NamedLease:
        """Validate the draft and return the lease object, still without an id. Raises `Invalid`."""
        metadata = ObjectMeta(name=Name(""), namespace=NAMESPACE, annotations=self.metadata)
        lease = NamedLease(
            metadata, LeaseSpec(self.holder, self.ttl_seconds or TTL_S_DEFAULT, self.name)
        )
        validate_lease(lease)
        return lease


class Created(NamedTuple):
    """A granted lease. `resumed` means that the holder already had it."""

    lease: LeaseView
    resumed: bool


class LeasePage(msgspec.Struct, frozen=True):
    """A page of leases, in the order of their ids."""

    leases: list[LeaseView]
    resource_version: str
    continue_token: str
    unreadable: int
    unreadable_names: tuple[str, ...] = ()


class Leases:
    """Grants, renews, lists and revokes the named leases of a store."""

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows | None = None,
        *,
        clock: Clock | None = None,
        ids: Ids | None = None,
    ) -> None:
        clock = clock or SystemClock()
        self._store = store
        self._objects = Objects(
            store, LEASES, unreadable or UnreadableRows(), clock=clock, ids=ids or RandomIds()
        )
        self._store_leases = StoreLeases(store, self._objects, clock)

    async def create(self, draft: LeaseDraft) -> Created:
        """Grant a lease.

        Raises `Invalid`, and `AlreadyExists` while another holder has the name, with `id`, `holder`
        and `expires_at` in its details. The same holder gets its own lease again, renewed, with the
        new TTL and metadata, so that it can repeat a call whose response was lost.
        """
        desired = draft.lease()
        return await _retry_if_moved(lambda: self._create_lease(desired))

    async def get(self, lease_id: str) -> LeaseView:
        """Read a lease. Raises `NotFound` if it has ended, and `Corrupt`."""
        return await _retry_if_moved(lambda: self._get_lease(lease_id))

    async def list(
        self, *, holder: str = "", name: str = "", limit: int = 0, continue_token: str = ""
    ) -> LeasePage:
        """Read a page of the leases, optionally of one holder and name.

        All pages show the leases at one revision, without those that ended later. Raises `Invalid`
        and `Compacted`.
        """
        fields = {"holder": holder, "name": name}
        page = await self._objects.list(
            ListQuery(
                namespace=NAMESPACE,
                fields={field: value for field, value in fields.items() if value},
                limit=limit,
                continue_token=continue_token,
            )
        )
        views: list[LeaseView | None] = []
        for start in range(0, len(page.items), _TTL_READS_MAX):
            batch = page.items[start : start + _TTL_READS_MAX]
            views += await asyncio.gather(*map(self._view_if_alive, batch))
        alive = [view for view in views if view is not None]
        return LeasePage(
            alive,
            str(page.resource_version),
            page.continue_token,
            page.unreadable,
            page.unreadable_names,
        )

    async def renew(self, lease_id: str, ttl_s: int = 0) -> LeaseView:
        """Restart the TTL of a lease, with a new value if `ttl_s` is not 0.

        Raises `NotFound` if the lease has ended or lost its name, `Invalid`, and `Conflict` if the
        TTL cannot change because other keys are attached to the store lease.
        """
        if ttl_s:
            validate_ttl(ttl_s)

        async def attempt() -> LeaseView:
            lease = await self._read_stored_lease(lease_id)
            await require_name(self._store, lease.spec.name, lease_id)
            new_ttl_s = ttl_s or lease.spec.ttl_seconds
            return await self._store_leases.renew(lease, new_ttl_s, lease.metadata.annotations)

        return await _retry_if_moved(attempt)

    async def delete(self, lease_id: str) -> bool:
        """Revoke a lease and delete the keys that are attached to it. Return whether it existed.

        Raises `Conflict` if other clients keep changing it.
        """
        if not _ID.fullmatch(lease_id):
            # Another program can have written such a key.
            with contextlib.suppress(Invalid):
                return await self._objects.delete(NAMESPACE, lease_id)
        existed = False

        async def attempt() -> None:
            nonlocal existed
            try:
                lease = await self._read_stored_lease(lease_id)
                existed = True
                await self._store_leases.revoke(lease)
            except NotFound:
                pass
            except Corrupt:
                # The object does not name its store lease, which will expire by itself.
                existed = True
                await self._objects.delete(NAMESPACE, lease_id)

        await _retry_if_moved(attempt)
        return existed

    async def _create_lease(self, desired: NamedLease) -> Created:
        name = desired.spec.name
        name_kv = await read_name(self._store, name) if name else None
        if name_kv is not None:
            try:
                return Created(await self._reacquire_lease(name_kv, desired), resumed=True)
            except NotFound:
                await free_name(self._store, name_kv)
        return Created(await self._store_leases.grant(desired), resumed=False)

    async def _reacquire_lease(self, name_kv: KeyValue, desired: NamedLease) -> LeaseView:
        """Renew the lease that has the name. Raises `AlreadyExists` for other holders."""
        lease = await self._read_stored_lease(name_kv.value.decode(errors="replace"))
        spec = desired.spec
        if lease.spec.holder == spec.holder:
            annotations = desired.metadata.annotations
            return await self._store_leases.renew(lease, spec.ttl_seconds, annotations)
        current = await self._store_leases.view(lease)
        raise AlreadyExists(
            f"lease name {spec.name} is held by {current.holder} until {current.expires_at}",
            id=current.id,
            name=spec.name,
            holder=current.holder,
            expires_at=current.expires_at,
        )

    async def _get_lease(self, lease_id: str) -> LeaseView:
        return await self._store_leases.view(await self._read_stored_lease(lease_id))

    async def _view_if_alive(self, lease: NamedLease) -> LeaseView | None:
        try:
            return await self._store_leases.view(lease)
        except NotFound, LeaseMoved:
            # The lease can have moved to another store lease after the page's revision.
            with contextlib.suppress(NotFound):
                return await self.get(lease.metadata.name)
        return None

    async def _read_stored_lease(self, lease_id: str) -> NamedLease:
        if not _ID.fullmatch(lease_id):
            raise NotFound(
                f"there is no lease {quoted(lease_id)}: ids are lease- and 16 hexadecimal digits"
            )
        return await self._store_leases.read(lease_id)


async def _retry_if_moved[Result](attempt: Callable[[], Awaitable[Result]]) -> Result:
    """Retry an operation, with a limit, while it raises `LeaseMoved`."""
    for _ in range(ATTEMPTS_MAX):
        with contextlib.suppress(LeaseMoved):
            return await attempt()
    raise Conflict(f"other clients changed the lease {ATTEMPTS_MAX} times: try again")
