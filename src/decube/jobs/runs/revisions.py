"""Stores the large parts of a job's definition once, however many runs execute them.

A *job revision* holds a command, its image and the steps of a workflow, at
`/decube/job-revisions/DIGEST`. A stored run has the SHA-256 digest in `spec.revision` instead, and
keeps the small fields that its states depend on. A short command stays in the run, where it takes
less space than a reference. Revisions never change, so a cached one is never stale.

`index.py` records which runs use a revision, and `indexer.py` deletes those without any.
"""

from __future__ import annotations

import hashlib
from collections import OrderedDict
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.jobs.types import Step, StepJob
from decube.kit.errors import Corrupt
from decube.objects.kind import ROOT
from decube.store.types import KeyRange, Put, RangeRequest

if TYPE_CHECKING:
    from decube.jobs.runs.types import Run
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store

REVISIONS_PREFIX: Final = f"{ROOT}job-revisions/".encode()
UPGRADED_SERVER_LABEL: Final = " upgraded-server"
"""Runs that a release before 0.9.0 stored without their command require it; all executors match."""
_INLINE_CHARACTERS_MAX: Final = 400
_CACHE_BYTES_MAX: Final = 8 << 20


class JobRevision(msgspec.Struct, frozen=True, omit_defaults=True):
    """The fields of `RunSpec` and its `Task` that runs share."""

    image_name: str = ""
    command: tuple[str, ...] = ()
    steps: tuple[Step, ...] = ()
    step_jobs: dict[str, StepJob] = {}


def revision_key(digest: str) -> bytes:
    """Return the store key of a job revision."""
    return REVISIONS_PREFIX + digest.encode()


def split_revision(run: Run) -> tuple[Run, Put | None]:
    """Return a complete run as it is stored, and the write of its job revision if it needs one."""
    spec, task = run.spec, run.spec.task
    if not spec.steps and sum(map(len, task.command)) <= _INLINE_CHARACTERS_MAX:
        return (replace(run, spec=replace(spec, revision="")) if spec.revision else run), None
    revision = JobRevision(task.image_name, task.command, spec.steps, spec.step_jobs)
    value = msgspec.json.encode(revision)
    digest = hashlib.sha256(value).hexdigest()
    stored = without_revision(replace(run, spec=replace(spec, revision=digest)))
    return stored, Put(revision_key(digest), value)


def without_revision(run: Run) -> Run:
    """Return a run without the fields that its job revision holds. Dispatch needs the image."""
    if not run.spec.revision:
        return run
    return _with_fields(run, JobRevision(run.spec.task.image_name))


def _with_fields(run: Run, revision: JobRevision) -> Run:
    requires = dict(run.spec.task.requires)
    requires.pop(UPGRADED_SERVER_LABEL, None)
    task = replace(
        run.spec.task, image_name=revision.image_name, command=revision.command, requires=requires
    )
    spec = replace(run.spec, task=task, steps=revision.steps, step_jobs=revision.step_jobs)
    return replace(run, spec=spec)


class RevisionReader:
    """Completes stored runs with their job revisions, and caches the most recently used ones."""

    def __init__(self, store: Store, unreadable: UnreadableRows) -> None:
        self._store = store
        self._unreadable = unreadable
        self._cache: OrderedDict[str, tuple[JobRevision, int]] = OrderedDict()
        self._cached_bytes = 0

    async def complete(self, run: Run) -> Run:
        """Return a stored run with its command and steps. Raises `Corrupt`."""
        digest = run.spec.revision
        if not digest:
            return run
        if digest in self._cache:
            self._cache.move_to_end(digest)
            revision, _ = self._cache[digest]
        else:
            revision = await self._read(digest, run)
        return _with_fields(run, revision)

    async def _read(self, digest: str, run: Run) -> JobRevision:
        key = revision_key(digest)
        subject = f"the definition of run {run.metadata.name} at {key.decode()}"
        advice = "a new run of the unchanged job stores it again"
        rows = (await self._store.range(RangeRequest(range=KeyRange(key)))).kvs
        if not rows:
            raise Corrupt(f"{subject} is missing: {advice}")
        value = rows[0].value
        if hashlib.sha256(value).hexdigest() != digest:
            self._unreadable.report("job-revisions", rows[0], "it does not have its digest")
            raise Corrupt(f"{subject} is damaged: delete that key, then {advice}")
        try:
            revision = msgspec.json.decode(value, type=JobRevision)
        except msgspec.DecodeError as error:
            raise Corrupt(f"{subject} needs a newer release: {error}") from error
        self._remember(digest, revision, len(value))
        return revision

    def _remember(self, digest: str, revision: JobRevision, size_bytes: int) -> None:
        if digest not in self._cache:  # another request may have read it meanwhile
            self._cache[digest] = (revision, size_bytes)
            self._cached_bytes += size_bytes
        while self._cached_bytes > _CACHE_BYTES_MAX:
            _, (_, freed_bytes) = self._cache.popitem(last=False)
            self._cached_bytes -= freed_bytes
