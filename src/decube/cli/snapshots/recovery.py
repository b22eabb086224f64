"""Corrects data that was restored without a server.

A snapshot lacks later events. The newest snapshot of the same store and the old log have some of
them: revocations there stay in force, and runs keep their results.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from decube.access.authentication.bearer_tokens.service import BearerTokens
from decube.access.authentication.signed_tokens.service import revoke_all_tokens
from decube.archives.secret_keys import ArchiveKeys
from decube.cli.snapshots.output import print_restore_consequences
from decube.cli.terminal.errors import report
from decube.daemon.recovery.etcd_users import narrow_etcd_users
from decube.daemon.recovery.newer_snapshots import NewerSnapshots
from decube.daemon.recovery.planning import RowCollector, apply_plan, plan_recovery
from decube.kit.clock import SystemClock
from decube.kit.errors import Corrupt
from decube.kit.ids import RandomIds
from decube.model.recovery import TIMELINE_KEY, Rollback
from decube.objects.codec import UnreadableRows
from decube.store.embedded.users import EtcdUsers
from decube.store.embedded.wal import Write, read_log

if TYPE_CHECKING:
    from collections.abc import AsyncIterable
    from pathlib import Path

    from decube.cli.snapshots.directories import RestoreTarget
    from decube.cli.snapshots.options import OfflineOptions
    from decube.kit.crypto.encryption import Encryption
    from decube.model.recovery import RecoveryPlan, Rows
    from decube.snapshots.locations import SnapshotIndex
    from decube.snapshots.manifest import Manifest
    from decube.store.embedded import EmbeddedStore
    from decube.store.embedded.wal import LogEntry
    from decube.store.protocol import Store


class OfflineRecovery:
    """Plans the data repairs after an offline restore. `source` is None for an etcd file."""

    def __init__(
        self,
        options: OfflineOptions,
        source: tuple[SnapshotIndex, Manifest] | None = None,
        encryption: Encryption | None = None,
        keys: ArchiveKeys | None = None,
    ) -> None:
        self._keys = keys or ArchiveKeys()
        self._options = options
        self._source = source
        self._encryption = encryption

    async def plan_snapshot_repairs(
        self, dump: AsyncIterable[bytes], revision: int
    ) -> RecoveryPlan:
        """Plan and print the data repairs for a snapshot that is restored into an etcd."""
        rows = await RowCollector(encryption=self._encryption).read_dump(dump)
        plan = await self._plan_repairs(rows, revision)
        print_restore_consequences(msgspec.to_builtins(plan.consequences))
        return plan

    async def recover_directory(self, target: RestoreTarget, revision: int) -> dict[str, Any]:
        """Repair the data of a restored data directory; return fields for the command's output."""
        from decube.store.types import KeyRange, RangeRequest

        store = await target.open_store()
        try:
            rows = await RowCollector(encryption=self._encryption).read_store(store)
            plan = await self._plan_repairs(rows, revision)
            await self._repair_etcd_users(store, revision, plan)
            print_restore_consequences(msgspec.to_builtins(plan.consequences))
            has_timeline = (await store.range(RangeRequest(range=KeyRange(TIMELINE_KEY)))).kvs
            if has_timeline or plan.writes != {TIMELINE_KEY: None}:
                await apply_plan(plan, partial(store.txn, beyond_quota=True))
            tokens = await list_or_revoke_restored_tokens(store, end=self._options.end_tokens)
        finally:
            await store.close()
        return {**tokens, **restore_consequences_field(plan)}

    async def _repair_etcd_users(
        self, store: EmbeddedStore, revision: int, plan: RecoveryPlan
    ) -> None:
        from decube.store.embedded.dump import scan_dump

        async with store.dump() as dump:
            users = await scan_dump(dump, lambda _key, _value: None, b"") or EtcdUsers()
        kept, later = users, None
        if self._source is not None and not self._options.ignore_later:
            later = await self._newer_snapshots(*self._source).read_etcd_users(
                self._source[1].id, revision
            )
        if later is not None and (kept := narrow_etcd_users(users, later, plan)) != users:
            await store.replace_users(kept)
        for name, user in kept.users.items():
            if user == users.users[name]:
                plan.report(
                    "etcd-user", name, "valid", "has the password and roles of the snapshot"
                )

    def _newer_snapshots(self, index: SnapshotIndex, manifest: Manifest) -> NewerSnapshots:
        return NewerSnapshots(index, manifest.cluster_id, self._keys, self._encryption, report)

    async def _plan_repairs(self, rows: Rows, revision: int) -> RecoveryPlan:
        later = (
            None
            if self._options.ignore_later
            else await self._read_newest_known_data(rows, revision)
        )
        rollback = Rollback(restored=rows, later=later, now=SystemClock().now())
        return plan_recovery(rollback, end_tokens=self._options.end_tokens)

    async def _read_newest_known_data(self, restored: Rows, revision: int) -> Rows | None:
        """Return the newest keys and values known after the restored revision, or None."""
        if self._source is None or not restored:
            return None
        options, (index, manifest) = self._options, self._source
        newest = await self._newer_snapshots(index, manifest).read(restored, revision, manifest.id)
        if options.log_dir is None:
            return None if newest is None else newest[0].rows
        if newest is None:
            newest = RowCollector(restored, self._encryption), revision
            newest[0].rows.update(restored)
        await asyncio.to_thread(_replay_log, options.log_dir, *newest)
        return newest[0].rows


def restore_consequences_field(plan: RecoveryPlan) -> dict[str, Any]:
    """Return the `consequences` field of a restore's result."""
    return {"consequences": msgspec.to_builtins(plan.consequences)}


def _replay_log(log_dir: Path, collector: RowCollector, after: int) -> None:
    """Apply the writes of a log after a revision to the collected rows."""
    from decube.daemon.backends.stores import find_log_directory

    def visit(entry: LogEntry) -> None:
        if entry.revision <= after or not isinstance(entry.logged, Write):
            return
        for change in entry.logged.changes:
            if change.deleted:
                collector.rows.pop(change.kv.key, None)
            else:
                collector.put(change.kv.key, change.kv.value)

    try:
        read_log(find_log_directory(log_dir), visit)
    except Corrupt as error:
        report(f"revocations after the damage of the log are not known: {error.message}")


async def list_or_revoke_restored_tokens(store: Store, *, end: bool) -> dict[str, Any]:
    """List the tokens that a restore made valid again, or with `end` revoke and count them."""
    if end:
        return {"revoked_tokens": await revoke_all_tokens(store)}
    tokens = BearerTokens(store, UnreadableRows(), clock=SystemClock(), ids=RandomIds())
    listed: list[dict[str, Any]] = []
    continue_token = ""
    while True:
        page = await tokens.list(continue_token=continue_token)
        listed += [
            {
                "id": token.metadata.name,
                "user": token.spec.user,
                "groups": list(token.spec.groups),
                "expires_at": token.spec.expires_at,
            }
            for token in page.items
        ]
        continue_token = page.continue_token
        if not continue_token:
            return {"tokens": listed}
