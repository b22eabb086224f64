"""Restores a dump into an empty etcd, in resumable batches.

etcd cannot replace its contents in one step as our engine can. The keys are put in their order,
several in each transaction. The same transaction writes the position into a key of ours. A later
fill with the same dump continues after that position, and a second one at the same time fails a
compare on that key. The last transaction deletes the key: a store that has it is incomplete.

Leases are granted under their own ids and with their full TTL before the keys that use them, and
kept alive while the fill runs. Revisions are those of the new store.
"""

from __future__ import annotations

import asyncio
import base64
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.errors import (
    AlreadyExists,
    Conflict,
    DecubeError,
    Denied,
    Invalid,
    TooLarge,
    Unavailable,
)
from decube.kit.tasks import cancel_and_wait, for_each_concurrently
from decube.model.reserved_keys import JOB_PREFIXES, SERVER_SECRETS
from decube.pb.etcd import rpc_pb2 as rpc
from decube.store.dumps import decode_dump_items
from decube.store.remote import methods
from decube.store.remote.errors import TOO_MANY_OPERATIONS
from decube.store.renewals import wait_until_renewal_due
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    Delete,
    KeyRange,
    LeaseId,
    Put,
    RangeRequest,
    Txn,
    has_revision,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterable, Collection, Mapping

    from decube.kit.clock import Clock
    from decube.store.remote.store import RemoteStore
    from decube.store.types import KeyValue, Revision

PROGRESS_KEY: Final = b"/decube/restore-in-progress"
# One of etcd's 128 operations writes the position.
_FLAT_KEYS_MAX: Final = 127
# That limit counts the operations of a transaction plus those of its longest nested one.
_NESTED_KEYS_MAX: Final = 63
BATCH_KEYS_MAX: Final = 32 * _NESTED_KEYS_MAX
BATCH_BYTES_MAX: Final = 1 << 20
TRIES_MAX: Final = 8

_POSITION: Final = KeyRange(PROGRESS_KEY)
_EVERYTHING: Final = KeyRange(b"\0", b"\0")
_ABSENT: Final = 0
_NEVER: Final = Compare(_POSITION, CompareTarget.VERSION, CompareOperator.LESS, 0)
# The lease and the lengths in a put's message take less than this.
_PUT_OVERHEAD_BYTES_MAX: Final = 32
_BACKOFF: Final = BackoffPolicy(initial_s=0.2, max_s=5.0)
_SYSTEM_CLOCK: Final = SystemClock()


class RestoreProgress(msgspec.Struct, frozen=True):
    """The progress of a restore: all keys of the dump up to `last_key` (base64) are written."""

    image_sha256: str
    last_key: str = ""
    keys: int = 0


async def reject_partial_restore(store: RemoteStore) -> None:
    """Raise `Conflict` if a restore into the store has not finished."""
    if (await store.range(RangeRequest(range=_POSITION, serializable=True))).kvs:
        raise Conflict(
            "the store has only a part of a snapshot",
            hint="complete `decube snapshots restore` by running it again; to use "
            f"the store as it is, delete its key {PROGRESS_KEY.decode()}",
        )


async def check_largest_key_fits(store: RemoteStore, pieces: AsyncIterable[bytes]) -> None:
    """Check that etcd accepts the largest key of a dump. Writes nothing.

    Raises `TooLarge` with the key, and `Corrupt` for a damaged dump.
    """
    largest, largest_bytes = None, 0
    async with aclosing(decode_dump_items(pieces)) as items:
        async for item in items:
            match item:
                case ("put", (key, value, _, _, _, lease)) if (
                    len(key) + len(value) + _PUT_OVERHEAD_BYTES_MAX > largest_bytes
                ):
                    size = rpc.PutRequest(key=key, value=value, lease=lease).ByteSize()
                    if size > largest_bytes:
                        largest, largest_bytes = Put(key, value, LeaseId(lease)), size
    if largest is None:
        return
    probe = Txn(compares=(_NEVER,), success=(largest,))
    # As large as the put alone, whose conditions and operations take no space.
    excess = len(methods.TXN.encode(probe)) - largest_bytes
    shorter = msgspec.structs.replace(largest, value=largest.value[: -excess or None])
    try:
        await store.txn(Txn(compares=(_NEVER,), success=(shorter,)))
    except Denied:
        pass  # A key of jobs, which is left out.
    except TooLarge as error:
        name = largest.key.decode(errors="backslashreplace")
        raise TooLarge(
            f"the snapshot has a key that etcd does not accept: {name} with"
            f" {len(largest.value)} bytes; start etcd with a larger --max-request-bytes",
            limit_bytes=error.limit_bytes,
        ) from error


