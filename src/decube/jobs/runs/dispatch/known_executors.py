"""Remembers executors beyond their sessions, so that a fan-out notices a machine that is down.

Each poll of an executor keeps its row current. Time never deletes one, because absence is no proof
that a machine is gone: an administrator removes it, or retires its machine.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.jobs.runs.dispatch.sessions import EXECUTORS, Executor, offered_labels
from decube.kit.errors import Conflict, DecubeError
from decube.kit.tasks import wait_at_most
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, Namespace
from decube.model.namespace_grants import GRANT_PREFIX, without_grants
from decube.objects.cache import Cache
from decube.objects.kind import ROOT
from decube.store.table import RowDamaged, RowOfLaterKind, Table, commit, provided
from decube.store.types import Revision, is_absent

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.jobs.runs.dispatch.sessions import ExecutorSessions
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

KNOWN_EXECUTORS: Final = Table(f"{ROOT}known-executors/".encode(), Executor, "known executors")
ABSENT_MAX: Final = 10_000
"""Machines that come and go under new names must not fill the store."""
_CACHE_SYNC_S_MAX: Final = 1.0


class KnownExecutors:
    """The executors that have connected, as they were when their labels or spec last changed."""

    def __init__(self, store: Store, sessions: ExecutorSessions) -> None:
        self._store = store
        self._sessions = sessions
        self.cache: Cache[Executor] = Cache(store, KNOWN_EXECUTORS.keys(), view=_decode)
        self._changes = (-1, -1)
        self._absent_offers: dict[str, dict[str, str]] = {}

    async def remember(self, executor: Executor) -> None:
        """Record a connected executor, unless its row is current. A full store stops no job."""
        metadata, row = executor.metadata, KNOWN_EXECUTORS.row(executor.metadata.name)
        entry = self.cache.get(row.key)
        known = entry and (entry.view.metadata.labels, entry.view.spec)
        if known == (metadata.labels, executor.spec):
            return
        kept = ObjectMeta(
            name=metadata.name, labels=metadata.labels, update_timestamp=metadata.update_timestamp
        )
        write = row.overwriting(Executor(kept, executor.spec))
        with suppress(DecubeError):
            await commit(self._store, provided(self._sessions.is_open(executor)), write)

    def absent(self) -> list[Executor]:
        """Return those that are not connected, sorted by name."""
        connected = self._sessions.offers()
        entries = sorted(self.cache.entries(), key=lambda entry: entry.row.key)
        return [entry.view for entry in entries if entry.view.metadata.name not in connected]

    def absent_offers(self) -> Mapping[str, Mapping[str, str]]:
        """Return the labels that each executor offered before it disconnected, by its name."""
        if (changes := (self.cache.changes, self._sessions.cache.changes)) != self._changes:
            self._changes = changes
            self._absent_offers = {
                executor.metadata.name: offered_labels(executor) for executor in self.absent()
            }
        return self._absent_offers

    async def remove(self, name: str) -> bool:
        """Forget an executor; return whether it was known. Raises `Conflict` if it is connected."""
        row = KNOWN_EXECUTORS.row(EXECUTORS.check_name(name))
        was_known = await row.exists(self._store)
        is_gone = provided(is_absent(EXECUTORS.key(Namespace(""), Name(name))))
        if not (revision := await commit(self._store, is_gone, row.discarding())):
            raise Conflict(f"executor {name} is connected: stop it first")
        if was_known:
            await wait_at_most(self.cache.wait_until(Revision(revision)), _CACHE_SYNC_S_MAX)
        return was_known

    async def withdraw(self, namespace: str) -> None:
        """Take a deleted namespace from all rows, so that its name's next team inherits nothing."""
        grant = GRANT_PREFIX + namespace
        for name, stored in (await KNOWN_EXECUTORS.list(self._store)).rows.items():
            row, metadata = KNOWN_EXECUTORS.row(name), stored.value.metadata
            if grant not in metadata.labels:
                continue
            labels = {key: value for key, value in metadata.labels.items() if key != grant}
            narrowed = replace(stored.value, metadata=replace(metadata, labels=labels))
            # Without any grant, it would count for global jobs.
            has_grants = labels != without_grants(labels)
            write = row.updating(stored, narrowed) if has_grants else row.deleting(stored)
            await commit(self._store, write)

    async def prune(self) -> None:
        """Forget the oldest of too many absent executors. Leader only."""
        await self._sessions.cache.wait_until_loaded()
        by_age = sorted(self.absent(), key=lambda executor: executor.metadata.update_timestamp)
        for executor in by_age[:-ABSENT_MAX]:
            await KNOWN_EXECUTORS.row(executor.metadata.name).discard(self._store)


def _decode(row: KeyValue) -> Executor:
    """Decode a row. An unreadable one still names its executor, whose next poll repairs it."""
    try:
        return KNOWN_EXECUTORS.decode(row).value
    except RowDamaged, RowOfLaterKind:
        return Executor(ObjectMeta(name=Name(KNOWN_EXECUTORS.name_of(row.key))))
