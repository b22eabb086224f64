"""The keys that index runs. They have no values, and sort by time, like the ids that end them.

    /decube/run-index/job/JOB/ID            every run
    /decube/run-index/state/STATE/ID        finished runs
    /decube/run-index/revision/DIGEST/ID    runs that use a job revision
    /decube/run-index/namespace/NAME/ID     runs of a namespace

The transactions that create, finish and delete a run also write its entries. Old data has none, so
`indexer.py` verifies the index and repairs it.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final, Literal
from urllib.parse import quote

from decube.jobs.namespaces import namespace_of
from decube.objects.kind import ROOT

if TYPE_CHECKING:
    from decube.jobs.runs.types import Run

IndexName = Literal["job", "state", "revision", "namespace"]
INDEX_PREFIX: Final = f"{ROOT}run-index/".encode()
FINISHED_STATES: Final = ("SUCCEEDED", "FAILED", "CANCELLED", "TIMED_OUT", "LOST")


@lru_cache(maxsize=1024)
def index_prefix(index: IndexName, value: str | None = None) -> bytes:
    """Return the key prefix of an index, or of its entries for one job, state or revision."""
    path = "" if value is None else quote(value, safe="", errors="replace") + "/"
    return INDEX_PREFIX + f"{index}/{path}".encode()


def state_entry(run: Run) -> bytes:
    """Return the entry that a run gains when it finishes."""
    return index_prefix("state", run.status.state) + run.metadata.name.encode()


def index_entries(run: Run, *, is_finished: bool) -> list[bytes]:
    """Return all entries of a stored run."""
    run_id = run.metadata.name.encode()
    entries = [index_prefix("job", run.spec.job) + run_id]
    if namespace := namespace_of(run.spec.job):
        entries.append(index_prefix("namespace", namespace) + run_id)
    if run.spec.revision:
        entries.append(index_prefix("revision", run.spec.revision) + run_id)
    if is_finished:
        entries.append(state_entry(run))
    return entries


def run_id_of_entry(key: bytes) -> bytes:
    """Return the end of an entry's key, which is also the end of its run's key."""
    return key.removeprefix(INDEX_PREFIX).split(b"/", 2)[-1]
