"""Creates snapshots on a schedule, deletes old ones, and removes the chunks of unfinished ones.

The location is the only state: the next snapshot is due one interval after the newest automatic one
there, even after restarts and if another server created it. A revision that already has a snapshot
gets no second one, unless that is damaged. Only the leader runs the schedule. Waits have jitter, so
that servers that started together do not act together. Failures are logged and repeated with
backoff.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Final

import structlog

from decube.archives.index import UnfinishedChunks
from decube.archives.location.earlier import CHANGE_DURATION, find_earlier_url
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Closed, Conflict, DecubeError, NotLeader, require
from decube.snapshots.service import SnapshotDraft, Snapshots

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.snapshots.dependencies import DumpSource
    from decube.snapshots.manifest import Manifest

POLL_INTERVAL_S_MAX: Final = 30.0
"""The longest time until a new leader continues the schedule."""
JITTER: Final = 0.1
RETRY_S_MIN: Final = 5.0
RETRY_S_MAX: Final = 600.0
CLEANUP_INTERVAL_S: Final = 3600.0
ABANDONED_AFTER_S: Final = 6 * 3600.0
"""How long the chunks of an unfinished snapshot stay unchanged before they are removed."""

_SYSTEM_CLOCK = SystemClock()
_log = structlog.get_logger("decube.snapshots")


@dataclass(frozen=True, slots=True, kw_only=True)
class SchedulePlan:
    """The interval between automatic snapshots, and how many of them to keep.

    Without an interval none are created. No other server writes to an `exclusive` location. A
    snapshot from before `location_changed_at` is no reason to leave the new location empty.
    """

    interval_s: float | None
    retention_count: int = 10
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
        self._intervals = _jittered_delays(interval_s)
        self._polls = _jittered_delays(min(POLL_INTERVAL_S_MAX, interval_s))
        retry_s = min(RETRY_S_MIN, interval_s)
        self._retries = Backoff(
            BackoffPolicy(initial_s=retry_s, max_s=max(retry_s, min(RETRY_S_MAX, interval_s)))
        )
        self._due_s = self._cleanup_due_s = clock.monotonic_s()

    async def run(self) -> None:
        """Run the schedule until it is cancelled or the server stops."""
        while True:
            delay_s = self._polls.next_delay_s()
            if self._is_leader():
                try:
                    await self._run_due_work()
                except Closed:
                    return
                except NotLeader as error:
                    _log.info("another server runs the schedule", reason=error.message)
                    self._due_s = self._clock.monotonic_s() + delay_s
                delay_s = min(delay_s, self._due_s - self._clock.monotonic_s())
            await self._clock.sleep(delay_s)

    async def _run_due_work(self) -> None:
        """Remove unfinished snapshots and create a new one, if they are due."""
        now_s = self._clock.monotonic_s()
        if now_s < self._due_s:
            return
        try:
            if now_s >= self._cleanup_due_s:
                self._cleanup_due_s = now_s + CLEANUP_INTERVAL_S
                await self._remove_unfinished_snapshots()
            remaining_s = await self._create_snapshot_if_due()
        except (Closed, NotLeader):
            raise
        except DecubeError as error:
            self._service.metrics.failed()
            delay_s = self._retries.next_delay_s()
            _log.warning(
                "the snapshot schedule failed",
                location=self._service.index.location.url,
                error=error.message,
                retry_in_s=round(delay_s, 1),
            )
        else:
            delay_s = remaining_s
        self._due_s = self._clock.monotonic_s() + delay_s

    async def _create_snapshot_if_due(self) -> float:
        """Create a snapshot if it is due; return the time until the location is listed again."""
        if self._plan.interval_s is None:
            return CLEANUP_INTERVAL_S
        manifests = await self._service.index.all()
        self._service.metrics.listed(manifests)
        # Several stores can share a location; each counts and deletes only its own snapshots.
        status = await self._source.status()
        cluster_id = f"{status.cluster_id:016x}"
        # An anonymous snapshot is no reason to skip one: the owner deletes those to make room.
        manifests = [
            manifest
            for manifest in manifests
            if manifest.cluster_id == cluster_id
            and not manifest.anonymous
            and not await self._is_of_original(manifest)
        ]
        automatic = [manifest for manifest in manifests if manifest.kind == "automatic"]
        remaining_s = self._seconds_until_due(self._newest_snapshot(automatic))
        # A jittered wait can end a little early.
        if remaining_s > self._interval_s * JITTER:
            return remaining_s - self._interval_s * JITTER + self._polls.next_delay_s()
        newest = self._newest_snapshot(manifests)
        if newest is not None and await self._is_backup_of(newest, status.revision):
            self._service.metrics.skipped()
            self._skipped_at = self._clock.now()
            return self._intervals.next_delay_s()
        try:
            await self._service.create(SnapshotDraft(kind="automatic"))
        except Conflict:
            return self._polls.next_delay_s()  # a user is creating one
        except Closed:
            raise
        except DecubeError:
            return self._retries.next_delay_s()  # the service has logged it
        self._retries.reset()
        await self._delete_old_snapshots(self._ids_beyond_retention(automatic))
        return self._intervals.next_delay_s()

    async def _is_of_original(self, manifest: Manifest) -> bool:
        """Return whether a snapshot is of a machine that this one was copied from.

        That has the same cluster id, and still writes to the location that this one has left.
        """
        changed_at, index = self._plan.location_changed_at, self._service.index
        if changed_at is None or _creation_time(manifest) <= changed_at + CHANGE_DURATION:
            return False
        return bool(await find_earlier_url(index.location, index.manifest_key(manifest.id)))

    async def _is_backup_of(self, manifest: Manifest, revision: int) -> bool:
        """Return whether a snapshot has this revision, all its chunks, and no known damage."""
        if manifest.etcd_revision != str(revision):
            return False
        if (changed_at := self._plan.location_changed_at) and _creation_time(manifest) < changed_at:
            return False
        await self._service.damaged.check_chunk_sizes(manifest)
        return not self._service.damaged.error_of(manifest.id)

    def _ids_beyond_retention(self, earlier: Sequence[Manifest]) -> list[str]:
        """Return the snapshots that a new one replaces. A damaged one displaces no intact one."""
        kept, damage_of = self._plan.retention_count - 1, self._service.damaged.error_of
        intact = [manifest for manifest in earlier if not damage_of(manifest.id)]
        return [*_expired_ids(intact, kept), *filter(damage_of, _expired_ids(earlier, kept))]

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
            except (Closed, NotLeader):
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
        past = [manifest for manifest in manifests if _creation_time(manifest) <= now]
        return max(past, key=_creation_time, default=None)

    def _seconds_until_due(self, newest: Manifest | None) -> float:
        """Return the time until the next snapshot is due, at most one interval."""
        now = self._clock.now()
        timestamps = [self._started_at if newest is None else _creation_time(newest)]
        if self._skipped_at is not None:
            timestamps.append(self._skipped_at)
        past = [timestamp for timestamp in timestamps if timestamp <= now]
        since = max(past, default=min(self._started_at, now))
        return min(self._interval_s - (now - since).total_seconds(), self._interval_s)

    async def _remove_unfinished_snapshots(self) -> None:
        """Remove unfinished snapshots. A failure must not prevent new ones."""
        try:
            removed = await self._unfinished.remove_abandoned(lambda: self._service.own_ids)
        except (Closed, NotLeader):
            raise
        except DecubeError as error:
            _log.warning("chunks of unfinished snapshots stay", error=error.message)
            return
        if removed:
            _log.info("chunks of unfinished snapshots were removed", ids=list(removed))


def _expired_ids(manifests: Sequence[Manifest], kept: int) -> list[str]:
    """Return the ids of the snapshots that are not among the newest `kept`.

    Neither order is reliable alone: clocks can be wrong, and an etcd that was restored continues at
    a lower revision with the same cluster id. So a snapshot stays if it is new by either order.
    """
    orders = (_creation_time, _snapshot_revision)
    new = {
        manifest.id
        for order in orders
        for manifest in sorted(manifests, key=order, reverse=True)[:kept]
    }
    return [manifest.id for manifest in manifests if manifest.id not in new]


def _creation_time(manifest: Manifest) -> datetime:
    return datetime.fromisoformat(manifest.created_at)


def _snapshot_revision(manifest: Manifest) -> int:
    return int(manifest.etcd_revision)


def _jittered_delays(seconds: float) -> Backoff:
    """Return a source of delays of about this length, with jitter."""
    return Backoff(BackoffPolicy(initial_s=seconds, max_s=seconds, factor=1.0, jitter=JITTER))
