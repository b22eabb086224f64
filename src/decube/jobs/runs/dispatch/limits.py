"""The concurrency limits of queued runs, with the current `max_running` of their jobs.

A run stores the limits of the definition with which it was queued. `max_running` follows later
changes, so that an operator can throttle or drain a queue. Limits by label stay: they protect what
the stored command works on, and a workflow passes them on to its steps.

The quota of a namespace is one more limit, `quota/NAMESPACE`. It applies only to runs that need an
executor, so a workflow holds none of it while its steps wait for it.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import msgspec

from decube.jobs.definitions.service import JOBS
from decube.jobs.definitions.steps import max_running_of
from decube.jobs.namespaces import namespace_of
from decube.jobs.runs.storage import RUNS
from decube.jobs.types import JobSpec
from decube.kit.errors import Corrupt
from decube.kit.text import escape_bytes
from decube.objects.cache import Cache

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.jobs.quotas import JobQuotas
    from decube.jobs.runs.dispatch.summary import RunSummary
    from decube.objects.cache_storage import Entry
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

QUOTA_LIMIT: Final = "quota/"
STORAGE_LIMIT: Final = "storage/"
"""It has no slots, and applies while a namespace has used up its bytes."""


class _JobSummary(msgspec.Struct, frozen=True):
    spec: JobSpec = JobSpec()


class CurrentLimits:
    """Finds the limits that apply to a run now. `jobs` has the `max_running` of each job."""

    def __init__(self, store: Store, runs: Cache[RunSummary], quotas: JobQuotas) -> None:
        self.quotas = quotas
        self.jobs: Cache[int] = Cache(store, JOBS.scope(), view=_max_running_of)
        self._runs = runs

    def of(self, run: Entry[RunSummary]) -> Mapping[str, int]:
        """Return the size of each concurrency limit that a run needs to start, by name."""
        spec, limits = run.view.spec, self._of_job(run)
        if spec.is_workflow or not (namespace := namespace_of(spec.job)):
            return limits
        quota = self.quotas.of(namespace)
        if quota.is_full and not spec.parent:  # A workflow must not stop halfway.
            limits = {STORAGE_LIMIT + namespace: 0, **limits}
        if math.isfinite(quota.runs_max):
            limits = {**limits, QUOTA_LIMIT + namespace: int(quota.runs_max)}
        return limits

    def _of_job(self, run: Entry[RunSummary]) -> Mapping[str, int]:
        spec = run.view.spec
        limit = f"job/{spec.job}"
        job, stored = self._job(spec.job), spec.limits.get(limit, 0)
        if job is None or job.view == stored or spec.is_inline:
            return spec.limits
        size = job.view
        # A run can be newer than the cache of jobs, so then the lower limit applies.
        if stored and job.row.mod_revision < self._outermost(run).row.create_revision:
            size = min(size or stored, stored)
        return {name: size for name, size in {**spec.limits, limit: size}.items() if size}

    def held_by(self, run: Entry[RunSummary]) -> list[str]:
        """Return the limits in which a run takes room."""
        held = [limit_of_slot(slot) for slot in run.view.status.slots]
        return held + list(filter(self.max_running, limits_without_slot(run.view)))

    def max_running(self, limit: str) -> int:
        """Return the current size of a job's limit or a quota; 0 without one, and for others."""
        kind, _, name = limit.partition("/")
        if limit.startswith(QUOTA_LIMIT):
            return int(size) if math.isfinite(size := self.quotas.of(name).runs_max) else 0
        return job.view if kind == "job" and (job := self._job(name)) else 0

    def has_job(self, name: str) -> bool:
        """Return whether a job is published."""
        return self._job(name) is not None

    def _job(self, name: str) -> Entry[int] | None:
        return self.jobs.get(f"{JOBS.root}{name}".encode())

    def _outermost(self, run: Entry[RunSummary]) -> Entry[RunSummary]:
        """Return the run that was queued with the definition of this one: its top workflow."""
        while parent := self._runs.get(f"{RUNS.root}{run.view.spec.parent}".encode()):
            run = parent
        return run


def limit_of_slot(slot: str) -> str:
    """Return the name of the concurrency limit to which a slot belongs."""
    return slot.rpartition("/")[0]


def limits_without_slot(run: RunSummary) -> list[str]:
    """Return the limits of a run's job and namespace toward which it counts without a slot."""
    spec, status = run.spec, run.status
    if status.state == "PENDING":
        return []
    limits = [] if spec.is_inline else [f"job/{spec.job}"]
    if not spec.is_workflow and (namespace := namespace_of(spec.job)):
        limits.append(QUOTA_LIMIT + namespace)
    return [limit for limit in limits if limit not in map(limit_of_slot, status.slots)]


def job_name_of(job: Entry[int]) -> str:
    """Return the name of a cached job."""
    return job.row.key[len(JOBS.root) :].decode(errors="replace")


def _max_running_of(row: KeyValue) -> int:
    try:
        return max_running_of(msgspec.json.decode(row.value, type=_JobSummary).spec)
    except msgspec.DecodeError as error:
        raise Corrupt(f"the stored job {escape_bytes(row.key)} cannot be read: {error}") from error
