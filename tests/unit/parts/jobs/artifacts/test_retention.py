"""Which files of runs are deleted, and when."""

from __future__ import annotations

import os
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.queued_runs import queue
from tests.support.store.backends import embedded

from decube.archives.location.directory import DirectoryLocation
from decube.kit.clock import SystemClock
from decube.kit.errors import Corrupt
from decube.objects.codec import UnreadableRows
from decube.parts.jobs.artifacts.retention import FileRetention
from decube.parts.jobs.runs.ids import lowest_id_at
from decube.parts.jobs.runs.storage import RunStorage, RunUpdate
from decube.parts.jobs.runs.types import Run, RunStatus, StepRun, StepStatus
from decube.parts.jobs.types import InputFile, StoredFile
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from pathlib import Path

CLOCK = SystemClock()
LONG_AGO = CLOCK.now() - timedelta(days=2)
STEP, PRODUCER, OTHER = (str(int(lowest_id_at(LONG_AGO)) + number) for number in range(3))


async def test_files_expire_unless_an_unfinished_run_needs_them(tmp_path: Path) -> None:
    """`jobs.file_history`."""
    folder = tmp_path / "job-files"
    kept = {f"{STEP}/a", f"{PRODUCER}/b", "uploads/c", "uploads/young", f"{OTHER}/young"}
    for name in kept | {f"{PRODUCER}/d", f"{OTHER}/e", "uploads/f", "uploads/g.partial-1"}:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()
        if not name.endswith("young"):
            os.utime(folder / name, (0, LONG_AGO.timestamp()))
    async with embedded() as store:
        inputs = (
            InputFile("b", StoredFile("b", "b", 0), PRODUCER),
            InputFile("c", StoredFile("c", "c", 0)),
        )
        (run_id,) = await queue(store, inputs=inputs)
        status = RunStatus(steps=(StepStatus("build", runs=(StepRun(STEP),)),))
        update = RunUpdate(run_id, lambda run: Run(run.metadata, run.spec, status))
        await RunStorage(store, UnreadableRows()).update(update)
        retention = FileRetention(DirectoryLocation(tmp_path), store, 24 * 3600, CLOCK)
        await retention.remove_expired()
        assert {str(path.relative_to(folder)) for path in folder.glob("*/*")} == kept

        # An unreadable run may need any file.
        await store.txn(Txn(success=(Put(f"/decube/runs/{run_id}".encode(), b"{"),)))
        with pytest.raises(Corrupt):
            await retention.remove_expired()
        assert (folder / "uploads" / "c").exists()
