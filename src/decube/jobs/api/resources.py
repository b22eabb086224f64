"""Reads, lists and watches jobs and runs for the Kubernetes API.

A run moves to another key when it finishes, and one watch of the store cannot cover both. The
changes of unfinished runs set the order and the revisions. A second watch adds only the deletions
of finished ones, with the revision that the first has reached.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Any

from decube.jobs.api.documents import document_schema, job_document, run_document
from decube.jobs.definitions.service import JOBS
from decube.jobs.namespaces import namespace_of, qualify
from decube.jobs.runs.history import RunQuery
from decube.jobs.runs.storage import FINISHED_RUNS, RUNS
from decube.kit.errors import Invalid, NotFound
from decube.model.job_resources import Change, DocumentPage
from decube.model.names import ALL_NAMESPACES, Namespace
from decube.objects.codec import Codec
from decube.objects.namespace_start import require_own_revision
from decube.store.types import KeyRange, RangeRequest, Revision, WatchRequest

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator

    from decube.access.guard import Guard
    from decube.jobs.api.services import JobServices
    from decube.jobs.runs.storage import RunStorage
    from decube.jobs.runs.types import Run
    from decube.model.job_resources import Document, JobResource, Scope
    from decube.store.types import Event, KeyValue, WatchBatch


class StoredJobResources:
    """The `JobResources` of a server."""

    def __init__(self, services: JobServices, storage: RunStorage, guard: Guard) -> None:
        self._services = services
        self._storage = storage
        self._store = storage.store
        self._guard = guard
        self._job_codec = Codec(JOBS, services.unreadable)

    @property
    def is_only_for_administrators(self) -> bool:
        """Whether access control is off."""
        return not self._guard.is_on

    def schema(self, resource: JobResource) -> dict[str, Any]:
        """Return the structural schema of a resource."""
        return document_schema(resource)

    async def get(self, scope: Scope, name: str) -> Document | None:
        """Read an object; None if the scope has none of that name."""
        with suppress(NotFound, Invalid):
            if scope.resource == "jobs" and "/" not in name:
                return job_document(await self._services.jobs.get(qualify(scope.namespace, name)))
            if scope.resource == "runs":
                run = await self._storage.get(name)
                return self._current_document(run) if _is_in(scope, run.spec.job) else None
        return None

    async def list(self, scope: Scope, limit: int, continue_token: str) -> DocumentPage:
        """Read a page of jobs by name, or of runs, newest first."""
        if scope.resource == "runs":
            return await self._list_runs(scope, limit, continue_token)
        page = await self._services.jobs.list(
            scope.labels, namespace=scope.namespace, limit=limit, continue_token=continue_token
        )
        jobs = [job_document(job) for job in page.items if _is_in(scope, job.metadata.name)]
        return DocumentPage(jobs, page.resource_version, page.continue_token)

    async def _list_runs(self, scope: Scope, limit: int, continue_token: str) -> DocumentPage:
        """Read the current runs. All pages have the revision from before the first one."""
        first, _, before = continue_token.partition("-")
        if not continue_token:
            read = await self._store.range(RangeRequest(range=KeyRange(RUNS.prefix())))
            first = str(read.revision)
        elif not (before and first.isascii() and first.isdecimal() and len(first) <= len(before)):
            raise Invalid("the continue token is not that of a list of runs", field="continue")
        fields, is_of_one = scope.fields, scope.namespace != ALL_NAMESPACES
        if run_id := fields.get("metadata.name"):
            document = await self.get(scope, run_id)
            return DocumentPage([document] if document else [], int(first))
        query = RunQuery(
            namespace=scope.namespace,
            selector=scope.labels,
            job=qualify(scope.namespace, fields.get("spec.job", "")) if is_of_one else "",
            state=fields.get("status.state", ""),
            parent=fields.get("spec.parent", ""),
            limit=limit,
            before=before,
        )
        page = await self._services.history.list(query)
        runs = [self._current_document(run) for run in page.runs if _is_listed(scope, run)]
        return DocumentPage(runs, int(first), page.before and f"{first}-{page.before}")

    async def watch(self, scope: Scope, revision: int) -> AsyncGenerator[Change]:
        """Yield the changes after a revision. Raises `Compacted`."""
        watch = self._watch_jobs if scope.resource == "jobs" else self._watch_runs
        await require_own_revision(self._store, scope.namespace, revision)
        async with aclosing(watch(scope, revision)) as changes:
            async for change in changes:
                yield change

    async def _watch_jobs(self, scope: Scope, revision: int) -> AsyncGenerator[Change]:
        def document_of(row: KeyValue | None) -> Document | None:
            job = row and self._job_codec.decode_or_report(row)
            return job_document(job) if job and _is_in(scope, job.metadata.name) else None

        keys = JOBS.scope(None if scope.namespace == ALL_NAMESPACES else Namespace(scope.namespace))
        async with self._store.watch(_changes_after(keys, revision)) as batches:
            async for batch in batches:
                for event in batch.events:
                    after = None if event.deleted else document_of(event.kv)
                    yield Change(event.kv.mod_revision, document_of(event.previous), after)
                yield Change(batch.revision, None, None)

    async def _watch_runs(self, scope: Scope, revision: int) -> AsyncGenerator[Change]:
        async with (
            self._store.watch(_changes_after(RUNS.scope(), revision)) as unfinished,
            self._store.watch(_changes_after(FINISHED_RUNS.scope(), revision)) as finished,
            aclosing(_merge(unfinished, finished)) as batches,
        ):
            async for source, batch in batches:
                for event in batch.events:
                    if source is unfinished:
                        yield await self._change_of_unfinished(scope, event)
                    elif event.deleted:
                        yield Change(revision, self._stored_document(scope, event.previous), None)
                if source is unfinished:
                    revision = batch.revision
                    yield Change(revision, None, None)

    async def _change_of_unfinished(self, scope: Scope, event: Event) -> Change:
        before = self._stored_document(scope, event.previous)
        row: KeyValue | None = event.kv
        if event.deleted:
            # As it is now: the deletion of the finished run may have been reported already.
            run_id = event.kv.key.removeprefix(RUNS.prefix())
            (row,) = await self._storage.rows([run_id]) if before else (None,)
        return Change(event.kv.mod_revision, before, self._stored_document(scope, row))

    def _stored_document(self, scope: Scope, row: KeyValue | None) -> Document | None:
        is_of_team = scope.namespace not in ("", ALL_NAMESPACES)
        if row is None or (is_of_team and f'"{scope.namespace}/'.encode() not in row.value):
            return None  # Most are of other teams, and need no decoding.
        run = self._storage.decode_or_report(row)
        return run_document(run) if run and _is_listed(scope, run) else None

    def _current_document(self, run: Run) -> Document:
        return run_document(self._services.dispatcher.with_pending_reason(run))


def _is_in(scope: Scope, job: str) -> bool:
    namespace = namespace_of(job)
    return bool(namespace) if scope.namespace == ALL_NAMESPACES else namespace == scope.namespace


def _is_listed(scope: Scope, run: Run) -> bool:
    """As in the API of jobs, the runs of a workflow's own commands appear only on request."""
    is_requested = "spec.parent" in scope.fields or "metadata.name" in scope.fields
    return _is_in(scope, run.spec.job) and (is_requested or not run.spec.is_inline)


def _changes_after(keys: KeyRange, revision: int) -> WatchRequest:
    start = Revision(revision + 1)
    return WatchRequest(range=keys, start_revision=start, prev_kv=True, progress=True)


async def _merge(
    *watches: AsyncIterator[WatchBatch],
) -> AsyncGenerator[tuple[AsyncIterator[WatchBatch], WatchBatch]]:
    """Yield the batches of several watches as they arrive, until one ends."""
    reads = {asyncio.ensure_future(anext(watch, None)): watch for watch in watches}
    try:
        while True:
            done, _ = await asyncio.wait(reads, return_when=asyncio.FIRST_COMPLETED)
            read = next(read for read in reads if read in done)
            watch = reads.pop(read)
            if (batch := read.result()) is None:
                return
            yield watch, batch
            reads[asyncio.ensure_future(anext(watch, None))] = watch
    finally:
        for read in reads:
            read.cancel()
        await asyncio.gather(*reads, return_exceptions=True)
