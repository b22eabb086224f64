"""Copies the source's keys to the target page by page, and replays its changes."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from decube.kit.tasks import cancel_and_wait
from decube.store.migration.options import DivergenceError
from decube.store.migration.preflight import current_revision
from decube.store.migration.record import OWN_KEYS
from decube.store.migration.source import PageReader, read_range
from decube.store.types import RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Sequence

    from decube.store.migration.change_stream import ChangeStream
    from decube.store.migration.leases import LeaseMirror
    from decube.store.migration.options import MigrationContext
    from decube.store.migration.record import MigrationRecord
    from decube.store.migration.source import KeyWrite, Page, PrefixMapping
    from decube.store.migration.target import Target
    from decube.store.types import Event, KeyRange
# The target may be this many revisions below the source until the switch.
LAG_MAX: Final = 500
# The revision is raised in steps of this size, between which changes are replayed.
RAISE_AT_ONCE: Final = 10_000
# The target is compacted after this many filler revisions.
HISTORY_MAX: Final = 500_000
QUIET_S: Final = 0.1


class Replica:
    """The target's copy of the data. `states` pairs matching source and target revisions."""

    def __init__(
        self, target: Target, leases: LeaseMirror, prefixes: PrefixMapping, record: MigrationRecord
    ) -> None:
        self.record = record
        self.states = (record.revision, target.written_at)
        self._target = target
        self._leases = leases
        self._prefixes = prefixes
        self._has_more = True
        """Whether the target may have keys after the cursor, of an interrupted copy."""

    @property
    def is_complete(self) -> bool:
        """Whether all keys are copied."""
        return not self.record.cursor

    async def resync(self) -> None:
        """Compare all keys with the source again, and copy those that differ."""
        self._has_more = True
        await self._write_changes(
            [], self.record.advanced_to(revision=0, cursor=self._prefixes.source.key)
        )

    async def replay(self, events: Sequence[Event], revision: int) -> None:
        """Replay the source's changes to keys before the cursor, up to a revision."""
        cursor = self.record.cursor
        latest: dict[bytes, KeyWrite] = {}
        for event in events:
            key = event.kv.key
            if key in OWN_KEYS or (cursor and key >= cursor):
                continue
            name = self._prefixes.to_target_key(key)
            latest[name] = (name, None if event.deleted else event.kv.value, event.kv.lease)
        record = self.record.advanced_to(revision=revision)
        if latest:
            await self._write_changes(list(latest.values()), record)
        else:
            # The next write takes the record along.
            self.record, self.states = record, (revision, self.states[1])

    async def copy_page(self, page: Page) -> None:
        """Copy the next page. All changes up to its revision must have been replayed."""
        renamed = self._prefixes.to_target_key
        changes: list[KeyWrite] = [
            (renamed(kv.key), kv.value, kv.lease) for kv in page.kvs if kv.key not in OWN_KEYS
        ]
        if self._has_more:
            # Also leases of keys that do not differ must be kept alive.
            await self._leases.grant_for_changes(changes)
            changes = await self._changes_to_match_range(
                changes, self._prefixes.to_target_range(page.start, page.end)
            )
            self._has_more = bool(page.end) and await self._has_keys(page.end)
        await self._write_changes(
            changes, self.record.advanced_to(revision=page.revision, cursor=page.end)
        )

    async def write_checkpoint(self, record: MigrationRecord) -> None:
        """Write the migration's checkpoint to the target, without other changes."""
        await self._write_changes([], record)

    async def _write_changes(self, changes: list[KeyWrite], record: MigrationRecord) -> None:
        await self._leases.grant_for_changes(changes)
        self.record = await self._target.apply(changes, record)
        self.states = (record.revision, self._target.written_at)

    async def _changes_to_match_range(
        self, desired: list[KeyWrite], keys: KeyRange
    ) -> list[KeyWrite]:
        """Return the puts and deletes that make a range of the target match `desired`."""
        present: dict[bytes, Any] = {
            change[0]: change
            for change in await read_range(self._target.store, keys, about=len(desired))
        }
        changes = [change for change in desired if present.pop(change[0], None) != change]
        return changes + [(key, None, 0) for key in present.keys() - OWN_KEYS]

    async def _has_keys(self, start: bytes) -> bool:
        request = RangeRequest(
            range=self._prefixes.to_target_range(start, b""),
            limit=len(OWN_KEYS) + 1,
            keys_only=True,
        )
        result = await self._target.store.range(request)
        return any(kv.key not in OWN_KEYS for kv in result.kvs)


