"""Which files of runs are deleted, and when."""

from __future__ import annotations

import os
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.queued_runs import queue
from tests.support.store.backends import embedded

from decube.archives.location.directory import SMALL_BYTES_MAX, DirectoryLocation
from decube.jobs.artifacts.retention import FileRetention
from decube.jobs.artifacts.storage import FileStorage
from decube.jobs.runs.ids import lowest_id_at
from decube.jobs.runs.storage import RunStorage, RunUpdate
from decube.jobs.runs.types import Run, RunStatus, StepRun, StepStatus
from decube.jobs.types import InputFile, StoredFile
from decube.kit.clock import SystemClock
from decube.kit.errors import Corrupt, Invalid
from decube.objects.codec import UnreadableRows
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

CLOCK = SystemClock()
LONG_AGO = CLOCK.now() - timedelta(days=2)
STEP, PRODUCER, OTHER = (str(int(lowest_id_at(LONG_AGO)) + number) for number in range(3))


async def test_files_expire_unless_an_unfinished_run_needs_them(tmp_path: Path) -> None:
    """`jobs.file_history`."""
    folder = tmp_path / "job-files"
    kept = {f"{STEP}/a", f"{PRODUCER}/b", "uploads/c", "uploads/young", f"{OTHER}/young"}
    kept |= {"uploads-0a/h", "uploads-0a/young"}
    expired = {f"{PRODUCER}/d", f"{OTHER}/e", "uploads/f", "uploads/g.partial-1", "uploads-0a/c"}
    for name in kept | expired:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()
        if not name.endswith("young"):
            os.utime(folder / name, (0, LONG_AGO.timestamp()))
    async with embedded() as store:
        inputs = (
            InputFile("b", StoredFile("b", "b", 0), PRODUCER),
            InputFile("c", StoredFile("c", "c", 0)),
            InputFile("h", StoredFile("h", "h", 0), "uploads-0a"),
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


async def test_the_directory_of_a_failed_upload_expires(tmp_path: Path) -> None:
    """It stayed forever, because only the deletion of its last file removed a directory."""

    async def chunks() -> AsyncIterator[bytes]:
        yield bytes(SMALL_BYTES_MAX + 1)

    location, young = DirectoryLocation(tmp_path), str(lowest_id_at(CLOCK.now()))
    for run in (STEP, OTHER, young):
        with pytest.raises(Invalid, match="SHA-256"):
            await FileStorage(location, 1 << 20).write(run, "0" * 64, chunks())
    async with embedded() as store:
        (run_id,) = await queue(store)
        status = RunStatus(steps=(StepStatus("build", runs=(StepRun(STEP),)),))
        update = RunUpdate(run_id, lambda run: Run(run.metadata, run.spec, status))
        await RunStorage(store, UnreadableRows()).update(update)
        await FileRetention(location, store, 24 * 3600, CLOCK).remove_expired()
    assert set(await location.list_folders("job-files")) == {STEP, young}
