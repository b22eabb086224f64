"""Deletes the logs and files of a namespace before they expire, so that a team can free its quota.

The records of runs stay: they say who ran and approved what, and keep a repeated request or a
restore from running a job twice. A pruned run's entry in the index of its namespace gets the value
`PRUNED`, from which the leader's meter learns of it. A page can be interrupted and repeated.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.jobs.artifacts.retention import read_needed_prefixes
from decube.jobs.artifacts.storage import FILES_FOLDER, upload_folders
from decube.jobs.runs.ids import lowest_id_at, validate_run_id
from decube.jobs.runs.index import index_prefix, run_id_of_entry
from decube.model.names import validate_namespace
from decube.model.timestamps import rfc3339_micro
from decube.store.types import KeyRange, Put, RangeRequest, Txn, has_revision

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime

    from decube.jobs.logs.service import LogService
    from decube.jobs.runs.storage import RunStorage
    from decube.jobs.runs.types import Run
    from decube.store.types import KeyValue

PRUNED: Final = b"pruned"
_RUNS_PER_PAGE: Final = 50
"""Their entries are written in one transaction; etcd allows 128 operations."""


class Pruned(msgspec.Struct, frozen=True):
    """How many runs have lost their logs and files, and how many uploads are deleted.

    `continue` is the token of the next page, or "".
    """

    runs: int
    uploads: int
    continue_token: str = msgspec.field(name="continue", default="")


class Pruner:
    """Prunes what has ended before a time, unless an unfinished run needs it."""

    def __init__(self, runs: RunStorage, logs: LogService) -> None:
        self._runs = runs
        self._logs = logs

    async def prune(self, namespace: str, cutoff: datetime, after: str = "") -> Pruned:
        """Prune a page of runs, and with the last one the uploads. Raises `Invalid`."""
        prefix = index_prefix("namespace", validate_namespace(namespace))
        if after:
            validate_run_id(after)
        start, end = prefix + after.encode() + b"\0", prefix + str(lowest_id_at(cutoff)).encode()
        request = RangeRequest(range=KeyRange(start, max(start, end)), limit=_RUNS_PER_PAGE)
        page = await self._runs.store.range(request)
        needed = await read_needed_prefixes(self._runs.store)
        count = await self._prune_runs(page.kvs, rfc3339_micro(cutoff), needed)
        if page.more:
            return Pruned(count, 0, run_id_of_entry(page.kvs[-1].key).decode())
        return Pruned(count, await self._prune_uploads(namespace, cutoff, needed))

    async def _prune_runs(self, entries: Sequence[KeyValue], cutoff: str, needed: set[str]) -> int:
        kept = {"/".join(prefix.split("/")[:2]) for prefix in needed}
        rows = await self._runs.rows([run_id_of_entry(entry.key) for entry in entries])
        old: list[tuple[KeyValue, Run]] = []
        for entry, row in zip(entries, rows, strict=True):
            run = None if row is None else self._runs.decode_or_report(row)
            if run and "" < run.status.finished_at < cutoff and _folder_of(run) not in kept:
                old.append((entry, run))
        await self._logs.writer.flush()
        location = self._logs.storage.location
        # Also those that are pruned already, because a server may have been down then.
        await self._logs.storage.remove_runs({int(run.metadata.name) for _, run in old})
        for folder in (_folder_of(run) for _, run in old if run.spec.task.results):
            objects = await location.list_objects(folder)
            await location.delete([stored.key for stored in objects])
        marks = tuple(
            Txn(
                compares=(has_revision(entry.key, entry.mod_revision),),
                success=(Put(entry.key, PRUNED),),
            )
            for entry, _ in old
            if entry.value != PRUNED
        )
        if marks:
            await self._runs.store.txn(Txn(success=marks))
        return len(marks)

    async def _prune_uploads(self, namespace: str, cutoff: datetime, needed: set[str]) -> int:
        location = self._logs.storage.location
        keys = [
            stored.key
            for folder in await upload_folders(location, namespace)
            for stored in await location.list_objects(folder)
            if stored.modified_at < cutoff and stored.key not in needed
        ]
        await location.delete(keys)
        return len(keys)


def _folder_of(run: Run) -> str:
    return f"{FILES_FOLDER}/{run.metadata.name}"