class Replicator:
    """Keeps a replica up to date with the changes of its source."""

    def __init__(self, context: MigrationContext, replica: Replica, changes: ChangeStream) -> None:
        self._context = context
        self._replica = replica
        self._changes = changes
        self._raised = 0

    async def copy(self, keys: int) -> None:
        """Copy the keys after the cursor, prefetching the next page. `keys` is an estimate."""
        replica, copied = self._replica, 0
        if replica.is_complete:
            return
        pages = PageReader(self._context.source, self._context.prefixes.source)
        reading = asyncio.create_task(pages.read(replica.record.cursor))
        try:
            while True:
                page = await reading
                if page.end:
                    reading = asyncio.create_task(pages.read(page.end))
                await self._replay_until(page.revision)
                await replica.copy_page(page)
                copied += len(page.kvs)
                self._context.observer.report_progress("copying", copied, max(keys, copied))
                if not page.end:
                    break
        finally:
            await cancel_and_wait(reading)
        self._context.observer.report_stage("copied", keys=copied)

    async def replay_until_done(self, work: Awaitable[None]) -> None:
        """Replay changes until `work` is done."""
        task = asyncio.ensure_future(work)
        task.add_done_callback(lambda _: self._changes.wake())
        try:
            while not task.done():
                events = await self._changes.take()
                await self._replica.replay(events, self._changes.position)
                await self.raise_revision()
                if self._context.leases.lost:
                    raise DivergenceError("a lease ended at the target")
            await task
        finally:
            await cancel_and_wait(task)

    async def catch_up(self) -> None:
        """Replay all changes up to the source's current revision."""
        await self._replay_until(
            await current_revision(self._context.source, self._context.prefixes.source)
        )

    async def drain(self) -> int:
        """Replay the last changes and return the final revision. Writes must have stopped."""
        has_waited = self._context.options.makes_read_only
        while True:
            end = await current_revision(self._context.source, self._context.prefixes.source)
            had_events = await self._replay_until(end)
            if has_waited and not (had_events and not self._context.options.makes_read_only):
                break
            await self._context.clock.sleep(QUIET_S)
            has_waited = True
        while (missing := self._revisions_missing(end)) > 0:
            await self._context.target.raise_revision(missing)
        return end

    async def raise_revision(self) -> None:
        """Raise the target's revision to near the source's, replaying changes in between."""
        target, first = self._context.target, None
        while (missing := self._revisions_missing(self._changes.position)) > LAG_MAX:
            first = first or missing
            if first > RAISE_AT_ONCE:
                done = max(0, first - missing)
                self._context.observer.report_progress("raising the revision", done, first)
            count = min(missing - LAG_MAX // 2, RAISE_AT_ONCE)
            await target.raise_revision(count)
            self._raised += count
            if self._raised > HISTORY_MAX and not self._context.prefixes.to_prefix:
                self._raised = 0
                await self._replica.write_checkpoint(self._replica.record)
                await target.compact()
            await self._replica.replay(self._changes.take_nowait(), self._changes.position)

    def _revisions_missing(self, revision: int) -> int:
        context = self._context
        return revision - context.target.revision if context.options.raises_revision else 0

    async def _replay_until(self, revision: int) -> bool:
        """Replay the changes up to a revision, and return whether there were any."""
        had_events = False
        while self._changes.position < revision:
            events = await self._changes.take_until(revision)
            had_events = had_events or bool(events)
            await self._replica.replay(events, self._changes.position)
        return had_events
