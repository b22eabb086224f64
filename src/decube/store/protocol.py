"""The contract of a store. `tests/conformance/store` holds every backend to it.

Semantics are etcd v3's: one global revision, atomic multi-key transactions, ordered resumable
watches, leases. Every call can raise `Unavailable` (retry; the outcome of a write can be unknown)
and `Closed`. Its docstring lists its other errors. A cancelled write is executed completely or not
at all.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from contextlib import AbstractAsyncContextManager

    from decube.store.types import (
        Alarm,
        LeaseGrant,
        LeaseId,
        LeaseStatus,
        RangeRequest,
        RangeResult,
        Revision,
        StoreStatus,
        Txn,
        TxnResult,
        WatchBatch,
        WatchRequest,
    )


class StoreDump(Protocol):
    """The bytes of a dump, in pieces of about 1 MiB.

    `docs/internals/store-format.md`, section 4, has their layout.

    Iterating raises `Unavailable` when the dump is lost, because it was not read for a minute or
    the store was restored, and `Compacted` when its revision was compacted. Then open a new one.
    """

    @property
    def revision(self) -> Revision:
        """The revision of its contents."""
        ...

    def __aiter__(self) -> AsyncIterator[bytes]: ...

    async def __anext__(self) -> bytes: ...


class Watch(Protocol):
    """An open watch: an async iterator of event batches."""

    def __aiter__(self) -> AsyncIterator[WatchBatch]: ...

    async def __anext__(self) -> WatchBatch: ...

    def request_progress(self) -> None:
        """Request a progress notification, if the watch was opened with `progress`.

        It is a batch without events, at the server's current revision. None is sent while earlier
        events are pending, or if the server cannot send it in order.
        """
        ...


class Store(Protocol):
    """A durable, watchable, transactional map from bytes to bytes."""

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read keys. Linearizable when the revision is `LATEST`.

        Raises `Compacted`, and `Invalid` for a future revision or an empty key.
        """
        ...

    async def txn(self, request: Txn) -> TxnResult:
        """Evaluate a transaction atomically; it is durable when this returns.

        Raises `Invalid` (malformed: nothing was changed), `NotFound` (a put names an unknown
        lease), `TooLarge`, `Exhausted` (quota, overload) and `Compacted` (a read inside it).
        """
        ...

    def watch(self, request: WatchRequest) -> AbstractAsyncContextManager[Watch]:
        """Open a watch: `async with store.watch(request) as batches: async for batch in batches`.

        Events come in order, each exactly once, whole revisions together, across reconnects.
        Entering the context waits until the store has accepted the watch, which then gets every
        later change. Iterating raises `Compacted` when the history from its start was compacted.
        """
        ...

    async def lease_grant(self, ttl_s: int, lease_id: LeaseId | None = None) -> LeaseGrant:
        """Grant a lease. Without `lease_id` the store chooses the id.

        Raises `AlreadyExists`, and `Invalid` for a TTL above `LEASE_TTL_S_MAX`.
        """
        ...

    async def lease_keep_alive(self, lease_id: LeaseId) -> int:
        """Renew a lease and return its TTL in seconds. Raises `NotFound`."""
        ...

    async def lease_revoke(self, lease_id: LeaseId) -> Revision:
        """Revoke a lease and delete its keys in one revision. Raises `NotFound`."""
        ...

    async def lease_status(self, lease_id: LeaseId, *, with_keys: bool = False) -> LeaseStatus:
        """Return a lease's remaining time, and its keys on request. Raises `NotFound`."""
        ...

    async def leases(self) -> tuple[LeaseId, ...]:
        """List all live leases."""
        ...

    async def compact(self, revision: Revision) -> None:
        """Delete the history before `revision`. Raises `Compacted`, `Invalid` for a future one."""
        ...

    def dump(self, *, history: bool = False) -> AbstractAsyncContextManager[StoreDump]:
        """Open a dump: `async with store.dump() as dump: async for piece in dump`.

        It has the leases and live keys of one revision; writes continue. With `history` it has all
        revisions that are not compacted, which only the embedded store supports: the others raise
        `Unimplemented`.
        """
        ...

    async def status(self) -> StoreStatus:
        """Return the store's version, identity and size."""
        ...

    async def close(self) -> None:
        """Close the store; calls in progress raise `Closed`. Idempotent."""
        ...


class MaintainedStore(Store, Protocol):
    """A store with the calls that end its alarm NOSPACE. Every backend is one, but no wrapper."""

    async def compact(self, revision: Revision, *, physical: bool = False) -> None:
        """Delete history; see `Store.compact`. With `physical`, wait until its space is free."""
        ...

    async def alarms(self) -> tuple[Alarm, ...]:
        """List the alarms that are raised."""
        ...

    async def disarm(self, alarm: Alarm) -> None:
        """Disarm an alarm, if it is raised."""
        ...
