"""Followers get every byte once, from any server, and end with the log or the run."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.cost import calls_on_loop
from tests.support.jobs.logs import LOG, RUN, KnownRuns, logs_in, running
from tests.support.waiting import WAIT_S_MAX, wait_until_asleep

from decube.archives.location.directory import DirectoryLocation
from decube.jobs.logs.run_lookup import RunState
from decube.jobs.runs.ids import created_at
from decube.kit.clock import ManualClock
from decube.kit.errors import Conflict, NotFound

if TYPE_CHECKING:
    from pathlib import Path

    from decube.jobs.logs.service import LogService


@pytest.fixture
def location(tmp_path: Path) -> DirectoryLocation:
    return DirectoryLocation(tmp_path)


async def followed(logs: LogService, offset: int = 0) -> bytes:
    async with asyncio.timeout(WAIT_S_MAX):
        log = await logs.reader.select(str(LOG.run), LOG.attempt)
        return b"".join([chunk async for chunk in logs.reader.follow(log, offset)])


async def test_a_follower_sees_appends_before_they_are_saved(location: DirectoryLocation) -> None:
    logs = logs_in(location)
    chunks = logs.reader.follow(await logs.reader.select(str(RUN)), 0)
    for number in range(3):
        reading = asyncio.ensure_future(anext(chunks))
        await asyncio.sleep(0)
        await logs.writer.append(LOG, number, b"x")
        assert await reading == b"x"


async def test_a_follower_continues_from_its_offset_and_ends_with_the_log(
    location: DirectoryLocation,
) -> None:
    async with running(logs_in(location)) as logs:
        following = asyncio.create_task(followed(logs, 4))
        await logs.writer.append(LOG, 0, b"one\ntwo\n")
        await logs.writer.append(LOG, 8, b"three\n", is_end=True)
        assert await following == b"two\nthree\n"


async def test_an_executor_can_change_the_server_during_a_run(
    location: DirectoryLocation,
) -> None:
    a, b = (logs_in(location, is_shared=True) for _ in range(2))
    following = [asyncio.create_task(followed(logs)) for logs in (a, b)]
    await a.writer.append(LOG, 0, b"from a, ")
    await a.writer.flush()
    await a.writer.append(LOG, 8, b"not saved yet, ")
    async with running(b):
        with pytest.raises(Conflict) as rejected:
            await b.writer.append(LOG, 23, b"from b")
        assert rejected.value.details == {"offset": 8}
        await b.writer.append(LOG, 8, b"not saved yet, from b")
        await a.writer.flush()
        await b.writer.append(LOG, 29, b", the end", is_end=True)
    expected = b"from a, not saved yet, from b, the end"
    assert await asyncio.gather(*following) == [expected, expected]


@pytest.mark.parametrize("is_over", [False, True])
async def test_another_server_has_the_log_of_a_short_run_at_once(
    location: DirectoryLocation, *, is_over: bool
) -> None:
    """Followers waited for two seconds, and the log of a run that had just ended was empty."""
    clock = ManualClock(created_at(str(RUN)))
    runs = KnownRuns({str(RUN): RunState(1, is_over, "node-2", has_exit_code=is_over)})
    here = logs_in(location, runs=runs, is_shared=True, clock=clock)
    there = logs_in(location, is_shared=True, clock=ManualClock())

    async def read() -> bytes:
        return await here.reader.read((await here.reader.select(str(RUN))).id, 0)

    async with running(there), asyncio.timeout(WAIT_S_MAX):
        reading = asyncio.create_task(read() if is_over else followed(here))
        await wait_until_asleep(clock)
        await there.writer.append(LOG, 0, b"done", is_end=True)
        await clock.advance(0.05)
        assert await reading == b"done"


async def test_a_log_is_found_at_the_new_server_of_its_executor(
    location: DirectoryLocation,
) -> None:
    """Until the run ended, users were sent to the earlier server, which had failed."""
    runs = KnownRuns({str(RUN): RunState(1, is_over=False, server="node-2")})
    logs = logs_in(location, runs=runs)
    with pytest.raises(NotFound, match="on server node-2"):
        await logs.reader.select(str(RUN))
    await logs.writer.append(LOG, 0, b"from the beginning")
    assert (await logs.reader.select(str(RUN))).id == LOG


async def test_an_attempt_that_a_run_never_had_is_not_found(location: DirectoryLocation) -> None:
    """Its log was empty, as if it had printed nothing."""
    runs = KnownRuns({str(RUN): RunState(2, is_over=True)})
    logs = logs_in(location, runs=runs)
    assert (await logs.reader.select(str(RUN), 1)).id.attempt == 1
    with pytest.raises(NotFound, match="ended with attempt 2: it has no attempt 3"):
        await logs.reader.select(str(RUN), 3)


async def test_a_follower_ends_when_a_lost_run_has_no_end_in_its_log(
    location: DirectoryLocation,
) -> None:
    clock = ManualClock()
    runs = KnownRuns({str(RUN): RunState(1, is_over=False)})
    logs = logs_in(location, runs=runs, clock=clock)
    await logs.writer.append(LOG, 0, b"unfinished")
    following = asyncio.create_task(followed(logs))
    for _ in range(4):
        await wait_until_asleep(clock)
        await clock.advance(3)
    assert not following.done()
    runs[str(RUN)] = RunState(2, is_over=False)
    while not following.done():
        await wait_until_asleep(clock)
        await clock.advance(3)
        await asyncio.sleep(0)
    assert await following == b"unfinished"


async def test_a_follower_does_not_wait_if_no_upload_can_come(location: DirectoryLocation) -> None:
    """It waited for two poll intervals. This clock stands still."""
    clock = ManualClock()
    for run in (
        RunState(0, is_over=True),
        RunState(2, is_over=False, lost_at={1: clock.now() - timedelta(seconds=15)}),
        RunState(1, is_over=True, finished_at=clock.now() - timedelta(days=1), has_exit_code=True),
    ):
        logs = logs_in(location, runs=KnownRuns({str(RUN): run}), clock=clock)
        assert await followed(logs) == b""


async def test_a_follower_waits_for_a_log_that_a_report_has_overtaken(
    location: DirectoryLocation,
) -> None:
    clock = ManualClock()
    for run in (
        RunState(1, is_over=True, lost_at={1: clock.now() - timedelta(seconds=10)}),
        RunState(1, is_over=True, finished_at=clock.now() - timedelta(hours=1), has_exit_code=True),
    ):
        logs = logs_in(location, runs=KnownRuns({str(RUN): run}), clock=clock)
        reading = asyncio.ensure_future(
            anext(logs.reader.follow(await logs.reader.select(str(RUN)), 0))
        )
        await wait_until_asleep(clock)
        await logs.writer.append(LOG, 0, b"late")
        assert await reading == b"late"


@pytest.mark.parametrize(
    ("lines", "tail"),
    [(0, b""), (1, b"last\n"), (2, b"b\nlast\n"), (3, b"a\nb\nlast\n"), (9, b"a\nb\nlast\n")],
)
async def test_a_tail_has_the_last_lines(
    location: DirectoryLocation, lines: int, tail: bytes
) -> None:
    logs = logs_in(location)
    await logs.writer.append(LOG, 0, b"a\nb\nlast\n")
    offset = await logs.reader.offset_of_tail(LOG, lines)
    assert await logs.reader.read(LOG, offset) == tail


async def test_a_tail_does_not_visit_each_line(location: DirectoryLocation) -> None:
    """A million short lines delayed all other requests."""
    logs = logs_in(location)
    await logs.writer.append(LOG, 0, b"\n" * 100_000)
    assert await calls_on_loop(lambda: logs.reader.offset_of_tail(LOG, 99_999)) < 1000


async def test_a_tail_counts_lines_across_pieces(location: DirectoryLocation) -> None:
    logs = logs_in(location)
    content = b"".join(b"%d %s\n" % (number, b"x" * 1000) for number in range(1000))
    await logs.writer.append(LOG, 0, content)
    await logs.writer.flush()
    offset = await logs.reader.offset_of_tail(LOG, 600)
    assert content[offset:].startswith(b"400 ")
