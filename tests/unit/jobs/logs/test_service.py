"""The settings `jobs.log_location`, `jobs.log_max_bytes` and `jobs.history`."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.logs import DAY_S, LOG, KnownRuns, text_of

from decube.config.sections.jobs import JobsSettings
from decube.config.settings import Settings
from decube.jobs.logs.compaction import BLOCKS_MAX
from decube.jobs.logs.service import open_logs
from decube.kit.durations import parse_duration
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

    from decube.jobs.logs.service import LogService


def opened(directory: Path, jobs: JobsSettings) -> LogService:
    return open_logs(Settings(jobs=jobs), directory / "data", KnownRuns())[0]


def files(directory: Path) -> list[Path]:
    return [path for path in directory.rglob("*") if path.is_file()]


async def test_logs_are_in_the_location_of_the_settings(tmp_path: Path) -> None:
    """`jobs.log_location`."""
    for location, directory in (("", "data"), (str(tmp_path / "shared"), "shared")):
        logs = opened(tmp_path, JobsSettings(log_location=location))
        assert logs.storage.is_shared == bool(location)
        await logs.writer.append(LOG, 0, b"text")
        await logs.writer.flush()
        assert len(files(tmp_path / directory / "job-logs")) == 1
    with pytest.raises(Invalid, match=r"jobs\.log_location: .*has only a scheme"):
        opened(tmp_path, JobsSettings(log_location="s3://bucket?x=1"))


async def test_the_settings_limit_each_log(tmp_path: Path) -> None:
    """`jobs.log_max_bytes`."""
    logs = opened(tmp_path, JobsSettings(log_max_bytes=4))
    await logs.writer.append(LOG, 0, b"0123456789")
    assert (await text_of(logs)).startswith(b"0123\n[DeCube: the log is longer than 4 bytes")


async def test_logs_are_removed_after_the_history_of_the_settings(tmp_path: Path) -> None:
    """`jobs.history`."""
    logs = opened(tmp_path, JobsSettings(history=parse_duration("2d")))
    await logs.writer.append(LOG, 0, b"text")
    await logs.writer.flush()
    (file,) = files(tmp_path)
    now = file.stat().st_mtime
    for age_days, is_kept in ((1, True), (3, False)):
        os.utime(file, (now, now - age_days * DAY_S))
        await logs.maintenance.remove_old()
        assert file.exists() == is_kept


async def test_merging_caches_no_indexes(tmp_path: Path) -> None:
    """Each flush left the index of a deleted block in memory."""
    logs = opened(tmp_path, JobsSettings())
    for offset in range(BLOCKS_MAX):
        await logs.writer.append(LOG, offset, b"x")
        await logs.writer.flush()
    await logs.maintenance._compactor.merge()
    assert len(files(tmp_path)) == 1
    assert not logs.storage._catalog._indexes
    assert await text_of(logs) == BLOCKS_MAX * b"x"


async def test_the_limit_of_cached_indexes_includes_their_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A small index counted as 32 bytes, a tenth of its memory."""
    monkeypatch.setattr("decube.jobs.logs.storage._INDEX_CACHE_BYTES", 1000)
    logs = opened(tmp_path, JobsSettings())
    for offset in range(10):
        await logs.writer.append(LOG, offset, b"x")
        await logs.writer.flush()
    assert (await logs.storage.extent(LOG)).end == 10
    assert 0 < len(logs.storage._catalog._indexes) <= 3


async def test_removing_a_run_keeps_the_other_logs_of_its_block(tmp_path: Path) -> None:
    logs, other = opened(tmp_path, JobsSettings()), LOG._replace(run=LOG.run + 1)
    await logs.writer.append(LOG, 0, b"removed")
    await logs.writer.append(other, 0, b"kept")
    await logs.writer.flush()
    await logs.storage.remove_runs({LOG.run})
    (file,) = files(tmp_path)
    assert b"removed" not in file.read_bytes()
    assert await logs.storage.read(other, 0, 100) == b"kept"
