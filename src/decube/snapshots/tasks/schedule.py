"""Creates snapshots on a schedule, deletes old ones, and removes the chunks of unfinished ones.

The location is the only state: the next snapshot is due one interval after the newest automatic one
there, even after restarts and if another server created it. A revision that already has a snapshot
gets no second one, unless that is damaged. A new location gets one at once, and so do backups of
applications.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import structlog

from decube.archives.index import UnfinishedChunks
from decube.archives.location.distributed import local_files_of
from decube.archives.location.earlier import CHANGE_DURATION, find_earlier_url
from decube.archives.schedule import JITTER, LeaderSchedule, jittered_delays
from decube.kit.backoff import BackoffPolicy
from decube.kit.clock import Clock, SystemClock
from decube.kit.disk_reserve import read_disk, spare_bytes
from decube.kit.errors import Closed, Conflict, DecubeError, NotLeader, require
from decube.kit.presence import path_exists
from decube.kit.retention import Periods
from decube.snapshots.retention import AFTER_BACKUPS, creation_time, expired_ids, ids_to_make_room
from decube.snapshots.service import SnapshotDraft, Snapshots

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from datetime import datetime

    from decube.snapshots.dependencies import DumpSource
    from decube.snapshots.manifest import Manifest

POLL_INTERVAL_S_MAX: Final = 30.0
"""The longest time until a new leader continues the schedule."""
RETRY_S_MIN: Final = 5.0
RETRY_S_MAX: Final = 600.0
CLEANUP_INTERVAL_S: Final = 3600.0
FIRST_DELAY_S: Final = 15.0
"""An installation has then created its first objects."""
BACKUPS_DELAY_S: Final = 3.0
"""Backups of several namespaces end close together, and share a snapshot."""
BACKUPS_INTERVAL_S_MIN: Final = 20.0
ABANDONED_AFTER_S: Final = 6 * 3600.0
"""How long the chunks of an unfinished snapshot stay unchanged before they are removed."""

_SYSTEM_CLOCK = SystemClock()
_log = structlog.get_logger("decube.snapshots")


@dataclass(frozen=True, slots=True, kw_only=True)
class SchedulePlan:
    """The interval between automatic snapshots, and how many of them to keep.

    Without an interval none are created. No other server writes to an `exclusive` location. A
    snapshot from before `location_changed_at` is no reason to leave the new location empty.
    `first_delay_s` returns when a store without any gets one; None for one interval.
    """

    interval_s: float | None
    retention_count: int = 10
    periods: Periods = Periods()  # noqa: RUF009 - immutable
    first_delay_s: Callable[[], float | None] = lambda: None
    exclusive: bool = False
    location_changed_at: datetime | None = None

    def __post_init__(self) -> None:
        """Check the values."""
        require(self.interval_s is None or self.interval_s > 0, "an interval must be above 0")
        require(self.retention_count > 0, "at least the newest snapshot must be kept")


class SnapshotSchedule:
    """Creates and prunes automatic snapshots while `leads` says that this server is the leader."""

    def __init__(
        self,
        service: Snapshots,
        source: DumpSource,
        plan: SchedulePlan,
        leads: Callable[[], bool] = lambda: True,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._service = service
        self._source = source
        self._plan = plan
        self._is_leader = leads
        self._clock = clock
        self._unfinished = UnfinishedChunks(
            service.index, clock, ABANDONED_AFTER_S, exclusive=plan.exclusive
        )
        self._started_at = clock.now()
        self._skipped_at: datetime | None = None
        interval_s = plan.interval_s or CLEANUP_INTERVAL_S
        self._interval_s = interval_s
        self._intervals = jittered_delays(interval_s)
        poll_s, retry_s = min(POLL_INTERVAL_S_MAX, interval_s), min(RETRY_S_MIN, interval_s)
        self._polls = jittered_delays(poll_s)
        retry = BackoffPolicy(initial_s=retry_s, max_s=min(RETRY_S_MAX, interval_s))
        self._schedule = LeaderSchedule(
            "snapshot schedule",
            self._run_round,
            leads=self._leads,
            poll_s=poll_s,
            retry=retry,
            clock=clock,
        )
        self._cleanup_due_s = clock.monotonic_s()
        self._has_new_backups = False
        self._followed_backups_s = -math.inf

    def use(self, plan: SchedulePlan) -> None:
        """Continue in a new location."""
        self._plan, self._skipped_at = plan, None
        self._schedule.request_round()

    def follow_backups(self) -> None:
        """Take a snapshot soon, so that the newest one knows a backup that has just ended."""
        self._has_new_backups = True
        rest_s = self._followed_backups_s + BACKUPS_INTERVAL_S_MIN - self._clock.monotonic_s()
        self._schedule.request_round(max(BACKUPS_DELAY_S, rest_s))

    async def run(self) -> None:
        """Run the schedule until it is cancelled or the server stops."""
        await self._schedule.run()

    async def _leads(self) -> bool:
        return self._is_leader()

    async def _run_round(self) -> float:
        """Remove unfinished snapshots and create a new one, if they are due."""
        if (now_s := self._clock.monotonic_s()) >= self._cleanup_due_s:
            self._cleanup_due_s = now_s + CLEANUP_INTERVAL_S
            await self._remove_unfinished_snapshots()
        return await self._create_snapshot_if_due()

    async def _create_snapshot_if_due(self) -> float:
        """Create a snapshot if it is due; return the time until the location is listed again."""
        if self._plan.interval_s is None:
            return CLEANUP_INTERVAL_S
        follows_backups, self._has_new_backups = self._has_new_backups, False
        try:
            return await self._create_unless_current(follows_backups=follows_backups)
        except DecubeError:
            self._has_new_backups |= follows_backups
            raise

    async def _create_unless_current(self, *, follows_backups: bool) -> float:
        try:
            status = await self._source.status()
            manual, automatic = await self._list_own(f"{status.cluster_id:016x}")
            remaining_s = await self._seconds_until_due(automatic)
        except Closed, NotLeader:
            raise
        except DecubeError:
            self._service.metrics.failed()  # The service counts the failures of a snapshot itself.
            raise
        # A jittered wait can end a little early.
        is_due = remaining_s <= min(self._interval_s * JITTER, self._early_s_max(automatic))
        if not is_due and not follows_backups:
            return self._wait_s(remaining_s)
        newest = self._newest_snapshot([*manual, *automatic])
        if newest is not None and await self._is_backup_of(newest, status.revision):
            self._service.metrics.skipped()
            self._skipped_at = self._clock.now()
            return self._intervals.next_delay_s()
        await self._make_room(automatic)
        try:
            metadata = {} if is_due else AFTER_BACKUPS
            draft = SnapshotDraft(kind="automatic", metadata=metadata, user="system:snapshots")
            created = await self._service.create(draft)
        except Conflict:  # A user is creating one.
            self._has_new_backups |= follows_backups
            return self._polls.next_delay_s()
        if follows_backups:
            self._followed_backups_s = self._clock.monotonic_s()
        automatic = [await self._service.index.get(created.id), *automatic]
        await self._delete_old_snapshots(self._ids_beyond_retention(automatic))
        return self._intervals.next_delay_s() if is_due else self._wait_s(remaining_s)

    def _early_s_max(self, automatic: Sequence[Manifest]) -> float:
        """Return by how much a snapshot may come early: the first one's delay has no jitter."""
        return math.inf if automatic or self._plan.first_delay_s() is None else 0.0

    def _wait_s(self, remaining_s: float) -> float:
        early_s = remaining_s - self._interval_s * JITTER
        return early_s + self._polls.next_delay_s() if early_s > 0 else remaining_s

    async def _list_own(self, cluster_id: str) -> tuple[list[Manifest], Sequence[Manifest]]:
        """Return this cluster's manual and automatic snapshots; others can share the location."""
        index, owner = self._service.index, self._service.owner
        listed = await index.all()
        self._service.metrics.listed(listed)
        manifests = [
            manifest
            for manifest in listed
            if manifest.cluster_id == cluster_id and not await self._is_of_original(manifest)
        ]
        manual = [manifest for manifest in manifests if manifest.kind == "manual"]
        automatic = [manifest for manifest in manifests if manifest.kind == "automatic"]
        return manual, (await owner.sort(index, automatic)).own if owner else automatic

    async def _make_room(self, automatic: Sequence[Manifest]) -> None:
        """Delete the oldest snapshots of a disk on which the next one would use the reserve."""
        index = self._service.index
        if (files := local_files_of(index.location)) is None:
            return

        def plan() -> list[str]:
            directory, damage_of = files.path(index.root), self._service.damaged.error_of
            here = [
                manifest
                for manifest in automatic
                if path_exists(files.path(index.folder(manifest.id))) and not damage_of(manifest.id)
            ]
            spare, free = spare_bytes(directory), read_disk(directory).free.size_bytes
            return ids_to_make_room(here, self._plan.retention_count, spare, free)

        with suppress(OSError):  # The snapshot then fails with a better message.
            if ids := await asyncio.to_thread(plan):
                _log.warning("old automatic snapshots make room on their disk", count=len(ids))
                await self._delete_old_snapshots(ids)

    async def _is_of_original(self, manifest: Manifest) -> bool:
        """Return whether a snapshot is of a machine that this one was copied from.

        That has the same cluster id, and still writes to the location that this one has left.
        """
        changed_at, index = self._plan.location_changed_at, self._service.index
        if changed_at is None or creation_time(manifest) <= changed_at + CHANGE_DURATION:
            return False
        return bool(await find_earlier_url(index.location, index.manifest_key(manifest.id)))

    async def _is_backup_of(self, manifest: Manifest, revision: int) -> bool:
        """Return whether a snapshot has this revision, all its chunks, and no known damage."""
        if manifest.etcd_revision != str(revision):
            return False
        if (changed_at := self._plan.location_changed_at) and creation_time(manifest) < changed_at:
            return False
        await self._service.damaged.check_chunk_sizes(manifest)
        return not self._service.damaged.error_of(manifest.id)

    def _ids_beyond_retention(self, automatic: Sequence[Manifest]) -> list[str]:
        """Return the snapshots that have expired. A damaged one displaces no intact one."""
        damaged = {m.id for m in automatic if self._service.damaged.error_of(m.id)}
        return expired_ids(automatic, self._plan.retention_count, self._plan.periods, damaged)

    async def _delete_old_snapshots(self, ids: Sequence[str]) -> None:
        """Delete old snapshots. The next run deletes those that are being read.

        Credentials for backups are often not allowed to delete. Then rules of the bucket do it, and
        the new snapshot still counts as completed.
        """
        for snapshot_id in ids:
            try:
                deleted = await self._service.delete(snapshot_id)
            except Conflict:
                continue
            except Closed, NotLeader:
                raise
            except DecubeError as error:
                _log.warning("old automatic snapshots stay", count=len(ids), error=error.message)
                return
            if deleted:
                _log.info("an old automatic snapshot was deleted", id=snapshot_id)

    def _newest_snapshot(self, manifests: Sequence[Manifest]) -> Manifest | None:
        """Return the newest snapshot, None without any.

        A time in the future comes from a wrong clock, here or on another server, and is ignored.
        """
        now = self._clock.now()
        past = [manifest for manifest in manifests if creation_time(manifest) <= now]
        return max(past, key=creation_time, default=None)

    async def _seconds_until_due(self, automatic: Sequence[Manifest]) -> float:
        """Return the time until the next snapshot is due, at most one interval."""
        now, index = self._clock.now(), self._service.index
        if self._skipped_at is None:
            last, first_delay_s = self._newest_snapshot(automatic), self._plan.first_delay_s()
            if last is None and first_delay_s is not None:
                uptime_s = max((now - self._started_at).total_seconds(), 0.0)
                return min(first_delay_s, self._interval_s) - uptime_s
            if last and await find_earlier_url(index.location, index.manifest_key(last.id)):
                return 0.0
        newest = self._newest_snapshot([m for m in automatic if m.metadata != AFTER_BACKUPS])
        timestamps = [self._started_at if newest is None else creation_time(newest)]
        if self._skipped_at is not None:
            timestamps.append(self._skipped_at)
        past = [timestamp for timestamp in timestamps if timestamp <= now]
        since = max(past, default=min(self._started_at, now))
        return min(self._interval_s - (now - since).total_seconds(), self._interval_s)

    async def _remove_unfinished_snapshots(self) -> None:
        """Remove unfinished snapshots. A failure must not prevent new ones."""
        try:
            removed = await self._unfinished.remove_abandoned(lambda: self._service.own_ids)
        except Closed, NotLeader:
            raise
        except DecubeError as error:
            _log.warning("chunks of unfinished snapshots stay", error=error.message)
            return
        if removed:
            _log.info("chunks of unfinished snapshots were removed", ids=list(removed))
