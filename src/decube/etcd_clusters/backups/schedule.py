"""Creates, verifies and prunes backups periodically, on the leader's machine."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Final

import structlog

from decube.archives.schedule import JITTER, LeaderSchedule
from decube.etcd_clusters.backups.restore_tool import RestoreTool
from decube.kit.backoff import BackoffPolicy
from decube.kit.errors import DecubeError, Exhausted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.etcd_clusters.backups.manifest import Backup
    from decube.etcd_clusters.backups.service import BackupService, BackupStore
    from decube.etcd_clusters.backups.settings import BackupSettings
    from decube.etcd_clusters.etcd_api.messages import StatusResponse
    from decube.etcd_clusters.machine.context import ManagerContext

# Called with the bytes transferred so far, and the expected total.
type Progress = Callable[[int, int], None]
_RETRY_S_MAX: Final = 60.0
# A test restore costs as much as a real one.
_VERIFY_RETRY_S: Final = 3600.0
# A new leader creates a backup soon: the earlier ones can be lost with the old leader's disk.
_LEADERSHIP_POLL_S: Final = 2.0
_log = structlog.get_logger("decube.cluster")


class BackupSchedule:
    """Creates a manager's backups, on a schedule and on request.

    `last` is the newest known backup, and `last_verified` the newest that passed a test restore.
    """

    def __init__(
        self, context: ManagerContext, backups: BackupService, settings: BackupSettings
    ) -> None:
        self._context = context
        self.backups = backups
        self._interval_s = settings.interval.seconds
        self._verify_interval_s = settings.verify_interval.seconds
        self._next_verify_check_s = context.clock.monotonic_s()
        self._create_lock = asyncio.Lock()
        self.last: Backup | None = None
        self.found_at_start: Backup | None = None
        """Only for the status: by now it may be outdated or pruned."""
        self.last_verified: Backup | None = None
        self._prune_problem = ""
        self._verify_problem = ""
        self._status: StatusResponse | None = None
        self._is_leader = False
        self._store: BackupStore | None = None
        retry_s = min(self._interval_s, _RETRY_S_MAX) or _RETRY_S_MAX
        self._schedule = LeaderSchedule(
            "backups",
            self._run_round,
            leads=self._leads,
            poll_s=min(retry_s, _LEADERSHIP_POLL_S),
            retry=BackoffPolicy(initial_s=retry_s, max_s=retry_s, jitter=JITTER),
            clock=context.clock,
        )

    @property
    def problem(self) -> str:
        """Why the last backup or the last verification failed, or ""."""
        return self._schedule.problem or self._prune_problem or self._verify_problem

    async def run(self) -> None:
        """Create, verify and prune backups while the local member is leader, until cancelled."""
        with suppress(DecubeError):  # The leader reports a broken location below.
            self.found_at_start = await self.backups.newest()
        if self._interval_s:
            await self._schedule.run()

    async def _leads(self) -> bool:
        """Return whether the local member is the leader, and notice a new, empty location."""
        status = self._status = await self._context.local_status()
        if status is not None:  # One missed response of the leader must not cause a backup.
            self._is_leader = status.is_leader
        if status is not None and status.leader and not status.is_leader:
            # The new leader verifies the backups, and reports its own result.
            self._verify_problem = self._prune_problem = ""
            self._next_verify_check_s = self._context.clock.monotonic_s()
        with suppress(DecubeError):  # A round reports a location that cannot be opened.
            if self._store is not None and self.backups.store is not self._store:
                self._store = None
                self._schedule.request_round()
        return self._is_leader

    async def _run_round(self) -> float:
        if (status := self._status) is None:
            return _LEADERSHIP_POLL_S
        self._store, cluster_id = self.backups.store, f"{status.header.cluster_id:x}"
        await self._ensure_current_backup(status.header.revision, cluster_id)
        await self._verify_backup_if_due()
        try:
            await self.backups.prune(cluster_id)
        except DecubeError as error:  # An early retry would add backups that may not be deletable.
            if error.message != self._prune_problem:
                _log.error("the backups failed", error=error.message, **error.details)
            self._prune_problem = error.message
        else:
            self._prune_problem = ""
        return self._interval_s

    async def _ensure_current_backup(self, revision: int, cluster_id: str) -> None:
        """Create a backup, unless the location has an undamaged one of the current revision."""
        # A search reads all manifests, and after new writes it would rarely find one.
        if self.last is None or self.last.revision == revision:
            with suppress(DecubeError):  # Unreadable backups are a reason for a new one.
                if backup := await self.backups.find_intact(revision, cluster_id):
                    self.last = backup
                    return
        try:
            await self.create()
        except Exhausted:
            await self.backups.prune(cluster_id)
            raise

    async def create(
        self, *, report: Progress = lambda _done, _total: None, url: str = "", manual: bool = False
    ) -> Backup:
        """Back up the local member, or the etcd at `url`. Needs no quorum.

        `report` is called with the progress.
        """
        context = self._context
        url = url or context.options.local_url
        async with self._create_lock:
            # Read only now, because the revision must be that of the snapshot.
            status = await context.etcd.status(url)
            header = status.header
            self.last = await self.backups.create(
                _stream_with_progress(context.etcd.snapshot(url), status.db_size, report),
                revision=header.revision,
                cluster_id=f"{header.cluster_id:x}",
                etcd_version=status.version,
                manual=manual,
            )
        _log.info("created a backup", id=self.last.id, revision=self.last.revision)
        return self.last

    async def _verify_backup_if_due(self) -> None:
        """Verify a backup if that is due. A failure is a `problem` until a verification passes."""
        clock = self._context.clock
        if not self._verify_interval_s or clock.monotonic_s() < self._next_verify_check_s:
            return
        try:
            await self._verify_newest_backup()
        except DecubeError as error:
            if error.message != self._verify_problem:
                _log.error("the backups failed", error=error.message, **error.details)
            self._verify_problem = error.message
        else:
            self._verify_problem = ""
            self._postpone_verification()

    def _postpone_verification(self) -> None:
        delay_s = min(self._verify_interval_s, _VERIFY_RETRY_S)
        self._next_verify_check_s = self._context.clock.monotonic_s() + delay_s

    async def _verify_newest_backup(self) -> None:
        """Test-restore the newest backup, unless one was verified within the interval.

        A new cluster does so at once, which shows whether this machine can restore backups.
        """
        backups = await self.backups.list()
        self.last_verified = next((backup for backup in backups if backup.verified), None)
        due_at = self._context.clock.now() - timedelta(seconds=self._verify_interval_s)
        if self.last_verified is not None and self.last_verified.created_at > due_at:
            return
        newest = await self.backups.newest()
        if newest is not None:
            tool = await asyncio.to_thread(RestoreTool.find, self._context.binary.path)
            # Also if it fails. Only the search for the tool is cheap enough for every round.
            self._postpone_verification()
            await self.backups.verify(newest, tool)
            self.last_verified = newest


async def _stream_with_progress(
    pieces: AsyncIterator[bytes], total: int, report: Progress
) -> AsyncIterator[bytes]:
    done = 0
    async for piece in pieces:
        done += len(piece)
        report(done, total)
        yield piece
