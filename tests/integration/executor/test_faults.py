"""Lost responses, errors and slow servers: nothing starts twice, and no byte is sent twice."""

from __future__ import annotations

import signal
from typing import TYPE_CHECKING

from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.jobs.executor_process import ExecutorProcess
    from tests.support.jobs.fake_server import JobServer

SHORT_JOBS = 20


def test_requests_are_repeated(server: JobServer, executor: ExecutorProcess) -> None:
    server.failures += ["/sessions", "/work", "/reports", "/log", "/reports", "/log"]
    server.lost_responses += ["/sessions", "/log", "/reports", "/log", "/reports"]
    executor.start()
    script = "for i in 1 2 3 4 5; do echo $i; sleep 0.05; done"
    run = server.wait(server.submit("sh", "-c", script))
    assert (run.state, run.attempt, run.log) == ("SUCCEEDED", 1, b"1\n2\n3\n4\n5\n")
    assert not server.failures
    assert not server.lost_responses


def test_a_stopped_executor_ends_its_session_after_an_overtaken_poll(
    server: JobServer, executor: ExecutorProcess
) -> None:
    """It waited for that poll instead, and its runs stayed RUNNING until the lease ended."""
    server.lease_s = 600
    server.delays_long_polls = True
    executor.start()
    wait_until(lambda: any("/work" in request for request in server.requests), "it polls")
    executor.send(signal.SIGTERM)
    assert executor.wait() == 0
    assert not server.sessions


def test_a_slow_server_does_not_slow_jobs(
    server: JobServer, executor: ExecutorProcess, tmp_path: Path
) -> None:
    executor.start()
    done = tmp_path / "done"
    run = server.submit("sh", "-c", f"yes 0123456789abcdef | head -c 20000000; touch {done}")
    wait_until(lambda: run.log, "the job runs")
    server.open.clear()
    wait_until(done.exists, "the job has ended")
    server.open.set()
    server.wait(run)
    wait_until(lambda: len(run.log) == 20_000_000, "the log is complete")
    assert run.log == (b"0123456789abcdef\n" * 1_176_471)[:20_000_000]


def test_an_executor_waits_for_its_server(server: JobServer, executor: ExecutorProcess) -> None:
    server.failures += ["/sessions"] * 3
    executor.start()
    assert server.wait(server.submit("true")).state == "SUCCEEDED"
    assert executor.output.read_text().count("waiting for the server") == 1


def test_an_assignment_that_is_repeated_after_the_result_starts_nothing(
    server: JobServer, executor: ExecutorProcess, tmp_path: Path
) -> None:
    """The job started again, which no server learned."""
    file = tmp_path / "starts"
    executor.start()
    run = server.wait(server.submit("sh", "-c", f"echo >> {file}"))
    # As at a server whose copy of the run is old.
    run.state, run.attempt = "PENDING", 0
    wait_until(lambda: run.attempt == 1, "the run was handed out again")
    assert server.wait(server.submit("true")).state == "SUCCEEDED"
    assert file.read_text() == "\n"


def test_a_response_from_before_the_current_session_starts_nothing(
    server: JobServer, executor: ExecutorProcess, tmp_path: Path
) -> None:
    """The job started although the server had given it to the next attempt."""
    goes_on, file = tmp_path / "on", tmp_path / "starts"
    executor.start()
    first = server.submit("sh", "-c", f"until [ -e {goes_on} ]; do sleep 0.01; done")
    server.wait(first, "RUNNING")
    server.late_responses.append("/work")
    late = server.submit("sh", "-c", f"echo $DECUBE_ATTEMPT >> {file}")
    server.wait(late, "ASSIGNED")
    server.sessions.clear()
    goes_on.touch()
    wait_until(lambda: len(server.registrations) > 1, "the executor has a new session")
    server.wait(first)
    server.late.set()
    assert server.wait(late).attempt == 2
    assert file.read_text() == f"{late.id}.2\n"


def test_results_of_short_jobs_come_with_the_next_request_for_work(
    server: JobServer, executor: ExecutorProcess
) -> None:
    """Each short job took a request more, and most of the server's time."""
    executor.start("--runtime", "simulated")
    for number in range(SHORT_JOBS):
        if number == SHORT_JOBS // 2:
            server.failures.append("/work")
        assert server.wait(server.submit("true"), "SUCCEEDED").attempt == 1
    assert server.reports_with_work
    executor.send(signal.SIGTERM)
    assert executor.wait() == 0
    assert not server.sessions
