"""Detects that an etcd was restored from its own backup, and corrects its data.

A restored etcd has a new cluster id. The timeline records the old one, once there are jobs,
Kubernetes objects or access control, so that an unused etcd stays empty. The server with the newest
snapshot corrects the data. Its writes are conditional on the timeline, which the last one replaces.

Without a new cluster token, the id stays the same. Only a running server can detect such a restore
(`detection`). It then marks the timeline for all others.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
import structlog
from msgspec.structs import replace

from decube.access.revocations import RevocationList
from decube.archives.secret_keys import ArchiveKeys
from decube.daemon.recovery.detection import RestoreDetector
from decube.daemon.recovery.offers import READING_S_MAX, SnapshotOffers
from decube.keyring.sources import SecretSources
from decube.kit.errors import Conflict, DecubeError, Unavailable
from decube.model.recovery import TIMELINE_KEY, Rollback, Rows, Timeline
from decube.model.reserved_keys import LEADER_KEY
from decube.model.timestamps import rfc3339, rfc3339_micro
from decube.snapshots.cluster_location import ClusterLocation
from decube.snapshots.locations import SnapshotIndex
from decube.store.table import RowDamaged, commit
from decube.store.timeline import TIMELINE
from decube.store.types import KeyRange, RangeRequest, has_revision

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.config.settings import Settings
    from decube.kit.clock import Clock
    from decube.kit.crypto.encryption import Encryption
    from decube.store.protocol import Store
    from decube.store.remote.store import RemoteStore
    from decube.store.types import Compare, RangeResult

_INTERVAL_S: Final = 5.0
_READ_ATTEMPTS_MAX: Final = 5
_ANCESTORS_MAX: Final = 32
_log = structlog.get_logger("decube.recovery")


class EtcdTimeline:
    """Detects an etcd restore by comparing its cluster id with the one that DeCube recorded."""

    def __init__(
        self,
        store: RemoteStore,
        settings: Settings,
        directory: Path,
        encryption: Encryption,
        clock: Clock,
    ) -> None:
        self.is_recorded = False
        self.detector = RestoreDetector()
        self.revocations = RevocationList(directory)
        self._store = store
        self._snapshots = settings.snapshot
        self._directory = directory
        self._secrets = SecretSources(settings, directory)
        self._encryption = encryption
        self._clock = clock
        self._offers = SnapshotOffers(store, len(settings.node.peer_addresses), clock)
        self._recovery_lock = asyncio.Lock()
        self._checked_connect_count = 0
        self._revocation_lock = asyncio.Lock()
        self._enforced_connect_count = 0
        self._failure = ""
        self._rollback_seen_at = ""
        self._next_repair_s = -math.inf

    def problem(self) -> str:
        """Return why the data of a restored etcd is not corrected yet, or ""."""
        return self._failure

    @property
    def emptied_at(self) -> str:
        """When this server found etcd emptied, or "". The new data has no record of that."""
        return self._rollback_seen_at if self.detector.is_emptied else ""

    @property
    def restored_at(self) -> str:
        """When any server last corrected the data after a restore, or ""."""
        timeline = self.detector.timeline or Timeline()
        return timeline.rolled_back_at if timeline.cause == "restore" else ""

    @property
    def has_unchecked_connection(self) -> bool:
        """Whether the store has connected since the last `check`, as it must after a restore."""
        return self._store.connect_count != self._checked_connect_count

    async def read_recovered(self, store: Store, request: RangeRequest) -> RangeResult:
        """Read from a wrapper of the same etcd, but only over connections that were checked."""
        for _ in range(_READ_ATTEMPTS_MAX):
            if self.has_unchecked_connection:
                await self.check()
            checked = self._checked_connect_count
            result = await store.range(request)
            if self._store.connect_count == checked:
                return result
        raise Unavailable("the store is unavailable: its connection keeps breaking")

    async def run(self, has_credentials: Callable[[], bool]) -> None:
        """Check for a restore periodically, also on a server without jobs and the orchestrator."""
        while True:
            with suppress(DecubeError):  # other parts report a store that is down
                await self.check(record=has_credentials())
            await self._clock.sleep(_INTERVAL_S)

    async def check(self, *, record: bool = False) -> None:
        """Recover if etcd was restored. With `record`, store its cluster id if that is missing."""
        while True:
            connect_count = self._store.connect_count
            cluster_id, timeline, _ = await self._read_and_detect_restore()
            await self._enforce_revocations()
            self.is_recorded = _is_current(timeline, cluster_id)
            if self.is_recorded or not (record or timeline.cluster_id):
                self._checked_connect_count = max(self._checked_connect_count, connect_count)
                self._failure = ""
                return
            async with self._recovery_lock:
                with suppress(Conflict):  # another server was faster
                    await self._repair_after_restore()

    async def _read_and_detect_restore(self) -> tuple[int, Timeline, int]:
        """Return etcd's cluster id, the record of the last rollback, and its mod revision.

        If they show a restore, this first marks the timeline and expires the watches.
        """
        detector = self.detector
        while True:
            seen, known = detector.seen_revision, detector.timeline
            result = await self._store.range(RangeRequest(range=KeyRange(TIMELINE_KEY)))
            status = await self._store.status()
            written = result.kvs[0].mod_revision if result.kvs else 0
            try:
                timeline = TIMELINE.table.decode(result.kvs[0]).value if result.kvs else Timeline()
            except RowDamaged:
                await self._replace_damaged_timeline(status.cluster_id, written)
                continue
            if detector.timeline not in (known, timeline):  # a concurrent read may be newer
                continue
            # DeCube also raises its revision without losing data.
            is_bumped = status.program.startswith("etcd") and detector.is_bumped(result.revision)
            has_jumped = is_bumped or (result.revision < seen <= detector.seen_revision)
            is_restored = detector.needs_recovery(timeline, has_jumped=has_jumped)
            if not (is_restored and _is_current(timeline, status.cluster_id)):
                break
            await self._replace_timeline(replace(timeline, needs_recovery=True), written)
        if detector.observe(timeline, result.revision, has_jumped=has_jumped):
            # A watch that resumes after etcd has passed its revision again would notice nothing.
            self._store.expire_watches()
            self._rollback_seen_at = rfc3339(self._clock.now())
        return status.cluster_id, timeline, written

    async def _replace_damaged_timeline(self, cluster_id: int, mod_revision: int) -> None:
        """Write what this server has read last. Without that, etcd may have been restored."""
        known = self.detector.timeline
        if known is None or not known.cluster_id:
            known = Timeline(cluster_id, needs_recovery=True)
        _log.error("the damaged timeline is replaced", needs_recovery=known.needs_recovery)
        await self._replace_timeline(known, mod_revision)

    async def _replace_timeline(self, timeline: Timeline, mod_revision: int) -> None:
        await commit(self._store, TIMELINE.replacing(mod_revision, timeline))

    async def _enforce_revocations(self) -> None:
        """Revoke tokens again once per connection, because a restore can remain undetected."""
        async with self._revocation_lock:
            if (connect_count := self._store.connect_count) != self._enforced_connect_count:
                await self.revocations.enforce(self._store)
                self._enforced_connect_count = connect_count

    async def _repair_after_restore(self) -> None:
        cluster_id, timeline, revision = await self._read_and_detect_restore()
        if _is_current(timeline, cluster_id):
            return
        unchanged = has_revision(TIMELINE_KEY, revision)
        if not timeline.cluster_id:
            first = replace(
                timeline, cluster_id=cluster_id, created_at=rfc3339_micro(self._clock.now())
            )
            await self._replace_timeline(first, revision)
            return
        if self._clock.monotonic_s() < self._next_repair_s:
            raise Unavailable(self._failure)  # or each waiting call would read the whole store
        try:
            await self._correct_data(timeline, cluster_id, unchanged)
        except Conflict:
            raise
        except DecubeError as error:
            self._failure = f"etcd was restored, but its data cannot be corrected: {error.message}"
            self._next_repair_s = self._clock.monotonic_s() + _INTERVAL_S
            _log.error("the data of the restored etcd cannot be corrected", error=error.message)
            raise Unavailable(self._failure) from error

    async def _correct_data(self, timeline: Timeline, cluster_id: int, unchanged: Compare) -> None:
        from decube.access.recovery import report_valid_tokens  # noqa: PLC0415 - rarely needed
        from decube.daemon.recovery import planning  # noqa: PLC0415 - rarely needed

        await self._offers.announce(cluster_id)
        await self.revocations.enforce(self._store)  # behind a proxy, no connection was new
        collector = planning.RowCollector(encryption=self._encryption)
        rows = await collector.read_store(self._store)
        later, later_revision = await self._read_newer_snapshot(rows, timeline, collector.revision)
        await self._offers.wait_for_turn(cluster_id, later_revision, unchanged)
        rollback = Rollback(restored=rows, later=later, now=self._clock.now())
        plan = await asyncio.to_thread(planning.plan_recovery, rollback)
        report_valid_tokens(rollback, plan)
        plan.writes[LEADER_KEY] = None  # fences the writes that controllers plan from lost objects
        ancestors = (*timeline.ancestors, (timeline.cluster_id, collector.revision))
        plan.writes[TIMELINE_KEY] = msgspec.json.encode(
            Timeline(
                cluster_id,
                rfc3339(rollback.now),
                ancestors=ancestors[-_ANCESTORS_MAX:],
                created_at=timeline.created_at,
            )
        )
        await planning.apply_plan(plan, self._store.txn, unchanged)
        planning.log_plan(plan)

    async def _read_newer_snapshot(
        self, restored: Rows, timeline: Timeline, revision: int
    ) -> tuple[Rows | None, int]:
        """Return the data and revision of the newest snapshot, if newer than etcd's backup."""
        from decube.daemon.recovery.newer_snapshots import NewerSnapshots  # noqa: PLC0415 - rarely needed

        identity = self._snapshots.encryption.identity_file
        try:
            async with asyncio.timeout(READING_S_MAX):
                location = ClusterLocation(self._snapshots, self._directory, self._secrets)
                index = SnapshotIndex(location.combined())
                file = Path(identity) if identity else None
                newer = NewerSnapshots(
                    index,
                    f"{timeline.cluster_id:016x}",
                    ArchiveKeys(file, self._secrets.read().candidates),
                    self._encryption,
                    _log.warning,
                    timeline,
                )
                result = await newer.read(restored, revision)
        except (DecubeError, TimeoutError) as error:
            _log.warning("revocations since the backup are not known", error=str(error))
            result = None
        return (None, 0) if result is None else (result[0].rows, result[1])


def _is_current(timeline: Timeline, cluster_id: int) -> bool:
    return timeline.cluster_id == cluster_id and not timeline.needs_recovery
