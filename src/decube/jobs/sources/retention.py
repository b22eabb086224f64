"""Deletes the archives of scripts that neither a job nor an unfinished run refers to.

An archive goes only if two sweeps in a row find it unused and unchanged. Between them, a request
that had read the old job has stored its run. No job may have changed during the second sweep.
References are searched in the stored bytes, so that an unreadable row keeps its scripts too.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.jobs.definitions.service import JOBS
from decube.jobs.runs.revisions import REVISIONS_PREFIX
from decube.jobs.runs.storage import RUNS
from decube.jobs.scripts import SCRIPTS_PREFIX
from decube.store.pages import read_all
from decube.store.row_format import RAW
from decube.store.table import Table, commit, provided
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    KeyRange,
    RangeRequest,
)

if TYPE_CHECKING:
    from decube.store.protocol import Store

_ARCHIVES: Final = Table(SCRIPTS_PREFIX, RAW, "scripts")
_REFERENCE: Final = re.compile(rb'"sha256": ?"([0-9a-f]{64})"')
_REVISION: Final = re.compile(rb'"revision": ?"([0-9a-f]{64})"')


class ScriptRetention:
    """Remembers the unused archives from one sweep to the next."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._unused: set[tuple[bytes, int]] = set()

    async def sweep(self) -> None:
        """Delete the archives that the last sweep has found unused too."""
        listing = RangeRequest(range=_ARCHIVES.keys(), keys_only=True)
        listed = await self._store.range(listing)
        rows = listed.kvs
        used = await self._read_references() if rows else set()
        unused = {
            (row.key, int(row.mod_revision))
            for row in rows
            if row.key.rpartition(b"/")[2] not in used
        }
        no_new_job = Compare(
            JOBS.scope(), CompareTarget.MOD_REVISION, CompareOperator.LESS, listed.revision + 1
        )
        for key, revision in unused & self._unused:
            deletion = _ARCHIVES.row_at(key).deleting(revision)
            await commit(self._store, provided(no_new_job), deletion)
        self._unused = unused

    async def _read_references(self) -> set[bytes]:
        digests: set[bytes] = set()
        revisions: set[bytes] = set()
        for kind in (JOBS, RUNS):
            async for row in read_all(self._store, kind.scope()):
                digests.update(_REFERENCE.findall(row.value))
                revisions.update(_REVISION.findall(row.value))
        # The jobs that a workflow's later steps will run are in its job revision.
        for revision in revisions:
            async for row in read_all(self._store, KeyRange(REVISIONS_PREFIX + revision)):
                digests.update(_REFERENCE.findall(row.value))
        return digests
