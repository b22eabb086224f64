"""Recovers the embedded store of a running server, after a restore in place or a promotion.

    pause the gate -> write `recovery.pending` -> replace the data or promote -> apply the plan
    -> remove the file -> resume

The file saves the replaced keys that the plan needs. If the server is killed in between, its next
start completes the recovery before the APIs open.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing, asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Final, Literal

import msgspec
import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Closed, DecubeError, Unavailable, system_reason
from decube.kit.files import replace_file_durably, sync_directory
from decube.kit.presence import path_exists
from decube.model.recovery import Consequence, Rollback, Rows
from decube.serving.part import Task
from decube.snapshots.dependencies import PreparedRestore
from decube.store.types import KeyRange, RangeRequest, Revision

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.daemon.backends.backend import Backend
    from decube.daemon.recovery.gate import GatedStore
    from decube.kit.crypto.encryption import Encryption
    from decube.snapshots.dependencies import Restore
    from decube.store.dumps import DumpPiece

PENDING_FILE: Final = "recovery.pending"
_RESULTS: Final = RangeRequest(range=KeyRange.prefix(b"/decube/finished-runs/"), limit=1)
_RETRIES: Final = BackoffPolicy(max_s=10.0)
_log = structlog.get_logger("decube.recovery")


async def open_recovery(
    settings: Settings, backend: Backend, gate: GatedStore, encryption: Encryption, directory: Path
) -> ServerRecovery:
    """Return the recovery of a server, after completing one that was interrupted."""
    clock = SystemClock()
    if backend.etcd is not None:
        from decube.daemon.recovery.etcd_timeline import EtcdTimeline  # noqa: PLC0415 - only etcd

        gate.timeline = EtcdTimeline(backend.etcd, settings, directory, encryption, clock)
    recovery = ServerRecovery(backend, gate, encryption, directory, clock)
    await recovery.finish_interrupted()
    if backend.replication is not None:
        backend.replication.recovering = recovery.promoting
    return recovery


class _PendingRecovery(msgspec.Struct, frozen=True):
    cause: Literal["restore", "promotion"]
    later: list[tuple[bytes, bytes]] | None = None


class ServerRecovery:
    """Runs the recovery around each restore or promotion of a server, one at a time.

    `gate` is the store for the parts that must not see data before its recovery.
    """

    def __init__(
        self,
        backend: Backend,
        gate: GatedStore,
        encryption: Encryption,
        directory: Path,
        clock: Clock,
    ) -> None:
        self._encryption = encryption
        self._backend = backend
        self._store = backend.own
        self.gate = gate
        self._file = directory / PENDING_FILE
        self._clock = clock
        self._finishing: asyncio.Task[list[Consequence]] | None = None

    def tasks(self, has_credentials: Callable[[], bool]) -> list[Task]:
        """Return the task that detects the restore of an etcd, if the store is one."""
        timeline = self.gate.timeline
        return (
            [] if timeline is None else [Task("timeline", partial(timeline.run, has_credentials))]
        )

    async def finish_interrupted(self) -> None:
        """Complete a recovery that a crash interrupted, if `recovery.pending` exists."""
        if not path_exists(self._file):
            return
        try:
            pending = msgspec.json.decode(self._file.read_bytes(), type=_PendingRecovery)
        except (msgspec.DecodeError, OSError) as error:
            _log.error("all unfinished runs are in doubt", file=str(self._file), error=str(error))
            pending = _PendingRecovery("restore")
        await self._repair_store(pending)

    async def preview(self, dump: AsyncIterator[bytes]) -> list[Consequence]:
        """Return how restoring a dump would affect job runs and credentials. Raises `Corrupt`."""
        from decube.daemon.recovery import planning  # noqa: PLC0415 - rarely needed

        restored = await planning.RowCollector(encryption=self._encryption).read_dump(dump)
        later = await planning.RowCollector(restored, self._encryption).read_store(self._store)
        rollback = self._make_rollback(restored, _PendingRecovery("restore", list(later.items())))
        return (await asyncio.to_thread(planning.plan_recovery, rollback)).consequences

    async def prepare(self, dump: AsyncIterator[bytes], *, is_own: bool) -> PreparedRestore:
        """Scan a dump for unfinished runs and etcd users before its restore. Raises `Corrupt`.

        The store keeps its own etcd users. It takes those of a foreign dump only if it requires
        none.
        """
        from decube.daemon.recovery import planning  # noqa: PLC0415 - rarely needed
        from decube.store.embedded.dump import scan_dump, strip_users_from_dump  # noqa: PLC0415

        runs: list[bytes] = []
        # The results of the snapshot's unfinished runs are gone once the data is replaced.
        has_results = bool((await self._store.range(_RESULTS)).kvs)
        users = await scan_dump(
            dump,
            lambda key, _: runs.append(key) if key.startswith(planning.RUNS) else None,
            KeyRange.prefix(planning.RUNS).end if has_results else b"",
        )
        keeps_users = users is not None and (is_own or self._backend.requires_users())
        consequences: list[Consequence] = []
        return PreparedRestore(
            around=lambda restore: (
                lambda pieces: self._restore_and_recover(restore, pieces, runs, consequences)
            ),
            rewrite=strip_users_from_dump if keeps_users else None,
            consequences=consequences,
        )

    async def _restore_and_recover(
        self,
        restore: Restore,
        pieces: AsyncIterator[DumpPiece],
        runs: Collection[bytes],
        consequences: list[Consequence],
    ) -> Revision:
        from decube.daemon.recovery import planning  # noqa: PLC0415 - rarely needed

        pending: list[_PendingRecovery] = []

        async def until_installed() -> AsyncGenerator[DumpPiece]:
            async for piece in pieces:
                yield piece
            # The store replaces its data after the last piece.
            await self.gate.pause()
            later = await planning.RowCollector(runs, self._encryption).read_store(self._store)
            pending.append(
                await self._write_pending_file(_PendingRecovery("restore", list(later.items())))
            )

        try:
            async with aclosing(until_installed()) as all_pieces:
                return await restore(all_pieces)
        finally:
            # Also after a failure or a cancellation: the data may have been replaced.
            consequences += await self._finish_recovery(pending[0] if pending else None)

    @asynccontextmanager
    async def promoting(self) -> AsyncIterator[None]:
        """Run a recovery around a promotion that may lose writes. Raises `Unavailable`."""
        pending = None
        try:
            await self.gate.pause()
            pending = await self._write_pending_file(_PendingRecovery("promotion"))
            yield
        finally:
            await self._finish_recovery(pending)

    async def _write_pending_file(self, pending: _PendingRecovery) -> _PendingRecovery:
        content = msgspec.json.encode(pending)
        try:
            await asyncio.to_thread(replace_file_durably, self._file, content)
        except OSError as error:
            raise Unavailable(f"cannot write {self._file}: {system_reason(error)}") from error
        return pending

    async def _finish_recovery(self, pending: _PendingRecovery | None) -> list[Consequence]:
        if pending is None:
            self.gate.resume()
            return []
        self._finishing = asyncio.create_task(self._recover_with_retries(pending), name="recovery")
        return await asyncio.shield(self._finishing)

    async def _recover_with_retries(self, pending: _PendingRecovery) -> list[Consequence]:
        """Retry the recovery until it succeeds. Meanwhile jobs and the Kubernetes API wait."""
        backoff = Backoff(_RETRIES)
        while True:
            try:
                consequences = await self._repair_store(pending)
            except Closed:
                return []  # the next start continues
            except DecubeError as error:
                _log.error("the store is not recovered yet", error=error.message)
                await backoff.pause()
            else:
                self.gate.resume()
                return consequences

    async def _repair_store(self, pending: _PendingRecovery) -> list[Consequence]:
        from decube.daemon.recovery import planning  # noqa: PLC0415 - rarely needed

        consequences: list[Consequence] = []
        # A standby has the data of its primary: the promotion failed, or another one followed.
        if not self._backend.is_standby():
            collector = planning.RowCollector(encryption=self._encryption)
            rows = await collector.read_store(self._store, only_jobs=pending.cause == "promotion")
            rollback = self._make_rollback(rows, pending)
            plan = await asyncio.to_thread(planning.plan_recovery, rollback)
            await planning.apply_plan(plan, self._backend.write_anyway or self._store.txn)
            planning.log_plan(plan)
            consequences = plan.consequences
            if (wait_s := plan.not_before_s - self._clock.unix_s()) > 0:
                await self._clock.sleep(min(wait_s, 1.0))
        self._file.unlink(missing_ok=True)
        # If the file came back after a power loss, it would undo later changes.
        await asyncio.to_thread(sync_directory, self._file.parent)
        return consequences

    def _make_rollback(self, restored: Rows, pending: _PendingRecovery) -> Rollback:
        return Rollback(
            restored=restored,
            now=self._clock.now(),
            later=None if pending.later is None else dict(pending.later),
            is_complete=pending.later is not None,
            cause=pending.cause,
        )
