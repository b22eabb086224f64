"""The target: applies changes, several in each transaction and several transactions at a time.

Each transaction requires that the record is unchanged since this process wrote it. So a second
migration fails, and so does a transaction that arrives late, after its repetition and newer writes.
Changes of one call are to different keys, so their order does not matter. The record is written
last.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Compacted, Conflict, Denied, Invalid, TooLarge, Unavailable
from decube.kit.tasks import for_each_concurrently
from decube.model.reserved_keys import JOB_PREFIXES, JOB_REMNANT_PREFIXES, JOBS_PAUSED_KEY
from decube.pb.etcd import rpc_pb2 as rpc
from decube.store.migration.record import FILLER_KEY, RECORD_KEY, MigrationRecord
from decube.store.pages import has_rows
from decube.store.remote import methods
from decube.store.remote.errors import TOO_MANY_OPERATIONS
from decube.store.types import KeyRange, LeaseId, Put, RangeRequest, Revision

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.store.migration.source import KeyWrite
    from decube.store.remote import RemoteStore

# One of etcd's 128 operations writes the record or the filler key.
BATCH_KEYS_MAX: Final = 127
BATCH_BYTES_MAX: Final = 1024 * 1024
AT_ONCE: Final = 16
_KEYS_OF_JOBS: Final = (*JOB_PREFIXES, *JOB_REMNANT_PREFIXES)
_DEFINITIONS: Final = (
    b"/decube/jobs/",
    b"/decube/job-scripts/",
    b"/decube/job-secrets/",
    b"/decube/shared-secrets/",
)
"""A migration of only these starts nothing, so its target continues with its own jobs."""


class Target:
    """Writes to the target store. `revision` is the highest revision that it has returned."""

    def __init__(self, store: RemoteStore) -> None:
        self.store = store
        self.revision = 0
        self.written_at = 0
        """The revision of the last record, whose transaction was the last of its call."""
        self._has_paused_jobs = False
        # Reduced when the target has lower limits.
        self._keys_max = BATCH_KEYS_MAX
        self._bytes_max = BATCH_BYTES_MAX

    async def find_record(self) -> MigrationRecord | None:
        """Return the record of a migration to this target. Raises `Conflict` if it is damaged."""
        result = await self.store.range(RangeRequest(range=KeyRange(RECORD_KEY)))
        self.revision = max(self.revision, result.revision)
        if not result.kvs:
            self.written_at = 0
            return None
        self.written_at = result.kvs[0].mod_revision
        try:
            return msgspec.json.decode(result.kvs[0].value, type=MigrationRecord)
        except msgspec.DecodeError as error:
            raise Conflict(f"the key {RECORD_KEY.decode()} of the target is damaged") from error

    async def apply(self, changes: Sequence[KeyWrite], record: MigrationRecord) -> MigrationRecord:
        """Apply changes, then write the migration's checkpoint and return it."""
        may_pause = not (self._has_paused_jobs or record.to_prefix.startswith(_DEFINITIONS))
        if may_pause and any(key.startswith(_KEYS_OF_JOBS) for key, _, _ in changes):
            await self._send_changes([(JOBS_PAUSED_KEY, b"", 0)])
            self._has_paused_jobs = True
        batches = list(self._split_into_batches(changes))
        # The last batch shares its transaction with the record.
        last = batches.pop() if batches and len(batches[-1]) < self._keys_max else []
        await for_each_concurrently(batches, self._send_changes, at_once=AT_ONCE)
        record = msgspec.structs.replace(record, writes=record.writes + 1)
        await self._write_record(last, record)
        return record

    async def resume_jobs(self) -> None:
        """Let the target's servers run the jobs, which this or an earlier start may have paused."""
        with suppress(Denied):  # then it could not pause them either
            if await has_rows(self.store, KeyRange(JOBS_PAUSED_KEY), serializable=False):
                await self._send_changes([(JOBS_PAUSED_KEY, None, 0)])

    async def remove_record(self) -> None:
        """Delete the migration's own keys, which ends the migration."""
        request = self._build_guarded_txn([(RECORD_KEY, None, 0), (FILLER_KEY, None, 0)])
        await self.store.send(methods.RAW_TXN, request)

    async def compact(self) -> None:
        """Compact the target's history up to the last checkpoint."""
        with suppress(Compacted):
            await self.store.compact(Revision(self.written_at))

    async def raise_revision(self, count: int) -> None:
        """Raise the revision by a number, with writes that change no data.

        After a lost connection it is raised by less.
        """
        try:
            await self.store.put_repeatedly(FILLER_KEY, count)
        except Unavailable:
            # This put waits for the target, or reports why it is rejected.
            await self.store.put(Put(FILLER_KEY, b""))
        await self.find_record()

    def _split_into_batches(self, changes: Sequence[KeyWrite]) -> Iterator[Sequence[KeyWrite]]:
        start = size = 0
        for index, (key, value, _) in enumerate(changes):
            bytes_more = len(key) + len(value or b"")
            if index - start >= self._keys_max or (
                size + bytes_more > self._bytes_max and index > start
            ):
                yield changes[start:index]
                start, size = index, 0
            size += bytes_more
        if start < len(changes):
            yield changes[start:]

    async def _send_changes(self, batch: Sequence[KeyWrite]) -> None:
        """Send changes, in smaller transactions where the target has lower limits."""
        try:
            response = await self._send_with_marker_key(batch)
        except TooLarge:
            self._bytes_max = max(1, self._bytes_max // 2)
        except Invalid as error:
            if error.details.get("reason") != TOO_MANY_OPERATIONS:
                raise
            self._keys_max = max(1, min(self._keys_max, len(batch)) // 2)
        else:
            self.revision = max(self.revision, response.header.revision)
            if not response.succeeded:
                raise _concurrent_migration_error()
            return
        if len(batch) == 1:
            ((key, value, lease),) = batch
            await self._put_without_transaction(key, value or b"", lease)
            return
        middle = len(batch) // 2
        await self._send_changes(batch[:middle])
        await self._send_changes(batch[middle:])

    async def _send_with_marker_key(
        self, batch: Sequence[KeyWrite], *, alone: bytes = b""
    ) -> rpc.TxnResponse:
        """Send changes with a marker key, whose value names the oversized key `alone`."""
        request = self._build_guarded_txn([*batch, (FILLER_KEY, alone, 0)])
        return await self.store.send(methods.RAW_TXN, request)

    async def _put_without_transaction(self, key: bytes, value: bytes, lease: int) -> None:
        """Put a key that fits etcd's request limit only without the overhead of a transaction."""
        if not (await self._send_with_marker_key([], alone=key)).succeeded:
            raise _concurrent_migration_error()
        try:
            await self.store.put(Put(key, value, LeaseId(lease)))
        except TooLarge as error:
            raise TooLarge(
                f"the target does not accept the key {key.decode(errors='backslashreplace')} with"
                f" {len(value)} bytes: start it with a larger --max-request-bytes",
                limit_bytes=error.limit_bytes,
            ) from error

    async def _write_record(self, batch: Sequence[KeyWrite], record: MigrationRecord) -> None:
        value = msgspec.json.encode(record)
        request = self._build_guarded_txn([*batch, (RECORD_KEY, value, 0)])
        try:
            response = await self.store.send(methods.RAW_TXN, request)
        except TooLarge, Invalid:
            if not batch:
                raise
            await self._send_changes(batch)
            await self._write_record([], record)
            return
        if response.succeeded:
            self.written_at = response.header.revision
            self.revision = max(self.revision, self.written_at)
        elif await self.find_record() != record:
            # Otherwise the response to the first try was lost.
            raise _concurrent_migration_error()

    def _build_guarded_txn(self, changes: Sequence[KeyWrite]) -> rpc.TxnRequest:
        """Return a transaction that does nothing if another process changed the record.

        `changes` must include the record or the filler key; see `preflight.check_no_client_writes`.
        """
        request = rpc.TxnRequest()
        guard = request.compare.add()
        guard.key, guard.target, guard.mod_revision = RECORD_KEY, rpc.Compare.MOD, self.written_at
        add = request.success.add
        for key, value, lease in changes:
            if value is None:
                add().request_delete_range.key = key
                continue
            put = add().request_put
            put.key, put.value = key, value
            if lease:
                put.lease = lease
        return request


def _concurrent_migration_error() -> Conflict:
    return Conflict(
        "another process writes the record of this migration",
        hint="is `decube migrate` also running elsewhere? Start it again to continue",
    )
