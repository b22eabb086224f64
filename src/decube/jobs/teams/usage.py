"""Measures what namespaces with the quota `decube.io/job-bytes` have stored, on the leader.

That is their definitions, uploads, and the records, logs and result files of their runs. Nothing is
counted on the way in, so no crash or restore can make the sum drift. A run that has settled is
measured only once more, after its files have expired.
"""

from __future__ import annotations

import math
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.jobs.artifacts.storage import FILES_FOLDER, upload_folders
from decube.jobs.logs.blocks import LogId
from decube.jobs.pruning import PRUNED
from decube.jobs.runs.index import index_prefix, run_id_of_entry
from decube.jobs.runs.transactions import BATCH_MAX
from decube.jobs.teams.keys import definition_ranges
from decube.kit.errors import DecubeError
from decube.kit.tasks import cooperative_batches
from decube.store.pages import read_all
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.jobs.logs.storage import LogStorage
    from decube.jobs.quotas import JobQuotas
    from decube.jobs.runs.storage import RunStorage
    from decube.kit.clock import Clock
    from decube.store.types import KeyValue

_INTERVAL_S_MIN: Final = 3.0
_PAUSE_PER_WORK: Final = 20
"""Measuring takes at most about a twentieth of the time."""
_SETTLED_S: Final = 60.0
"""The end of a log can arrive after the result of its run."""
_SWEPT_S: Final = 900.0
"""Expired files are deleted within this time."""
_log = structlog.get_logger("decube.jobs")


class _RunSize(NamedTuple):
    size_bytes: int
    valid_until_s: float
    is_pruned: bool = False


class StorageMeter:
    """The background task that measures namespaces. `bytes_used` has its latest results."""

    def __init__(
        self, runs: RunStorage, logs: LogStorage, quotas: JobQuotas, clock: Clock, files_s: float
    ) -> None:
        """`files_s` is the time after which files expire."""
        self.bytes_used: dict[str, int] = {}
        self.problem = ""
        self._runs = runs
        self._logs = logs
        self._quotas = quotas
        self._clock = clock
        self._files_s = files_s
        self._sizes: dict[str, dict[bytes, _RunSize]] = {}

    async def run(self, is_leader: Callable[[], bool]) -> None:
        """Measure periodically while this server leads, until cancelled."""
        while True:
            began_s = self._clock.monotonic_s()
            quotas = [entry.view for entry in self._quotas.cache.entries()] if is_leader() else []
            await self._measure_all(
                {quota.namespace for quota in quotas if math.isfinite(quota.bytes_max)}
            )
            work_s = self._clock.monotonic_s() - began_s
            await self._clock.sleep(min(60.0, max(_INTERVAL_S_MIN, work_s * _PAUSE_PER_WORK)))

    def forget(self, namespace: str) -> None:
        """Drop what is known about a namespace."""
        self.bytes_used.pop(namespace, None)
        self._sizes.pop(namespace, None)

    async def _measure_all(self, namespaces: set[str]) -> None:
        for namespace in self._sizes.keys() - namespaces:
            self.forget(namespace)
        problem = ""
        for namespace in namespaces:
            try:
                self.bytes_used[namespace] = await self.measure(namespace)
            except DecubeError as error:
                problem = "the usage of quotas for jobs is outdated: see the server's log"
                _log.warning("cannot measure a namespace", namespace=namespace, error=error.message)
        self.problem = problem

    async def measure(self, namespace: str) -> int:
        """Return the bytes that a namespace has stored. Raises the errors of the storage."""
        store, total = self._runs.store, await self._measure_runs(namespace)
        for keys in definition_ranges(namespace):
            total += sum([len(row.value) async for row in read_all(store, keys)])
        for folder in await upload_folders(self._logs.location, namespace):
            total += await self._measure_folder(folder)
        return total

    async def _measure_runs(self, namespace: str) -> int:
        entries = read_all(self._runs.store, KeyRange.prefix(index_prefix("namespace", namespace)))
        known, now_s = self._sizes.get(namespace, {}), self._clock.unix_s()
        sizes, outdated, pruned = {}, [], set()
        async for entry in entries:
            run_id = run_id_of_entry(entry.key)
            if is_pruned := entry.value == PRUNED:
                pruned.add(run_id)
            size = known.get(run_id)
            if size is not None and now_s < size.valid_until_s and size.is_pruned == is_pruned:
                sizes[run_id] = size
            else:
                outdated.append(run_id)
        self._sizes[namespace] = sizes
        async for batch in cooperative_batches(outdated, BATCH_MAX):
            for run_id, row in zip(batch, await self._runs.rows(batch), strict=True):
                if row is not None and run_id in pruned:
                    sizes[run_id] = _RunSize(len(row.value), math.inf, is_pruned=True)
                elif row is not None:
                    sizes[run_id] = await self._measure_run(row, now_s)
        return sum(size.size_bytes for size in sizes.values())

    async def _measure_run(self, row: KeyValue, now_s: float) -> _RunSize:
        size, run = len(row.value), self._runs.decode_or_report(row)
        if run is None:
            return _RunSize(size, math.inf)
        name, status, file_bytes = run.metadata.name, run.status, 0
        for attempt in range(1, 1 if run.spec.is_workflow else status.attempt + 1):
            size += (await self._logs.extent(LogId(int(name), attempt))).end
        if run.spec.task.results and status.attempt:
            file_bytes = await self._measure_folder(f"{FILES_FOLDER}/{name}")
        ended_s = status.finished_at and datetime.fromisoformat(status.finished_at).timestamp()
        if not ended_s or now_s < ended_s + _SETTLED_S:
            return _RunSize(size + file_bytes, now_s)
        expiry_s = max(ended_s + self._files_s, now_s + _SWEPT_S) if file_bytes else math.inf
        return _RunSize(size + file_bytes, expiry_s)

    async def _measure_folder(self, folder: str) -> int:
        return sum(stored.size_bytes for stored in await self._logs.location.list_objects(folder))
