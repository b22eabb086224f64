"""The recovery of data that is restored without a server.

The snapshot cannot know what happened after it. The newest snapshot of the same store and the old
log know a part: what they show as revoked stays revoked, and runs keep their results.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from decube.cli.failures import report
from decube.cli.snapshots.consequences import print_consequences
from decube.cli.snapshots.tokens import restored_tokens
from decube.daemon.recovery.newer_snapshots import NewerSnapshots
from decube.daemon.recovery.planning import RowCollector, apply_plan, plan_recovery
from decube.kit.clock import SystemClock
from decube.kit.errors import Corrupt
from decube.model.recovery import TIMELINE_KEY, Rollback
from decube.store.embedded.log import Write, read_log

if TYPE_CHECKING:
    from collections.abc import AsyncIterable, Iterable
    from pathlib import Path

    from decube.cli.snapshots.restore import Offline
    from decube.kit.crypto.encryption import Encryption
    from decube.model.recovery import RecoveryPlan, Rows
    from decube.parts.snapshots.locations import SnapshotIndex
    from decube.parts.snapshots.manifest import Manifest
    from decube.store.embedded.log import LogEntry


class OfflineRecovery:
    """Plans one restore. `source` is its snapshot, None for a file of etcd."""

    def __init__(
        self,
        offline: Offline,
        source: tuple[SnapshotIndex, Manifest] | None = None,
        encryption: Encryption | None = None,
    ) -> None:
        self._offline = offline
        self._source = source
        self._encryption = encryption

    async def plan_dump(self, dump: AsyncIterable[bytes], revision: int) -> RecoveryPlan:
        """Plan and print the corrections of a snapshot that fills an etcd."""
        return await self._plan(
            await RowCollector(encryption=self._encryption).read_dump(dump), revision
        )

    async def recover_directory(self, directory: Path, revision: int) -> dict[str, Any]:
        """Correct a new data directory with the data of a revision. Returns the result's fields."""
        from decube.config.settings import Settings
        from decube.daemon.backends.stores import open_embedded
        from decube.store.embedded.dump_contents import scan_dump
        from decube.store.types import KeyRange, RangeRequest

        store = await open_embedded(Settings(), directory)
        try:
            rows = await RowCollector(encryption=self._encryption).read_store(store)
            async with store.dump() as dump:
                users = await scan_dump(dump, lambda _key, _value: None, b"")
            plan = await self._plan(rows, revision, users or ())
            has_timeline = (await store.range(RangeRequest(range=KeyRange(TIMELINE_KEY)))).kvs
            if has_timeline or plan.writes != {TIMELINE_KEY: None}:
                await apply_plan(plan, partial(store.txn, beyond_quota=True))
            tokens = await restored_tokens(store, end=self._offline.end_tokens)
        finally:
            await store.close()
        return {**tokens, **consequences_of(plan)}

    async def _plan(
        self, rows: Rows, revision: int, etcd_users: Iterable[str] = ()
    ) -> RecoveryPlan:
        later = None if self._offline.ignore_later else await self._later(rows, revision)
        rollback = Rollback(restored=rows, later=later, now=SystemClock().now())
        plan = plan_recovery(rollback, end_tokens=self._offline.end_tokens)
        for user in etcd_users:
            plan.report("etcd-user", user, "valid", "has the password and roles of the snapshot")
        print_consequences(msgspec.to_builtins(plan.consequences))
        return plan

    async def _later(self, restored: Rows, revision: int) -> Rows | None:
        """Return the newest known rows, or None if nothing is known about later revisions."""
        if self._source is None or not restored:
            return None
        offline, (index, manifest) = self._offline, self._source
        newer = NewerSnapshots(
            index, manifest.cluster_id, offline.identity_file, self._encryption, report
        )
        found = await newer.read(restored, revision)
        if offline.log_dir is None:
            return None if found is None else found[0].rows
        if found is None:
            found = RowCollector(restored, self._encryption), revision
            found[0].rows.update(restored)
        await asyncio.to_thread(_follow_log, offline.log_dir, *found)
        return found[0].rows


def consequences_of(plan: RecoveryPlan) -> dict[str, Any]:
    """Return the field of a result that lists the consequences."""
    return {"consequences": msgspec.to_builtins(plan.consequences)}


def _follow_log(log_dir: Path, collector: RowCollector, after: int) -> None:
    """Apply the writes of a log after a revision to the collected rows."""
    from decube.daemon.backends.stores import find_log_directory

    def take(entry: LogEntry) -> None:
        if entry.revision <= after or not isinstance(entry.logged, Write):
            return
        for change in entry.logged.changes:
            if change.deleted:
                collector.rows.pop(change.kv.key, None)
            else:
                collector.put(change.kv.key, change.kv.value)

    try:
        read_log(find_log_directory(log_dir), take)
    except Corrupt as error:
        report(f"revocations after the damage of the log are not known: {error.message}")
