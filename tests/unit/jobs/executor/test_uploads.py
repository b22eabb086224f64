"""Uploads of logs to a server that responds late."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from structlog.testing import capture_logs

from decube.jobs.executor.attempts import LocalAttempt
from decube.jobs.executor.uploads import LogUploader
from decube.jobs.protocol import LogOutcome
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.boot_clock import seconds_since_boot
from decube.kit.errors import NotFound, TooLarge, Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.jobs.protocol import LogAppend

LOGS = 40


class SilentServer:
    """Does not respond to last chunks: the logs are not saved yet."""

    def __init__(self) -> None:
        self.content = b""

    async def append_logs(self, appends: Sequence[LogAppend]) -> list[LogOutcome]:
        if not any(append.end for append in appends):
            self.content += b"".join(append.content for append in appends)
            return [LogOutcome(append.offset + len(append.content)) for append in appends]
        await asyncio.Event().wait()
        raise AssertionError(appends)


def ended_attempt(number: int) -> LocalAttempt:
    attempt = LocalAttempt(f"{number}.1")
    attempt.result = {
        "id": f"{number}.1",
        "cause": "exit",
        "exit_code": 0,
        "reason": "",
        "started_at": "",
        "finished_at": "",
        "log_bytes": 0,
        "keep": False,
    }
    return attempt


async def test_results_do_not_wait_until_earlier_logs_are_saved() -> None:
    """Results were reported in bursts, once a second."""
    reported: asyncio.Queue[LocalAttempt] = asyncio.Queue()
    uploads = LogUploader(SilentServer(), reported.put_nowait, reported.put_nowait)  # type: ignore[arg-type]
    running = asyncio.create_task(uploads.run())
    for number in range(LOGS):
        uploads.changed(ended_attempt(number))
        await asyncio.sleep(0.005)
    for _ in range(LOGS):
        await asyncio.wait_for(reported.get(), 20)
    running.cancel()


async def test_an_urgent_result_waits_only_until_the_server_has_its_log() -> None:
    """Each step of a fast workflow waited up to 250 ms for its turn to send its last chunk."""
    server = SilentServer()
    reported: asyncio.Queue[bytes] = asyncio.Queue()

    def report(_: LocalAttempt) -> None:
        reported.put_nowait(server.content)

    running = asyncio.create_task((uploads := LogUploader(server, report, report)).run())  # type: ignore[arg-type]
    for number in range(LOGS):
        attempt = ended_attempt(number)
        attempt.is_urgent, attempt.log_tail, attempt.log_bytes = True, b"x", 1
        uploads.changed(attempt)
        while len(await asyncio.wait_for(reported.get(), 20)) <= number:
            assert number, "the result was reported before its log was sent"
    running.cancel()


class PromotedServer:
    """Lacks the run until the executor has registered again."""

    def __init__(self, rejections: int = 1) -> None:
        rejection = LogOutcome(0, code=NotFound.code, message="no such run")
        self.outcomes = [rejection] * rejections + [LogOutcome(0)]

    async def append_logs(self, _appends: Sequence[LogAppend]) -> list[LogOutcome]:
        return [self.outcomes.pop(0)]


@pytest.mark.parametrize(("is_dropped", "problem"), [(False, ""), (True, "no such run")])
async def test_a_log_waits_until_its_run_is_recreated(problem: str, *, is_dropped: bool) -> None:
    """After a promotion, the whole log was lost if its upload came before the registration."""
    done: asyncio.Queue[LocalAttempt] = asyncio.Queue()
    uploads = LogUploader(PromotedServer(), lambda _: None, done.put_nowait)  # type: ignore[arg-type]
    running, attempt = asyncio.create_task(uploads.run()), ended_attempt(1)
    attempt.is_dropped = is_dropped
    uploads.changed(attempt)
    await asyncio.wait_for(done.get(), 20)
    running.cancel()
    assert attempt.log_problem == problem


async def test_the_delay_grows_until_the_run_is_recreated(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each response reset the backoff, also one that rejected the log."""
    delays_s: list[float] = []

    class RecordedBackoff(Backoff):
        def next_delay_s(self) -> float:
            delays_s.append(super().next_delay_s())
            return delays_s[-1]

    backoff = RecordedBackoff(BackoffPolicy(initial_s=0.001, jitter=0))
    monkeypatch.setattr("decube.jobs.executor.uploads.Backoff", lambda: backoff)
    done: asyncio.Queue[LocalAttempt] = asyncio.Queue()
    uploads = LogUploader(PromotedServer(3), lambda _: None, done.put_nowait)  # type: ignore[arg-type]
    running = asyncio.create_task(uploads.run())
    uploads.changed(ended_attempt(1))
    await done.get()
    running.cancel()
    assert (delays_s, backoff.failures) == ([0.001, 0.002, 0.004], 0)


async def test_uploads_back_off_if_even_the_smallest_is_too_large() -> None:
    """Behind a proxy with such a limit, they were repeated without a pause or a warning."""
    outcomes: list[TooLarge | LogOutcome] = [TooLarge("for the proxy", limit_bytes=0)] * 10
    outcomes.append(LogOutcome(0))

    class Proxy:
        async def append_logs(self, _appends: Sequence[LogAppend]) -> list[LogOutcome]:
            if isinstance(outcome := outcomes.pop(0), TooLarge):
                raise outcome
            return [outcome]

    done: asyncio.Queue[LocalAttempt] = asyncio.Queue()
    uploads = LogUploader(Proxy(), lambda _: None, done.put_nowait)  # type: ignore[arg-type]
    running = asyncio.create_task(uploads.run())
    with capture_logs() as logs:
        uploads.changed(ended_attempt(1))
        await done.get()
    running.cancel()
    assert [entry["error"] for entry in logs] == ["for the proxy"]


@pytest.mark.parametrize(("failure_s", "expected_kib"), [(20, [64, 128, 256, 64]), (0, [256, 256])])
async def test_requests_shrink_only_after_slow_failures_and_grow_again(
    monkeypatch: pytest.MonkeyPatch, failure_s: int, expected_kib: list[int]
) -> None:
    """A request that could not arrive before its timeout was repeated forever."""
    sizes_kib: list[int] = []
    failures_s: list[int] = []
    monkeypatch.setattr(
        "decube.jobs.executor.uploads.seconds_since_boot",
        lambda: seconds_since_boot() + sum(failures_s),
    )

    class BrieflySlowLink:
        async def append_logs(self, appends: Sequence[LogAppend]) -> list[LogOutcome]:
            [append] = appends
            if len(failures_s) < 3:
                failures_s.append(failure_s)
                raise Unavailable("the server did not respond in time")
            sizes_kib.append(len(append.content) // 1024)
            return [LogOutcome(append.offset + len(append.content))]

    done: asyncio.Queue[LocalAttempt] = asyncio.Queue()
    uploads = LogUploader(BrieflySlowLink(), lambda _: None, done.put_nowait)  # type: ignore[arg-type]
    running, attempt = asyncio.create_task(uploads.run()), ended_attempt(1)
    attempt.log_tail, attempt.log_bytes = bytes(1 << 19), 1 << 19
    uploads.changed(attempt)
    await asyncio.wait_for(done.get(), 20)
    running.cancel()
    assert sizes_kib == expected_kib
