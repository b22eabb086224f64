"""The objects of one kind: create, get, list, update, delete and watch.

Each write is one transaction that compares the key's modification revision, so it changes exactly
the version that it was computed from. This module sets identity and bookkeeping in the metadata
(uid, generation, timestamps, resource version) and ignores a caller's values for them.
"""

from __future__ import annotations

from copy import copy
from typing import TYPE_CHECKING, Self

import msgspec

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import AlreadyExists, Conflict, Corrupt, NotFound, require
from decube.model.metadata import NOT_STORED, Resource, ResourceVersion, StoreLease, Uid
from decube.model.names import Name, Namespace
from decube.model.timestamps import rfc3339
from decube.objects.codec import Codec, may_be_in_a_key, stamped
from decube.objects.pagination import Lister, ListQuery
from decube.objects.watch import Watcher
from decube.store.types import (
    NO_LEASE,
    Compare,
    Delete,
    KeyRange,
    LeaseId,
    Operation,
    Put,
    RangeRequest,
    RangeResult,
    Txn,
    has_revision,
    is_absent,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence
    from contextlib import AbstractAsyncContextManager

    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.objects.codec import UnreadableRows
    from decube.objects.kind import Kind
    from decube.objects.pagination import Page
    from decube.objects.staging import StagedWrites
    from decube.objects.watch import ObjectEventBatch, WatchQuery
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, TxnResult

ATTEMPTS_MAX = 16
"""The attempts of an unconditional update or delete while other writers change the object."""

_ABSENT = 0
_CONTENTION = BackoffPolicy(initial_s=0.001, max_s=0.05)
"""On the system clock: the pauses wait for other writers, which no injected clock paces."""


class Companions(msgspec.Struct, frozen=True, kw_only=True):
    """Extra conditions and writes for the transaction that writes an object, and its key's lease.

    Without `lease` the key keeps its lease. If a condition in `compares` fails, nothing is written.
    For example, an object that reserves a name for as long as its lease lives:

        Companions(lease=lease, compares=(the name's key is absent,), writes=(Put(key, id, lease),))
    """

    lease: LeaseId = NO_LEASE
    compares: tuple[Compare, ...] = ()
    writes: tuple[Operation, ...] = ()
    beyond_quota: bool = False
    withdraws_access: bool = False
    """See `Txn` for both."""


NO_COMPANIONS = Companions()
WITHDRAWAL = Companions(beyond_quota=True, withdraws_access=True)


class Objects[T: Resource]:
    """CRUD and watch for the objects of one kind, with optimistic concurrency."""

    def __init__(
        self, store: Store, kind: Kind[T], unreadable: UnreadableRows, *, clock: Clock, ids: Ids
    ) -> None:
        self._store: Store | StagedWrites = store
        self._kind = kind
        self._codec = Codec(kind, unreadable)
        self._lister = Lister(store, kind, self._codec)
        self._watcher = Watcher(store, kind, self._codec, self._lister)
        self._clock = clock
        self._ids = ids

    def staged_in(self, stage: StagedWrites) -> Self:
        """Return a copy whose writes wait in a stage. Its `get` sees them, its lists do not."""
        staged = copy(self)
        staged._store = stage  # noqa: SLF001 - its own class
        return staged

    async def create(self, draft: T, *, companions: Companions = NO_COMPANIONS) -> T:
        """Store a new object.

        Raises `Invalid`, `AlreadyExists` with the present version, and `Conflict` when a compare
        of `companions` does not hold.
        """
        item = self._new_object(draft)
        metadata = item.metadata
        key = self._kind.key(metadata.namespace, metadata.name)
        put = Put(key, self._codec.encode(item), companions.lease)
        result = await self._compare_and_swap(key, _ABSENT, put, companions)
        if result.succeeded:
            version = ResourceVersion(result.revision)
            lease = StoreLease(companions.lease)
            return stamped(item, version, create_version=version, store_lease=lease)
        row = _key_value_in(result)
        title = self._kind.title(metadata.namespace, metadata.name)
        if row is None:
            raise _companion_changed_error(title)
        raise AlreadyExists(f"{title} exists already", resource_version=str(row.mod_revision))

    async def get_or_create_many(self, drafts: Sequence[T]) -> Sequence[T | None]:
        """Return the stored object for each draft, and create the missing ones in one transaction.

        An unreadable object is None. etcd limits a transaction to 128 writes. Raises `Invalid`, and
        `Conflict` if other writers keep interfering.
        """
        keys = [self.key(draft.metadata.namespace, draft.metadata.name) for draft in drafts]
        span = RangeRequest(range=KeyRange(min(keys), max(keys) + b"\0"))
        for _ in range(ATTEMPTS_MAX):
            rows = {row.key: row for row in (await self._store.range(span)).kvs}
            new = {
                key: self._new_object(draft)
                for key, draft in zip(keys, drafts, strict=True)
                if key not in rows
            }
            if new:
                compares = tuple(is_absent(key) for key in new)
                puts = tuple(Put(key, self._codec.encode(item)) for key, item in new.items())
                result = await self._store.txn(Txn(compares=compares, success=puts))
                if not result.succeeded:
                    continue
                version = ResourceVersion(result.revision)
                for item in new.values():
                    stamped(item, version, create_version=version)
            return [new.get(key) or self._codec.decode_or_report(rows[key]) for key in keys]
        raise Conflict(f"cannot create {self._kind.resource}: others change them; try again")

    def key(self, namespace: str, name: str) -> bytes:
        """Return an object's key in the store. Raises `Invalid` (names)."""
        return self._kind.checked_key(namespace, name)

    async def get(self, namespace: str, name: str) -> T:
        """Read an object. Raises `NotFound`, `Invalid` (names) and `Corrupt`."""
        row = await self._read_key_value(self.key(namespace, name))
        if row is None:
            raise self._not_found_error(namespace, name)
        return self._codec.decode(row)

    async def list(self, query: ListQuery) -> Page[T]:
        """List a page of the objects that match a query."""
        return await self._lister.page(query)

    async def pages(self) -> AsyncIterator[Sequence[T]]:
        """Yield the objects of all namespaces, reading one page at a time."""
        token = ""
        while True:
            page = await self.list(ListQuery(namespace=None, continue_token=token))
            yield page.items
            if not (token := page.continue_token):
                return

    def watch(
        self, query: WatchQuery
    ) -> AbstractAsyncContextManager[AsyncIterator[ObjectEventBatch[T]]]:
        """Open a watch on the objects that match a query."""
        return self._watcher.open(query)

    async def update(
        self,
        namespace: str,
        name: str,
        change: Callable[[T], T],
        *,
        expected: ResourceVersion | None = None,
        companions: Companions = NO_COMPANIONS,
    ) -> T:
        """Read an object, apply the function `change`, and store the result.

        With `expected` the object must be at that version, and the conditions of `companions` must
        hold, else `Conflict`. Without it, `change` is applied again when another writer was faster,
        a bounded number of times. `change` is pure and keeps the name. If it returns the object
        that it got, nothing is written. Also raises `NotFound`, `Invalid` and `Corrupt`.
        """
        key = self.key(namespace, name)
        row = await self._read_key_value(key)
        backoff = Backoff(_CONTENTION)
        for _ in range(ATTEMPTS_MAX):
            if row is None:
                raise self._not_found_error(namespace, name)
            if expected is not None and _resource_version(row) != expected:
                raise self._conflict_error(namespace, name, expected, row)
            current = self._codec.decode(row)
            changed = change(current)
            if changed is current:
                return current
            item = self._successor(current, changed)
            lease = companions.lease or row.lease
            write = self._write_of(row, current, item, lease)
            result = await self._compare_and_swap(row.key, row.mod_revision, write, companions)
            if result.succeeded:
                version = ResourceVersion(result.revision)
                return stamped(item, version, store_lease=StoreLease(lease))
            old_row, row = row, _key_value_in(result)
            if row is not None and row.mod_revision == old_row.mod_revision:
                raise _companion_changed_error(self._kind.title(namespace, name))
            if expected is None:
                await backoff.pause()
                row = await self._read_key_value(key)
        raise self._too_busy("update", namespace, name, row)

    async def prepare_update(
        self, namespace: str, name: str, change: Callable[[T], T], *, expected: ResourceVersion
    ) -> Companions:
        """Prepare an update to be committed in the same transaction as another object's write.

        That write raises `Conflict` unless the object is still at the version `expected`. Raises
        like `update`.
        """
        row = await self._read_key_value(self.key(namespace, name))
        if row is None:
            raise self._not_found_error(namespace, name)
        if _resource_version(row) != expected:
            raise self._conflict_error(namespace, name, expected, row)
        current = self._codec.decode(row)
        write = self._write_of(row, current, self._successor(current, change(current)), row.lease)
        return Companions(compares=(has_revision(row.key, row.mod_revision),), writes=(write,))

    async def delete(
        self,
        namespace: str,
        name: str,
        *,
        expected: ResourceVersion | None = None,
        check: Callable[[T], None] | None = None,
    ) -> bool:
        """Delete an object, or mark it as being deleted while it has finalizers.

        Returns whether there was one. Unreadable rows are deleted too, also those with names that
        no object can have (`Invalid` if there is no such row). With `expected` the object must be
        at that version, else `Conflict`. `check` raises if the object must stay.
        """
        key = self._unvalidated_key(namespace, name)
        row = await self._read_key_value(key)
        if row is None:
            self.key(namespace, name)
        backoff = Backoff(_CONTENTION)
        for _ in range(ATTEMPTS_MAX):
            if row is None:
                return False
            if expected is not None and _resource_version(row) != expected:
                raise self._conflict_error(namespace, name, expected, row)
            write = self._deletion_op(row, check)
            if write is None:
                return True
            result = await self._compare_and_swap(row.key, row.mod_revision, write)
            if result.succeeded:
                return True
            row = _key_value_in(result)
            if expected is None:
                await backoff.pause()
                row = await self._read_key_value(key)
        raise self._too_busy("delete", namespace, name, row)

    def _unvalidated_key(self, namespace: str, name: str) -> bytes:
        """Return an object's store key, even for an invalid name that bypassed the API."""
        for text in (namespace, name):
            if not may_be_in_a_key(text):
                return self.key(namespace, name)
        return self._kind.key(Namespace(namespace), Name(name))

    async def _read_key_value(self, key: bytes) -> KeyValue | None:
        result = await self._store.range(RangeRequest(range=KeyRange(key)))
        return result.kvs[0] if result.kvs else None

    async def _compare_and_swap(
        self,
        key: bytes,
        mod_revision: int,
        write: Operation,
        companions: Companions = NO_COMPANIONS,
    ) -> TxnResult:
        """Compare and swap: write if the key is at `mod_revision`, else read it."""
        return await self._store.txn(
            Txn(
                compares=(has_revision(key, mod_revision), *companions.compares),
                success=(write, *companions.writes),
                failure=(RangeRequest(range=KeyRange(key)),),
                beyond_quota=companions.beyond_quota,
                withdraws_access=companions.withdraws_access,
            )
        )

    def _write_of(self, row: KeyValue, before: T, after: T, lease: LeaseId) -> Operation:
        """Return the put of an updated object, or its delete when its last finalizer is gone."""
        if after.metadata.deletion_timestamp and not after.metadata.finalizers:
            return Delete(KeyRange(row.key))
        return Put(row.key, self._codec.encode_change(row, before, after), lease)

    def _new_object(self, draft: T) -> T:
        """Validate a draft, and set the server-managed metadata."""
        self._kind.check(draft)
        draft = self._kind.with_namespace(draft)
        now = self._current_timestamp()
        metadata = msgspec.structs.replace(
            draft.metadata,
            uid=Uid(self._ids.uid()),
            generation=1,
            creation_timestamp=now,
            update_timestamp=now,
            deletion_timestamp=None,
            resource_version=NOT_STORED,
        )
        return msgspec.structs.replace(draft, metadata=metadata)

    def _successor(self, current: T, changed: T) -> T:
        """Carry over the server-managed metadata from the current version, and validate."""
        old, new = current.metadata, changed.metadata
        require(
            (new.namespace, new.name) == (old.namespace, old.name),
            "an update keeps the object's name",
        )
        metadata = msgspec.structs.replace(
            new,
            uid=old.uid,
            generation=old.generation + (changed.spec != current.spec),
            creation_timestamp=old.creation_timestamp,
            update_timestamp=self._current_timestamp(),
            deletion_timestamp=old.deletion_timestamp,
            create_version=old.create_version,
        )
        item = msgspec.structs.replace(changed, metadata=metadata)
        self._kind.check(item)
        return item

    def _deletion_op(self, row: KeyValue, check: Callable[[T], None] | None) -> Operation | None:
        """Return the write that deletes an object or marks it; None if already terminating.

        Another write would be a change for controllers, which may have requested the deletion.
        """
        try:
            item = self._codec.decode(row)
        except Corrupt:
            return Delete(KeyRange(row.key))
        if check is not None:
            check(item)
        metadata = item.metadata
        if metadata.deletion_timestamp and metadata.finalizers:
            return None
        metadata = msgspec.structs.replace(metadata, deletion_timestamp=self._current_timestamp())
        marked = msgspec.structs.replace(item, metadata=metadata)
        return self._write_of(row, item, marked, row.lease)

    def _current_timestamp(self) -> str:
        return rfc3339(self._clock.now())

    def _not_found_error(self, namespace: str, name: str) -> NotFound:
        return NotFound(f"{self._kind.title(namespace, name)} not found")

    def _conflict_error(
        self, namespace: str, name: str, expected: ResourceVersion, row: KeyValue
    ) -> Conflict:
        return Conflict(
            f"{self._kind.title(namespace, name)} is at resource version {row.mod_revision}, "
            f"not {expected}: read it again",
            resource_version=str(row.mod_revision),
        )

    def _too_busy(self, verb: str, namespace: str, name: str, row: KeyValue | None) -> Conflict:
        return Conflict(
            f"cannot {verb} {self._kind.title(namespace, name)}: other clients "
            f"changed it {ATTEMPTS_MAX} times in between; try again",
            resource_version=None if row is None else str(row.mod_revision),
        )


def _companion_changed_error(title: str) -> Conflict:
    return Conflict(f"{title} was not written: a key that belongs to it has changed; read it again")


def _resource_version(row: KeyValue) -> ResourceVersion:
    return ResourceVersion(row.mod_revision)


def _key_value_in(result: TxnResult) -> KeyValue | None:
    """Return the current key-value pair that a failed compare-and-swap read."""
    read = result.results[0]
    require(isinstance(read, RangeResult), "a failed swap returns a range")
    return read.kvs[0] if isinstance(read, RangeResult) and read.kvs else None
