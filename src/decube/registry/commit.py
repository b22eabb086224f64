"""Commit, the second stage of a write: the only code that builds an object's transaction.

One transaction stores or removes all objects of a commit, or none. It has, for each object:

    conditions   its key is unchanged, or for a create unused and in an active namespace;
                 its new addresses and ports are free; whatever admission has relied on
    writes       the object, in its storage version and within the size limit, an Event with its
                 lease; its reservations (`reservations.py`); the usage of its quotas (`quotas/`);
                 the run of a job that has asked for it (`run_writes.py`)

If a condition fails, the transaction reads the objects instead, and `conflicts.py` decides about
another attempt.
"""

from __future__ import annotations

from functools import partial
from itertools import starmap
from typing import TYPE_CHECKING

import msgspec

from decube.kit.cohorts import next_stage
from decube.kit.errors import require
from decube.kube.errors import StatusError
from decube.kube.metadata import namespace_of
from decube.registry.conflicts import ConflictRetrier, FailedAttempt
from decube.registry.full_store import update_unblocks_deletion, update_withdraws_access
from decube.registry.prepared import CommittedWrite
from decube.registry.quotas.enforcer import QuotaWrite
from decube.registry.reservations import (
    RESERVING_KINDS,
    plan_ip_and_port_release,
    plan_ip_and_port_release_if_unreadable,
    plan_ip_and_port_reservations,
)
from decube.registry.run_writes import LAST_RUN_WRITE_KEY, encode_run_write
from decube.registry.storage.rows import (
    encode_for_storage,
    encode_update_for_storage,
    encode_within_size_limit,
    name_in_use_error,
    read_row,
)
from decube.registry.storage.transactions import (
    NO_EXTRA_OPERATIONS,
    EventTtlLeaseManager,
    is_event_kind,
    stored_object_after_conflict,
)
from decube.registry.storage.versioned_store import (
    convert_to_storage_version,
    convert_written_object_for_response,
)
from decube.store.types import (
    NO_LEASE,
    Delete,
    KeyRange,
    Put,
    RangeRequest,
    Txn,
    has_revision,
    is_absent,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Sequence

    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.prepared import PreparedWrite
    from decube.registry.quotas.enforcer import QuotaEnforcer
    from decube.registry.storage.transactions import ExtraTxnOperations, NamespaceLifecycle
    from decube.registry.webhooks.conversion import CustomResourceConverter
    from decube.store.protocol import Store
    from decube.store.types import Compare, Operation, TxnResult

    _Encoded = Sequence[tuple[PreparedWrite, bytes]]
    """Writes, each with the value that it stores; empty if it stores none."""


class Committer:
    """Stores the prepared writes of a `Registry`."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        *,
        listers: ObjectLister | None,
        quotas: QuotaEnforcer,
        namespaces: NamespaceLifecycle,
    ) -> None:
        self._store = store
        self._listers = listers
        self._converter = None if listers is None else listers.converter
        self._quotas = quotas
        self._namespaces = namespaces
        self._event_leases = EventTtlLeaseManager(store, clock)
        self._retrier = ConflictRetrier(store, clock)

    def commit(self, writes: Sequence[PreparedWrite]) -> Awaitable[list[CommittedWrite]]:
        """Store all writes in one transaction, or none; see `Registry.commit`."""
        if len(writes) > 1:
            scopes = set(map(_scope_of_commit, writes))
            require(len(scopes) == 1, "the writes of a commit differ in kind, namespace or options")
        return self._retrier.write_with_retry_on_conflict(writes, self._attempt)

    async def _attempt(
        self, writes: Sequence[PreparedWrite]
    ) -> list[CommittedWrite] | FailedAttempt:
        """Convert, encode and send the writes once. It awaits only what a kind needs, for speed."""
        if not writes:
            return []
        first = writes[0]
        converter = self._converter if first.kind.has_conversion_webhook else None
        if converter is None:
            encoded = [(write, _encode(write, write.kind, write.new)) for write in writes]
        else:
            encoded = [(write, await _convert_and_encode(write, converter)) for write in writes]
        revision = 0
        if first.options.is_dry_run:
            await self._check_dry_run(writes, self._quota_charges(encoded))
        elif first.effect != "none" or any(write.effect != "none" for write in writes):
            charges = self._quota_charges(encoded)
            txn = await self._build_txn(encoded)
            await next_stage()
            result = await self._quotas.commit_with_quota_usage(self._store, txn, charges)
            self._update_caches(first, result)
            if not result.succeeded:
                return FailedAttempt(list(map(stored_object_after_conflict, result.results)))
            revision = result.revision
        committed = [_to_committed(write, value, revision) for write, value in encoded]
        if converter is None:
            return committed
        return [await _in_request_version(done, converter) for done in committed]

    def _quota_charges(self, encoded: _Encoded) -> list[QuotaWrite]:
        """Return what quotas are charged with. They never delay a deletion."""
        first, _ = encoded[0]
        if first.operation == "DELETE" or not self._quotas.may_limit(first.kind, first.new):
            return []
        if first.options.is_quota_exempt:
            self._quotas.require_room_for_exempt_object(first.kind, first.new)
            return []
        return [
            QuotaWrite(
                write.kind,
                write.new,
                write.old,
                size_bytes=len(value),
                old_size_bytes=0 if write.row is None else write.row.value_size,
                user=write.options.user,
            )
            for write, value in encoded
            if write.effect == "store"
        ]

    async def _check_dry_run(
        self, writes: Sequence[PreparedWrite], charges: Sequence[QuotaWrite]
    ) -> None:
        """Raise the `StatusError` with which the transaction would fail: a quota, a used name."""
        await self._quotas.check_dry_run_against_quotas(charges)
        for write in writes:
            if write.row is None and (existing := await read_row(self._store, write.key)):
                raise name_in_use_error(write.kind, existing)

    async def _build_txn(self, encoded: _Encoded) -> Txn:
        """Return the transaction without the quotas, whose queue adds them when its turn comes."""
        first, _ = encoded[0]
        compares: list[Compare] = []
        operations: list[Operation] = []
        reads: list[Operation] = []
        event_lease = NO_LEASE
        # An Event expires an hour after its last update. A full store grants no lease.
        if first.operation != "DELETE" and is_event_kind(first.kind):
            event_lease = await self._event_leases.get_or_grant_etcd_lease_if_event(first.kind)
        for write, value in encoded:
            key, row, extra = write.key, write.row, write.extra
            if row is None:
                _reject_resource_version_on_create(write)
            compares.append(is_absent(key) if row is None else has_revision(key, row.mod_revision))
            if write.effect == "store":
                operations.append(Put(key, value, event_lease or (row.lease if row else NO_LEASE)))
            elif write.effect == "remove":
                operations.append(Delete(KeyRange(key)))
            if write.kind in RESERVING_KINDS:
                extra += await self._reservations(write)
            compares += extra.compares
            operations += extra.writes
            reads.append(RangeRequest(range=KeyRange(key)))
        if (user := first.options.user) is not None and user.method == "run-token":
            record = encode_run_write(user, (write.key for write, _ in encoded))
            operations.append(Put(LAST_RUN_WRITE_KEY, record))
        if first.operation == "CREATE":
            compares += await self._namespaces.active_namespace_preconditions(
                first.kind, first.new["metadata"]
            )
        is_withdrawal = all(starmap(_withdraws_access, encoded))
        return Txn(
            compares=tuple(compares),
            success=tuple(operations),
            failure=tuple(reads),
            beyond_quota=is_withdrawal or all(starmap(_frees_space, encoded)),
            withdraws_access=is_withdrawal,
        )

    async def _reservations(self, write: PreparedWrite) -> ExtraTxnOperations:
        """Return the operations that reserve and release addresses, ports and pod CIDRs."""
        store, kind = self._store, write.kind
        if write.effect == "remove":
            if write.old is not None:
                return await plan_ip_and_port_release(store, kind, write.old)
            return await plan_ip_and_port_release_if_unreadable(store, kind.parse_key(write.key))
        if write.effect == "none" or write.operation == "DELETE":
            return NO_EXTRA_OPERATIONS
        return await plan_ip_and_port_reservations(store, kind, write.new, write.old)

    def _update_caches(self, write: PreparedWrite, result: TxnResult) -> None:
        """Make later reads wait for this revision, and forget a namespace that may have changed."""
        is_failed_create = write.operation == "CREATE" and not result.succeeded
        if is_failed_create:
            self._namespaces.invalidate_cached_namespace(namespace_of(write.new))
        # A client that is told that its name is taken expects to find that object.
        if self._listers is not None and (result.succeeded or is_failed_create):
            self._listers.record_write_revision(write.kind, result.revision)


def _encode(write: PreparedWrite, kind: ResourceKind, item: Object) -> bytes:
    """Return the value that a write stores, within the size limit. Raises `StatusError`."""
    if write.effect != "store":
        return b""
    if write.row is None:
        encode = partial(encode_for_storage, kind)
    else:
        encode = partial(encode_update_for_storage, kind, row=write.row, now=write.updated_at)
    if write.operation == "DELETE":  # An object at the limit needs a `deletionTimestamp` too.
        return encode(item)
    return encode_within_size_limit(encode, item, is_applied=write.options.is_applied)


async def _convert_and_encode(write: PreparedWrite, converter: CustomResourceConverter) -> bytes:
    if write.effect != "store":
        return b""
    return _encode(write, *await convert_to_storage_version(write.kind, write.new, converter))


def _to_committed(write: PreparedWrite, value: bytes, revision: int) -> CommittedWrite:
    if write.effect == "none":
        return CommittedWrite(write, write.new)
    if revision:
        write.new["metadata"]["resourceVersion"] = str(revision)
    if write.row is not None and write.new is write.old:  # It was removed as it was.
        value = write.row.value
    return CommittedWrite(write, write.new, revision, value)


async def _in_request_version(
    committed: CommittedWrite, converter: CustomResourceConverter
) -> CommittedWrite:
    """Convert a stored object back: as in Kubernetes, a response shows what the webhook kept."""
    if committed.write.effect != "store":
        return committed
    item = await convert_written_object_for_response(
        committed.write.kind, committed.obj, committed.stored_json, converter
    )
    return msgspec.structs.replace(committed, obj=item)


def _scope_of_commit(write: PreparedWrite) -> tuple[object, ...]:
    """Return what a commit checks only once, for its first write."""
    options = write.options
    namespace = namespace_of(write.new)
    return write.kind, namespace, write.operation, options.is_dry_run, options.is_quota_exempt


def _reject_resource_version_on_create(write: PreparedWrite) -> None:
    """In Kubernetes this is an error of the storage: it comes last, and not in a dry run."""
    if write.new["metadata"].get("resourceVersion", "") not in ("", "0"):
        message = "resourceVersion should not be set on objects to be created"
        raise StatusError("InternalError", message)


def _withdraws_access(write: PreparedWrite, value: bytes) -> bool:
    """Return whether a write only narrows a role or binding, which a full store should accept."""
    if write.row is None or write.operation == "DELETE" or write.effect != "store":
        return False
    return update_withdraws_access(write, len(value) - write.row.value_size)


def _frees_space(write: PreparedWrite, value: bytes) -> bool:
    """Return whether a write advances a deletion, so that a full store should accept it."""
    if write.row is None:
        return False
    if write.operation == "DELETE" or write.effect == "remove":
        return True
    return update_unblocks_deletion(write, len(value) - write.row.value_size)