class RemoteRestore:
    """Restores one dump, identified by `image_sha256`, into an empty etcd.

    Keys in `omitted` and the servers' secrets are skipped. Keys in `replaced` get the given value,
    even if the dump lacks them; None skips one.
    """

    def __init__(
        self,
        store: RemoteStore,
        image_sha256: str,
        clock: Clock = _SYSTEM_CLOCK,
        *,
        omitted: Collection[bytes] = (),
        replaced: Mapping[bytes, bytes | None] | None = None,
    ) -> None:
        self.left_out = 0
        """The number of keys of jobs that the store denied."""
        self.omitted: dict[bytes, bytes] = {}
        """The values of the omitted keys."""
        self._omitted = omitted
        self._replaced = replaced or {}
        self._store = store
        self._clock = clock
        self._position = RestoreProgress(image_sha256)
        self._progress_revision: Revision | int = _ABSENT
        self._resumed_after = b""
        self._batch: list[Put] = []
        self._batch_bytes = 0
        self._may_nest = True
        # Reduced when etcd has lower limits.
        self._keys_max = BATCH_KEYS_MAX
        self._bytes_max = BATCH_BYTES_MAX
        self._ttls: dict[LeaseId, int] = {}

    async def fill(self, pieces: AsyncIterable[bytes]) -> int:
        """Write the dump into etcd, and return the number of keys in it. `finish` must follow.

        Raises `Conflict` for a store with other data or another fill, and `Corrupt` for a damaged
        dump: the store then has a part of it, and can be emptied.
        """
        await self.check_target()
        if not await self._may_write_every_key():
            # Older versions of etcd do not check permissions in nested transactions.
            self._may_nest, self._keys_max = False, _FLAT_KEYS_MAX
        if self._progress_revision == _ABSENT:
            await self._write_batch_once((), self._position)
        keep_alive_task = asyncio.create_task(self._keep_leases_alive(), name="fill-leases")
        try:
            async with aclosing(decode_dump_items(pieces)) as items:
                async for item in items:
                    await self._restore_dump_item(item)
            await self._flush_batch()
            # Last, so that an interrupted fill writes all of them again.
            for key, value in sorted(self._replaced.items()):
                if value is not None:
                    await self._add_to_batch(Put(key, value))
            await self._flush_batch()
        finally:
            await cancel_and_wait(keep_alive_task)
        return self._position.keys

    async def finish(self, *last: Put) -> None:
        """Mark the store as complete, atomically with the `last` keys. Raises `Conflict`."""
        await self._write_batch_once(last, None)

    async def check_target(self) -> None:
        """Load the position of an interrupted restore. Raises `Conflict` for any other data."""
        kv = await self._read_restore_progress()
        if kv is None:
            request = RangeRequest(range=_EVERYTHING, count_only=True)
            if count := (await self._store.range(request)).count:
                raise Conflict(
                    f"the store is not empty: it has {count} keys",
                    hint="fill a new one before a server uses it; existing data is never replaced",
                )
            return
        position = _decode_restore_progress(kv)
        if position is None or position.image_sha256 != self._position.image_sha256:
            raise Conflict(
                "the store has a part of another snapshot",
                hint="restore that snapshot to complete it, or empty the store, including"
                f" {PROGRESS_KEY.decode()}",
            )
        self._progress_revision, self._position = kv.mod_revision, position
        self._resumed_after = base64.b64decode(position.last_key)

    async def _may_write_every_key(self) -> bool:
        """Ask without writing: etcd also checks the permissions of a branch that it skips."""
        try:
            await self._store.txn(Txn(compares=(_NEVER,), success=(Delete(_EVERYTHING),)))
        except Denied, Unavailable:
            return False
        return True

    async def _restore_dump_item(self, item: Any) -> None:  # noqa: ANN401 - an item of the extension module
        match item:
            case ("lease", lease_id, ttl_s, _):
                await self._grant_lease(LeaseId(lease_id), ttl_s)
            case ("put", (key, value, *_)) if key in self._omitted:
                self.omitted[key] = value
            case ("put", (key, value, _, _, _, lease)) if key > self._resumed_after:
                # The first one is in the dump of a store that was being filled.
                if key == PROGRESS_KEY or key in SERVER_SECRETS or key in self._replaced:
                    return
                await self._add_to_batch(Put(key, value, LeaseId(lease)))

    async def _add_to_batch(self, put: Put) -> None:
        size = len(put.key) + len(put.value)
        full = len(self._batch) >= self._keys_max
        if self._batch and (full or self._batch_bytes + size > self._bytes_max):
            await self._flush_batch()
        self._batch.append(put)
        self._batch_bytes += size

    async def _flush_batch(self) -> None:
        puts = tuple(self._batch)
        self._batch, self._batch_bytes = [], 0
        if puts:
            await self._put_keys(puts)

    async def _put_keys(self, puts: tuple[Put, ...]) -> None:
        """Write keys and the restore's progress, splitting transactions that exceed limits."""
        last_key = base64.b64encode(max(puts[-1].key, self._last_restored_key)).decode()
        keys = self._position.keys + len(puts)
        position = RestoreProgress(self._position.image_sha256, last_key, keys)
        try:
            await self._write_batch_once(puts, position)
        except TooLarge:
            rejected_bytes = sum(len(put.key) + len(put.value) for put in puts)
            self._bytes_max = min(self._bytes_max, rejected_bytes // 2)
        except Denied:
            kept = tuple(put for put in puts if not put.key.startswith(JOB_PREFIXES))
            if len(kept) == len(puts):
                raise
            self.left_out += len(puts) - len(kept)
            await self._write_batch_once(kept, position)
            return
        except Invalid as error:
            if error.details.get("reason") != TOO_MANY_OPERATIONS:
                raise
            self._keys_max = max(1, len(puts) // 2)
        else:
            return
        if len(puts) == 1:
            # The key fits only without the position. An interrupted fill writes it twice.
            await self._put_without_transaction(puts[0])
            await self._write_batch_once((), position)
            return
        middle = (len(puts) + 1) // 2
        while puts:
            count = min(middle, self._keys_max)
            await self._put_keys(puts[:count])
            puts = puts[count:]

    @property
    def _last_restored_key(self) -> bytes:
        return base64.b64decode(self._position.last_key)

    async def _put_without_transaction(self, put: Put) -> None:
        backoff = Backoff(_BACKOFF, clock=self._clock)
        while True:
            try:
                await self._store.put(put)
            except Unavailable:
                if backoff.failures + 1 >= TRIES_MAX:
                    raise
                await backoff.pause()
            else:
                return

    async def _write_batch_once(
        self, puts: tuple[Put, ...], position: RestoreProgress | None
    ) -> None:
        """Write a batch exactly once: after a lost response, the progress key has the outcome."""
        operation = (
            Delete(_POSITION)
            if position is None
            else Put(PROGRESS_KEY, msgspec.json.encode(position))
        )
        unchanged = has_revision(PROGRESS_KEY, int(self._progress_revision))
        writes = _nest_puts(puts) if self._may_nest else puts
        request = Txn(compares=(unchanged,), success=(*writes, operation))
        backoff = Backoff(_BACKOFF, clock=self._clock)
        while True:
            try:
                result = await self._store.txn(request)
            except Unavailable:
                if backoff.failures + 1 >= TRIES_MAX:
                    raise
                await backoff.pause()
                continue
            if result.succeeded:
                self._progress_revision = result.revision
            elif not backoff.failures or not await self._was_batch_written(position):
                raise Conflict("another process fills or changes the store at the same time")
            self._position = position or self._position
            return

    async def _was_batch_written(self, position: RestoreProgress | None) -> bool:
        """Return whether an attempt whose response was lost was executed."""
        kv = await self._read_restore_progress()
        self._progress_revision = _ABSENT if kv is None else kv.mod_revision
        return (kv and _decode_restore_progress(kv)) == position

    async def _grant_lease(self, lease_id: LeaseId, ttl_s: int) -> None:
        try:
            await self._store.lease_grant(ttl_s, lease_id)
        except AlreadyExists:
            await self._store.lease_keep_alive(lease_id)
        self._ttls[lease_id] = ttl_s

    async def _keep_leases_alive(self) -> None:
        """Keep the granted leases alive until their keys are written."""

        async def renew(lease_id: LeaseId) -> None:
            # The next round tries again; a put reports a lease that has ended.
            with suppress(DecubeError):
                await self._store.lease_keep_alive(lease_id)

        while True:
            await wait_until_renewal_due(self._ttls, self._clock)
            await for_each_concurrently(tuple(self._ttls), renew)

    async def _read_restore_progress(self) -> KeyValue | None:
        kvs = (await self._store.range(RangeRequest(range=_POSITION))).kvs
        return kvs[0] if kvs else None


def _nest_puts(puts: tuple[Put, ...]) -> tuple[Put | Txn, ...]:
    """Group many puts into nested transactions, so that one request can have all of them."""
    if len(puts) <= _NESTED_KEYS_MAX:
        return puts
    starts = range(0, len(puts), _NESTED_KEYS_MAX)
    return tuple(Txn(success=puts[start : start + _NESTED_KEYS_MAX]) for start in starts)


def _decode_restore_progress(kv: KeyValue) -> RestoreProgress | None:
    try:
        return msgspec.json.decode(kv.value, type=RestoreProgress)
    except msgspec.DecodeError:
        return None
