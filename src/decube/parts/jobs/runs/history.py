"""Lists of runs, the newest first, and the removal of old ones."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, get_args

import msgspec

from decube.kit.errors import Invalid
from decube.model.names import shown
from decube.model.timestamps import rfc3339_micro
from decube.objects.codec import Codec
from decube.parts.jobs.runs.ids import check_run_id, first_id
from decube.parts.jobs.runs.states import awaits_decision
from decube.parts.jobs.runs.storage import FINISHED, RUNS, idempotency_key
from decube.parts.jobs.runs.types import Run, State
from decube.store.backwards import last_page
from decube.store.types import Delete, KeyRange, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence
    from datetime import datetime

    from decube.objects.kind import Kind
    from decube.objects.unreadable import UnreadableRows
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, RangeResult, Revision

PAGE_DEFAULT: Final = 100
PAGE_MAX: Final = 1000
IN_DOUBT: Final = "IN_DOUBT"
"""Selects the runs that wait for a decision, like a state."""
_STATES: Final = (*get_args(State), IN_DOUBT)
_READ_MAX: Final = 10_000
"""Runs that one request reads, if few of them are wanted."""
_KEYS_AT_ONCE: Final = 2000
_ROWS_AT_ONCE: Final = 500
_REMOVED_AT_ONCE: Final = 50


class Read(Protocol):
    """Reads the first rows of a range, at one revision."""

    async def __call__(
        self, keys: KeyRange, limit: int, /, *, keys_only: bool = False
    ) -> RangeResult:
        """Return up to `limit` rows, and the number of all."""
        ...


class RunQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Which runs to list. Empty fields want all; `before` is the id after which a page begins."""

    job: str = ""
    user: str = ""
    state: str = ""
    schedule: str = ""
    limit: int = PAGE_DEFAULT
    before: str = ""

    @property
    def has_filter(self) -> bool:
        """Whether some runs may not belong to the list."""
        return bool(self.job or self.user or self.state or self.schedule)

    def wants(self, run: Run) -> bool:
        """Return whether a run belongs to the list."""
        spec = run.spec
        return (
            self.job in ("", spec.job)
            and self.user in ("", spec.user)
            and (
                self.state in ("", run.status.state)
                or (self.state == IN_DOUBT and awaits_decision(run))
            )
            and self.schedule in ("", spec.schedule)
        )


class RunPage(msgspec.Struct, frozen=True):
    """Runs, the newest first. `before` begins the next page; "" at the end."""

    runs: list[Run]
    before: str = ""


class History:
    """The stored runs by age."""

    def __init__(self, store: Store, unreadable: UnreadableRows) -> None:
        self._store = store
        self._codecs = {kind.root: Codec(kind, unreadable) for kind in (RUNS, FINISHED)}

    async def list(self, query: RunQuery) -> RunPage:
        """Read a page. It can have fewer runs than the limit and still have a successor.

        Raises `Invalid`.
        """
        if query.state and query.state not in _STATES:
            raise Invalid(
                f"state {shown(query.state)} does not exist: use {', '.join(_STATES)}",
                field="state",
            )
        before = check_run_id(query.before) if query.before else ""
        limit = min(query.limit or PAGE_DEFAULT, PAGE_MAX)
        revision = (await self._store.range(RangeRequest(range=RUNS.scope(), limit=1))).revision
        found: list[Run] = []
        read = 0
        # Without a filter, the first runs are the wanted ones.
        size = 0 if query.has_filter else limit
        unfinished = self._newest(RUNS, before, size, revision)
        finished = self._newest(FINISHED, before, size, revision)
        async for run in _merged(unfinished, finished):
            read += 1
            if query.wants(run):
                found.append(run)
            if len(found) >= limit or read >= _READ_MAX:
                return RunPage(found, run.metadata.name)
        return RunPage(found)

    async def _newest(
        self, kind: Kind[Run], before: str, size: int, revision: Revision
    ) -> AsyncIterator[Run]:
        """Yield the runs of one kind, the newest first.

        `size` is the expected number, or 0 if the caller looks for a few among many.
        """

        async def read(keys: KeyRange, limit: int, *, keys_only: bool = False) -> RangeResult:
            return await self._store.range(
                RangeRequest(range=keys, limit=limit, revision=revision, keys_only=keys_only)
            )

        keys = kind.scope()
        if before:
            keys = KeyRange(keys.key, f"{kind.root}{before}".encode())
        pages = _pages(read, keys, size) if size else _pages_by_keys(read, keys)
        async for rows in pages:
            for row in reversed(rows):
                run = self._codecs[kind.root].decode_or_report(row)
                if run is not None:
                    yield run

    async def remove(self, older_than: datetime) -> tuple[str, ...]:
        """Remove some of the runs that finished before a moment. Returns their ids."""
        limit = rfc3339_micro(older_than)
        start, end = FINISHED.scope().key, f"{FINISHED.root}{first_id(older_than)}".encode()
        while start < end:
            page = await self._store.range(
                RangeRequest(range=KeyRange(start, end), limit=_REMOVED_AT_ONCE)
            )
            if not page.kvs:
                break
            runs = [self._codecs[FINISHED.root].decode_or_report(row) for row in page.kvs]
            old = [run for run in runs if run and run.status.finished_at < limit]
            if old:
                keys = [FINISHED.key(run.metadata.namespace, run.metadata.name) for run in old]
                keys += {idempotency_key(run.spec) for run in old if run.spec.idempotency_key}
                await self._store.txn(Txn(success=tuple(Delete(KeyRange(key)) for key in keys)))
                return tuple(run.metadata.name for run in old)
            start = page.kvs[-1].key + b"\0"
        return ()


async def _pages(read: Read, keys: KeyRange, size: int) -> AsyncIterator[Sequence[KeyValue]]:
    """Yield pages of at least `size` rows, the last ones first."""
    while keys.key < keys.end:
        rows, keys = await last_page(read, keys, size)
        if not rows:
            return
        yield rows


async def _pages_by_keys(read: Read, keys: KeyRange) -> AsyncIterator[Sequence[KeyValue]]:
    """Yield pages like `_pages`, but find the beginnings of many pages at once, by their keys."""
    async for names in _pages(partial(read, keys_only=True), keys, _KEYS_AT_ONCE):
        for end in range(len(names), 0, -_ROWS_AT_ONCE):
            first, last = names[max(0, end - _ROWS_AT_ONCE)].key, names[end - 1].key
            yield (await read(KeyRange(first, last + b"\0"), _ROWS_AT_ONCE)).kvs


async def _merged(*streams: AsyncIterator[Run]) -> AsyncIterator[Run]:
    """Merge runs from streams that each begin with the newest one."""
    heads = {stream: await anext(stream, None) for stream in streams}
    while True:
        best = max(
            ((run.metadata.name, stream) for stream, run in heads.items() if run is not None),
            key=lambda head: head[0],
            default=None,
        )
        if best is None:
            return
        run = heads[best[1]]
        heads[best[1]] = await anext(best[1], None)
        if run is not None:
            yield run
