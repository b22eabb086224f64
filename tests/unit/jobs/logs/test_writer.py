"""Appends are kept once and in order, whatever an executor repeats."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.logs import LOG, RUN, KnownRuns, logs_in, running, text_of

from decube.archives.location.directory import DirectoryLocation
from decube.jobs.logs.blocks import LogId
from decube.jobs.logs.run_lookup import RunState
from decube.kit.clock import ManualClock
from decube.kit.errors import Conflict, Unavailable

if TYPE_CHECKING:
    from pathlib import Path

    from decube.jobs.logs.service import LogService


@pytest.fixture
def location(tmp_path: Path) -> DirectoryLocation:
    return DirectoryLocation(tmp_path)


@pytest.fixture
def logs(location: DirectoryLocation) -> LogService:
    return logs_in(location)


async def test_an_append_returns_the_next_offset(logs: LogService) -> None:
    assert await logs.writer.append(LOG, 0, b"one\n") == 4
    assert await logs.writer.append(LOG, 4, b"two\n") == 8
    assert await text_of(logs) == b"one\ntwo\n"


async def test_repeated_and_overlapping_appends_are_kept_once(logs: LogService) -> None:
    await logs.writer.append(LOG, 0, b"one\n")
    assert await logs.writer.append(LOG, 0, b"one\n") == 4
    await logs.writer.flush()
    assert await logs.writer.append(LOG, 2, b"e\ntwo\n") == 8
    assert await text_of(logs) == b"one\ntwo\n"


async def test_a_gap_is_a_conflict_with_the_offset_to_continue_at(logs: LogService) -> None:
    await logs.writer.append(LOG, 0, b"one\n")
    with pytest.raises(Conflict, match="has only 4 bytes") as rejected:
        await logs.writer.append(LOG, 5, b"two\n")
    assert rejected.value.details == {"offset": 4}
    assert await text_of(logs) == b"one\n"


async def test_each_attempt_has_its_own_log(logs: LogService) -> None:
    second = LogId(RUN, 2)
    await logs.writer.append(LOG, 0, b"first")
    await logs.writer.append(second, 0, b"second")
    await logs.writer.flush()
    assert (await text_of(logs), await text_of(logs, second)) == (b"first", b"second")


async def test_the_response_to_an_end_waits_until_the_log_is_saved(
    location: DirectoryLocation, logs: LogService
) -> None:
    async with running(logs):
        await logs.writer.append(LOG, 0, b"done\n", is_end=True)
    restarted = logs_in(location)
    assert await text_of(restarted) == b"done\n"
    assert (await restarted.reader.state(LOG)).is_complete
    with pytest.raises(Conflict, match="has ended"):
        await restarted.writer.append(LOG, 5, b"more")


async def test_after_a_crash_the_executor_repeats_what_was_not_saved(
    location: DirectoryLocation, logs: LogService
) -> None:
    await logs.writer.append(LOG, 0, b"saved ")
    await logs.writer.flush()
    await logs.writer.append(LOG, 6, b"lost ")
    restarted = logs_in(location)
    with pytest.raises(Conflict) as rejected:
        await restarted.writer.append(LOG, 11, b"new")
    assert rejected.value.details == {"offset": 6}
    await restarted.writer.append(LOG, 6, b"lost new")
    assert await text_of(restarted) == b"saved lost new"


async def test_a_log_ends_with_a_note_at_its_size_limit(location: DirectoryLocation) -> None:
    logs = logs_in(location, log_bytes_max=10)
    assert await logs.writer.append(LOG, 0, b"0123456789ab") == 12
    assert await logs.writer.append(LOG, 12, b"cdef", is_end=False) == 16
    await logs.writer.flush()
    assert await logs_in(location).writer.append(LOG, 16, b"ghi") == 19
    note = b"\n[DeCube: the log is longer than 10 bytes, the rest was not kept]\n"
    assert await text_of(logs) == b"0123456789" + note


async def test_a_job_can_have_a_lower_limit(location: DirectoryLocation) -> None:
    runs = KnownRuns({str(RUN): RunState(1, is_over=False, log_bytes_max=70_000)})
    logs = logs_in(location, runs=runs)
    await logs.writer.append(LOG, 0, b"x" * 80_000)
    assert (await text_of(logs)).startswith(b"x" * 70_000 + b"\n[DeCube")


async def test_a_server_that_stops_saves_its_logs_and_rejects_more(
    location: DirectoryLocation, logs: LogService
) -> None:
    await logs.writer.append(LOG, 0, b"last words")
    await logs.writer.close()
    with pytest.raises(Unavailable, match="is stopping"):
        await logs.writer.append(LOG, 10, b"more")
    assert await text_of(logs_in(location)) == b"last words"


async def test_an_append_during_a_save_is_in_the_next_one(
    location: DirectoryLocation, logs: LogService
) -> None:
    await logs.writer.append(LOG, 0, b"one ")
    saving = asyncio.create_task(logs.writer.flush())
    await asyncio.sleep(0)
    await logs.writer.append(LOG, 4, b"two")
    await saving
    assert await text_of(logs) == b"one two"
    await logs.writer.flush()
    assert await text_of(logs_in(location)) == b"one two"


async def test_a_flush_that_hangs_is_a_problem(
    location: DirectoryLocation, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server stayed healthy while its bucket did not respond."""

    async def save_slowly(_: object) -> tuple[()]:
        await clock.advance(61)
        assert "cannot be saved" in logs.writer.problem()
        return ()

    clock = ManualClock()
    logs = logs_in(location, clock=clock)
    monkeypatch.setattr(logs.storage, "save", save_slowly)
    await logs.writer.append(LOG, 0, b"one")
    await logs.writer.flush()
    assert not logs.writer.problem()


async def test_early_flushes_for_other_servers_are_limited(location: DirectoryLocation) -> None:
    """Each is a file, or a request to a bucket. This clock stands still."""
    async with running(logs_in(location, is_shared=True, clock=ManualClock())) as logs:
        for number in range(1, 32):
            await logs.writer.append(LogId(RUN + number, 1), 0, b"", is_end=True)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(logs.writer.append(LOG, 0, b"", is_end=True), 0.05)
