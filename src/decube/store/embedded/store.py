"""The store in this process: an asyncio interface to the engine in the extension module.

Writes are queued with a ticket. The loop wakes up once per group commit for all its results. Reads
of one key take microseconds and run on the loop; ranges run on two threads. Their results become
Python objects page by page, so a long list does not block the loop. Cancelling a call abandons only
the result: the write may still happen.
"""

from __future__ import annotations

import asyncio
import itertools
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Self, TypeVarTuple

from decube import _native
from decube.kit.errors import Closed, Exhausted, NotFound
from decube.kit.flusher import Flusher
from decube.kit.version import product_version
from decube.store.embedded.dump import EmbeddedDump, install_dump
from decube.store.embedded.errors import translate
from decube.store.embedded.listener import EtcdListener
from decube.store.embedded.replication import Replication
from decube.store.embedded.watch import EmbeddedWatch
from decube.store.types import (
    NO_LEASE,
    NOSPACE,
    Alarm,
    LeaseGrant,
    LeaseId,
    LeaseStatus,
    RangeResult,
    Revision,
    StoreStatus,
    lease_not_found_error,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterable, AsyncIterator, Callable, Mapping

    from decube.store.dumps import DumpPiece
    from decube.store.embedded.options import EmbeddedOptions, EtcdListenerOptions
    from decube.store.embedded.replication import ReplicationOptions
    from decube.store.embedded.users import EtcdUsers
    from decube.store.protocol import StoreDump, Watch
    from decube.store.types import KeyValue, RangeRequest, Txn, TxnResult, WatchRequest

Ts = TypeVarTuple("Ts")

RANGE_THREADS = 2
RANGES_WAITING_MAX = 1_000
PAGE_RECORDS = 1_000
_SMALL_VALUES_PER_BATCH = 8
_SMALL_BYTES = 16 * 1024


class EmbeddedStore:
    """A `Store` in this process. Only the event loop that opened it may use it."""

    def __init__(self, engine: _native.Engine, options: EmbeddedOptions) -> None:
        self.backend = options.backend
        self._engine = engine
        self._options = options
        self._loop = asyncio.get_running_loop()
        self._tickets = itertools.count(1)
        self._pending: dict[int, asyncio.Future[Any]] = {}
        self._flusher = Flusher(engine.flush)
        self._watches: dict[int, EmbeddedWatch] = {}
        self._progress: asyncio.TimerHandle | None = None
        self._threads = ThreadPoolExecutor(RANGE_THREADS, thread_name_prefix="decube-range")
        self._ranges_waiting = 0
        self._closing: asyncio.Task[None] | None = None
        self._loop.add_reader(engine.fileno(), self._dispatch_results)

    @classmethod
    async def open(cls, options: EmbeddedOptions) -> Self:
        """Open the store and recover its log.

        Raises `Unavailable` (`reason` `locked`: another process has it), `Denied` or `Exhausted`
        (the directory cannot be written), `Corrupt`, and `Unimplemented` for a newer format.
        """
        opening = asyncio.get_running_loop().run_in_executor(None, _native.Engine.open, options)
        try:
            return cls(await asyncio.shield(opening), options)
        except _native.StoreError as error:
            raise translate(error) from None
        except asyncio.CancelledError:
            # The thread cannot be cancelled. Wait for it, to release the directory.
            engine = await opening
            await asyncio.to_thread(engine.close)
            raise

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read keys; see `Store.range`."""
        try:
            if not request.range.end:
                return self._engine.range(request)
            return await self._read_in_thread(request)
        except _native.StoreError as error:
            raise translate(error) from None

    async def _read_in_thread(self, request: RangeRequest) -> RangeResult:
        if self._ranges_waiting >= RANGES_WAITING_MAX:
            raise Exhausted("too many ranges are being read", reason="overload")
        self._require_open()
        self._ranges_waiting += 1
        reading = self._loop.run_in_executor(self._threads, self._engine.range_in_pages, request)
        reading.add_done_callback(self._on_range_read_done)
        result = await reading
        if request.bytes_max:
            return _limit_range_to_bytes(result, request.bytes_max)
        kvs = result.take(PAGE_RECORDS)
        if len(kvs) == PAGE_RECORDS:
            pages = [kvs]
            while page := result.take(PAGE_RECORDS):
                await asyncio.sleep(0)
                pages.append(page)
            kvs = tuple(itertools.chain.from_iterable(pages))
        return RangeResult(Revision(result.revision), kvs, result.count, result.more)

    async def txn(self, request: Txn, *, beyond_quota: bool = False) -> TxnResult:
        """Evaluate a transaction; see `Store.txn` and `Txn.beyond_quota`."""
        beyond_quota = beyond_quota or request.beyond_quota
        result: TxnResult = await self._submit(self._engine.submit_txn, request, beyond_quota)
        return result

    @asynccontextmanager
    async def watch(self, request: WatchRequest) -> AsyncIterator[Watch]:
        """Open a watch; see `Store.watch`."""
        keys = request.range
        try:
            native = self._engine.watch(keys.key, keys.end, request.start_revision, request.prev_kv)
        except _native.StoreError as error:
            raise translate(error) from None
        watch = EmbeddedWatch(native, request)
        self._watches[watch.id] = watch
        if self._progress is None:
            self._schedule_progress_notifications()
        try:
            yield watch
        finally:
            del self._watches[watch.id]
            watch.close()

    async def lease_grant(self, ttl_s: int, lease_id: LeaseId | None = None) -> LeaseGrant:
        """Grant a lease; see `Store.lease_grant`."""
        requested_id = lease_id or NO_LEASE
        granted = await self._submit(self._engine.submit_lease_grant, requested_id, ttl_s)
        return LeaseGrant(*granted)

    async def lease_keep_alive(self, lease_id: LeaseId) -> int:
        """Renew a lease; see `Store.lease_keep_alive`."""
        ttl_s: int = await self._submit(self._engine.submit_lease_keep_alive, lease_id)
        if ttl_s <= 0:
            raise lease_not_found_error(lease_id)
        return ttl_s

    async def lease_revoke(self, lease_id: LeaseId) -> Revision:
        """End a lease; see `Store.lease_revoke`."""
        try:
            return Revision(await self._submit(self._engine.submit_lease_revoke, lease_id))
        except NotFound as error:
            raise lease_not_found_error(lease_id) from error

    async def lease_status(self, lease_id: LeaseId, *, with_keys: bool = False) -> LeaseStatus:
        """Read the state of a lease; see `Store.lease_status`."""
        try:
            remaining_s, granted_s, keys = self._engine.lease_status(lease_id, with_keys)
        except _native.StoreError as error:
            failure = translate(error)
            raise (
                lease_not_found_error(lease_id) if isinstance(failure, NotFound) else failure
            ) from None
        return LeaseStatus(lease_id, remaining_s, granted_s, tuple(keys))

    async def leases(self) -> tuple[LeaseId, ...]:
        """List all live leases, in order."""
        try:
            return tuple(map(LeaseId, self._engine.leases()))
        except _native.StoreError as error:
            raise translate(error) from None

    def start_leases(self) -> None:
        """Start the expiry timers of leases, if opened with `leases_wait`. Idempotent."""
        try:
            self._engine.start_leases()
        except _native.StoreError as error:
            raise translate(error) from None

    async def compact(self, revision: Revision, *, physical: bool = False) -> None:
        """Remove history; see `Store.compact`. With `physical`, wait until its space is free."""
        await self._submit(self._engine.submit_compact, revision)
        if physical:
            await self._submit(self._engine.notify_when_freed, revision)

    async def alarms(self) -> tuple[Alarm, ...]:
        """List the alarms that are raised. CORRUPT cannot be."""
        try:
            return tuple(Alarm(member, NOSPACE) for member in self._engine.no_space_alarms())
        except _native.StoreError as error:
            raise translate(error) from None

    async def disarm(self, alarm: Alarm) -> None:
        """Disarm an alarm, if it is raised."""
        if alarm.name == NOSPACE:
            await self._submit(self._engine.submit_disarm, alarm.member_id)

    @asynccontextmanager
    async def dump(self, *, history: bool = False) -> AsyncIterator[StoreDump]:
        """Open a dump; see `Store.dump`."""
        try:
            dump = EmbeddedDump(await asyncio.to_thread(self._engine.open_dump, history))
        except _native.StoreError as error:
            raise translate(error) from None
        try:
            yield dump
        finally:
            await dump.close()

    async def restore(self, pieces: AsyncIterable[DumpPiece]) -> Revision:
        """Replace the data by that of a dump and return the store's new revision.

        It is above all earlier revisions, which count as compacted, so watches end. Nothing changes
        before the whole dump is read and valid, or if this is cancelled before. Raises `Corrupt`,
        `Unimplemented` for a newer format, `Exhausted` and `Denied` if it cannot be written,
        `NotLeader` on a standby, and the errors of `pieces`.
        """
        try:
            return await install_dump(self._engine, "restore", pieces)
        except _native.StoreError as error:
            raise translate(error) from None

    async def replace_users(self, users: EtcdUsers) -> None:
        """Replace the users and roles of the etcd port. Nothing validates them."""
        settings, roles = (users.is_enabled, users.revision), list(users.roles.items())
        await self._submit(self._engine.submit_users, settings, list(users.users.values()), roles)

    def peer_auth_token(self) -> str | None:
        """Return the token that authenticates this server to its peers while etcd auth is on."""
        return self._engine.server_proof()

    async def status(self) -> StoreStatus:
        """Return the store's version, revision, size and ids."""
        stats = self.statistics()
        return StoreStatus(
            backend=self.backend,
            program=f"DeCube {product_version()}",
            version=product_version(),
            revision=Revision(stats["revision"]),
            db_size_bytes=stats["db_size_bytes"],
            db_size_in_use_bytes=stats["db_size_in_use_bytes"],
            cluster_id=stats["cluster_id"],
            member_id=stats["member_id"],
            term=stats["term"],
        )

    def statistics(self) -> Mapping[str, int]:
        """Return the engine's counters and gauges by name, for metrics."""
        try:
            return self._engine.status()
        except _native.StoreError as error:
            raise translate(error) from None

    def is_primary(self) -> bool:
        """Return whether the store has the role of a primary, which it keeps across restarts."""
        try:
            return self._engine.is_primary()
        except _native.StoreError as error:
            raise translate(error) from None

    def storage_errors(self) -> tuple[str | None, str | None]:
        """Return why writes are rejected, and the last checkpoint or log cleanup error."""
        try:
            return self._engine.troubles()
        except _native.StoreError as error:
            raise translate(error) from None

    async def replicate(self, options: ReplicationOptions) -> Replication:
        """Start replication, before the etcd port is open; see `Replication.start`."""
        return await Replication.start(self._engine, options)

    async def serve_etcd(self, options: EtcdListenerOptions) -> EtcdListener:
        """Open the etcd port, which runs on threads of the Rust core.

        Raises `Unavailable` (`reason` `address_in_use`) and `Denied` if the address cannot be used,
        and `Invalid` for unusable certificates.
        """
        try:
            listener = await asyncio.to_thread(self._engine.serve_etcd, options)
        except _native.StoreError as error:
            raise translate(error) from None
        return EtcdListener(listener)

    async def close(self) -> None:
        """Finish queued writes, end the watches and release the directory."""
        if self._closing is None:
            self._closing = self._loop.create_task(self._close_engine(), name="decube store close")
        # Closing continues if the caller is cancelled.
        await asyncio.shield(self._closing)

    async def _close_engine(self) -> None:
        self._engine.flush()
        await asyncio.to_thread(self._engine.close)
        self._dispatch_results()
        self._loop.remove_reader(self._engine.fileno())
        closed = Closed("the store was closed")
        for future in self._pending.values():
            if not future.done():
                future.set_exception(closed)
        for watch in tuple(self._watches.values()):
            watch.close(closed)
        self._threads.shutdown(wait=False)

    def _schedule_progress_notifications(self) -> None:
        interval_s = self._options.watch_progress_interval_s
        self._progress = self._loop.call_later(interval_s, self._send_progress_notifications)

    def _send_progress_notifications(self) -> None:
        """Send progress notifications to all idle watches at once, to save wakeups."""
        self._progress = None
        for watch in self._watches.values():
            watch.report_progress()
        if self._watches:
            self._schedule_progress_notifications()

    def _on_range_read_done(self, _reading: asyncio.Future[_native.RangePages]) -> None:
        self._ranges_waiting -= 1

    def _submit(self, submit: Callable[[int, *Ts], None], *arguments: *Ts) -> asyncio.Future[Any]:
        """Queue a command and return its result. Cancelling does not withdraw the command.

        The commands of one loop iteration share a wake-up of the writer, and its sync.
        """
        ticket = next(self._tickets)
        try:
            submit(ticket, *arguments)
        except _native.StoreError as error:
            raise translate(error) from None
        self._flusher.flush_soon()
        result = self._pending[ticket] = self._loop.create_future()
        return result

    def _dispatch_results(self) -> None:
        """Deliver the results of a group commit, and wake the watches that have events."""
        results, ready = self._engine.take()
        for ticket, result in results:
            future = self._pending.pop(ticket)
            if future.done():
                continue
            if isinstance(result, _native.StoreError):
                future.set_exception(translate(result))
            else:
                future.set_result(result)
        for watch_id in ready:
            watch = self._watches.get(watch_id)
            if watch is not None:
                watch.wake()

    def _require_open(self) -> None:
        if self._closing is not None:
            raise Closed("the store is closed")


def _limit_range_to_bytes(result: _native.RangePages, bytes_max: int) -> RangeResult:
    """Take key-values from a range result until their values add up to `bytes_max`."""
    kvs: list[KeyValue] = []
    size = 0
    while size < bytes_max:
        batch_size = _SMALL_VALUES_PER_BATCH if size < _SMALL_BYTES * len(kvs) else 1
        batch = result.take(batch_size)
        if not batch:
            break
        kvs += batch
        size += sum(len(row.value) for row in batch)
    revision, count = Revision(result.revision), result.count
    return RangeResult(revision, tuple(kvs), count, more=len(kvs) < count)
