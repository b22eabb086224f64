"""Creates, verifies and prunes backups periodically, on the leader's machine."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Final, TypeAlias

import structlog

from decube.etcd_clusters.backups.restore_tool import RestoreTool
from decube.kit.errors import DecubeError, Exhausted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.etcd_clusters.backups.manifest import Backup
    from decube.etcd_clusters.backups.service import BackupService
    from decube.etcd_clusters.backups.settings import BackupSettings
    from decube.etcd_clusters.machine.context import ManagerContext

# Called with the bytes transferred so far, and the expected total.
Progress: TypeAlias = "Callable[[int, int], None]"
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
        self._backup_problem = ""
        self._verify_problem = ""

    @property
    def problem(self) -> str:
        """Why the last backup or the last verification failed, or ""."""
        return self._backup_problem or self._verify_problem

    async def run(self) -> None:
        """Create, verify and prune backups while the local member is leader, until cancelled."""
        with suppress(DecubeError):  # The leader reports a broken location below.
            self.found_at_start = await self.backups.newest()
        if not self._interval_s:
            return
        while True:
            delay_s = min(self._interval_s, _LEADERSHIP_POLL_S)
            try:
                status = await self._context.local_status()
                if status is not None and status.is_leader:
                    delay_s = min(self._interval_s, _RETRY_S_MAX)
                    header = status.header
                    await self._ensure_current_backup(header.revision, f"{header.cluster_id:x}")
                    # Later errors must not cause more backups: they may not be deletable.
                    delay_s = self._interval_s
                    await self._verify_backup_if_due()
                    await self.backups.prune()
                elif status is not None and status.leader:
                    # The new leader verifies the backups, and reports its own result.
                    self._verify_problem = ""
                    self._next_verify_check_s = self._context.clock.monotonic_s()
                self._backup_problem = ""
            except DecubeError as error:
                if error.message != self._backup_problem:
                    _log.error("the backups failed", error=error.message, **error.details)
                self._backup_problem = error.message
            await self._context.clock.sleep(delay_s)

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
            await self.backups.prune()
            raise

    async def create(
        self, *, report: Progress = lambda _done, _total: None, url: str = ""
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
