"""Deletes what jobs keep in a terminating namespace, and reports its usage of quotas.

The namespace controller calls `delete` until nothing remains, and only then lets the Namespace go.
So the order to delete is a stored `deletionTimestamp`, never the absence of a Namespace, and a new
leader continues where a crashed one stopped. A run's record goes last, because it leads to the log
and the files. The grants of executors go after the runs, whose ends they must report.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.access.namespace_trust import NamespaceTrust
from decube.jobs.admission import read_namespace
from decube.jobs.artifacts.storage import FILES_FOLDER, upload_folders
from decube.jobs.runs.dispatch.queue import run_id_of
from decube.jobs.runs.history import keys_of_finished_run
from decube.jobs.runs.index import index_prefix, run_id_of_entry
from decube.jobs.runs.states import cancel
from decube.jobs.runs.storage import FINISHED_RUNS, RUNS, RunUpdate
from decube.jobs.teams.keys import definition_ranges, record_ranges
from decube.jobs.triggers.types import TRIGGERS
from decube.kit.errors import Conflict
from decube.model.names import Namespace
from decube.model.namespace_content import ACTIVE_RUNS, JOB_BYTES
from decube.store.pages import read_all
from decube.store.types import Delete, KeyRange, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from decube.jobs.api.services import JobServices
    from decube.jobs.runs.storage import RunStorage
    from decube.jobs.runs.types import Run
    from decube.jobs.teams.usage import StorageMeter
    from decube.kit.clock import Clock
    from decube.store.types import Compare

_CONTROLLER: Final = "system:namespace-controller"
_RUNS_PER_CALL: Final = 500
_DELETIONS_MAX: Final = 100
"""Per transaction; etcd allows 128 operations."""


class JobContent:
    """The `NamespaceContent` of jobs. `withdraw_grants` takes a namespace from all executors."""

    def __init__(
        self,
        services: JobServices,
        runs: RunStorage,
        meter: StorageMeter,
        clock: Clock,
        withdraw_grants: Callable[[str], Awaitable[None]],
    ) -> None:
        self._services = services
        self._runs = runs
        self._store = runs.store
        self._meter = meter
        self._clock = clock
        self._withdraw_grants = withdraw_grants

    def usage(self, namespace: str) -> Mapping[str, int]:
        """Return the active runs of a namespace, and its bytes if they are measured."""
        usage = {ACTIVE_RUNS: self._services.dispatcher.queue.active_runs(namespace)}
        if namespace in self._meter.bytes_used:
            usage[JOB_BYTES] = self._meter.bytes_used[namespace]
        return usage

    async def delete(self, namespace: str, uid: str) -> Mapping[str, int]:
        """Delete a part of a terminating namespace, and count what remains.

        Raises `Conflict` if the store has no such terminating Namespace.
        """
        state, is_terminating = await read_namespace(self._store, namespace)
        if state.uid != uid or not state.deletion_timestamp:
            raise Conflict(f"the namespace {namespace} is not being deleted")
        await NamespaceTrust(self._store).note_deletion(namespace)
        unfinished = list(self._services.dispatcher.runs.select("namespace", namespace))
        await self._cancel([run_id_of(entry) for entry in unfinished])
        await self._delete_definitions(namespace, is_terminating)
        if unfinished:
            return {"runs": len(unfinished)}
        if remaining := await self._delete_runs(namespace, is_terminating):
            return {"runs": remaining}
        for folder in await upload_folders(self._services.logs.storage.location, namespace):
            await self._delete_folder(folder)
        await self._withdraw_grants(namespace)
        await self._services.dispatcher.known.withdraw(namespace)
        self._meter.forget(namespace)
        return {}

    async def _cancel(self, run_ids: Sequence[str]) -> None:
        """Cancel runs by force: steps that clean up have neither secrets nor an account left."""
        now = self._clock.now()

        def cancel_by_force(run: Run) -> Run:
            return cancel(run, _CONTROLLER, now, is_forced=True)

        await self._runs.update_all([(RunUpdate(name, cancel_by_force), None) for name in run_ids])

    async def _delete_definitions(self, namespace: str, is_terminating: Compare) -> None:
        # One by one, because that also revokes their secrets for the case of a restore.
        async for row in read_all(self._store, TRIGGERS.scope(Namespace(namespace))):
            await self._services.triggers.delete(TRIGGERS.identity(row.key)[1])
        ranges = definition_ranges(namespace)
        for keys in record_ranges(namespace):
            ranges += [
                KeyRange(row.key)
                async for row in read_all(self._store, keys)
                if b"/" in row.key.removeprefix(keys.key)
            ]
        await self._delete_keys(ranges, is_terminating)

    async def _delete_runs(self, namespace: str, is_terminating: Compare) -> int:
        """Delete the oldest runs with their logs and files, and return how many there were."""
        index = KeyRange.prefix(index_prefix("namespace", namespace))
        page = await self._store.range(RangeRequest(range=index, limit=_RUNS_PER_CALL))
        run_ids = [run_id_of_entry(entry.key) for entry in page.kvs]
        if not run_ids:
            return 0
        keys: list[bytes] = []
        for run_id, row in zip(run_ids, await self._runs.rows(run_ids), strict=True):
            run = None if row is None else self._runs.decode_or_report(row)
            if row is None or run is None:
                keys += [prefix + run_id for prefix in (RUNS.prefix(), FINISHED_RUNS.prefix())]
            elif row.key.startswith(RUNS.prefix()):  # the cache lags
                return page.count
            else:
                keys += keys_of_finished_run(run)
                if run.spec.task.results:
                    await self._delete_folder(f"{FILES_FOLDER}/{run.metadata.name}")
        logs = self._services.logs
        await logs.writer.flush()
        await logs.storage.remove_runs({int(run_id) for run_id in run_ids if run_id.isdigit()})
        entries = [entry.key for entry in page.kvs]
        keys = [key for key in dict.fromkeys(keys) if not key.startswith(index.key)] + entries
        await self._delete_keys([KeyRange(key) for key in keys], is_terminating)
        return page.count

    async def _delete_folder(self, folder: str) -> None:
        location = self._services.logs.storage.location
        await location.delete([stored.key for stored in await location.list_objects(folder)])

    async def _delete_keys(self, ranges: Sequence[KeyRange], is_terminating: Compare) -> None:
        for start in range(0, len(ranges), _DELETIONS_MAX):
            deletions = tuple(map(Delete, ranges[start : start + _DELETIONS_MAX]))
            result = await self._store.txn(Txn(compares=(is_terminating,), success=deletions))
            if not result.succeeded:
                raise Conflict("the namespace has changed during its deletion")
