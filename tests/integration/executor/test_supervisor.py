"""Jobs end with the lease of their executor, whatever happens to it."""

from __future__ import annotations

import os
import signal
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess, is_alive, pid_in
from tests.support.waiting import pause, wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.jobs.fake_server import FakeRun, JobServer

LEASE_S = 6
# For jobs that must outlast a stall of the machine.
LONG_LEASE_S, TTL_S = 15, 8
# It ignores SIGTERM, has a child that left its session, and writes the time since the boot.
STUBBORN = (
    "trap '' TERM; (trap '' TERM; setsid sleep 300) & echo $$; "
    "while cat /proc/uptime >> {}; do sleep 0.05; done"
)


def started(server: JobServer, *command: str, **fields: object) -> tuple[FakeRun, int]:
    """Run a job until the server has its report, which can arrive after its first output."""
    run = server.wait(server.submit(*command, **fields), "RUNNING")
    return run, pid_in(server, run.id)


@pytest.mark.parametrize("how", ["killed", "stopped", "cut off"])
def test_jobs_end_before_another_attempt_starts(
    server: JobServer, executor: ExecutorProcess, tmp_path: Path, how: str
) -> None:
    """The server gives the run to others after the lease."""
    server.lease_s, server.ttl_s = LONG_LEASE_S, TTL_S
    executor.start()
    beat = tmp_path / "beat"
    run, pid = started(server, "sh", "-c", STUBBORN.format(beat))
    kept, kept_pid = started(server, "sh", "-c", "echo $$; exec sleep 300", on_lost="keep")
    if how == "killed":
        executor.kill()
    elif how == "stopped":
        pause(executor.pid)
    else:
        server.open.clear()
    (_, until_s), *_ = server.sessions.values()
    wait_until(lambda: not is_alive(pid), "the job has ended")
    assert float(beat.read_text().splitlines()[-1].split()[0]) < until_s
    jobs = [pid for pid in executor.processes() if pid != executor.supervisor()]
    wait_until(lambda: [*filter(is_alive, jobs)] == [kept_pid], "only the kept job runs")
    assert (run.attempt, kept.attempt) == (1, 1)


def test_a_job_continues_while_a_long_poll_hangs(
    server: JobServer, executor: ExecutorProcess
) -> None:
    """Only the responses to long polls moved the deadline, counted from their requests."""
    server.lease_s, server.ttl_s = LONG_LEASE_S, TTL_S
    executor.start()
    run, _ = started(server, "sh", "-c", f"echo $$; sleep {LONG_LEASE_S}", on_lost="fail")
    server.late_responses.append("/work")
    assert server.wait(run).state == "SUCCEEDED"


def test_a_job_that_was_stopped_with_the_lease_starts_again(
    server: JobServer, executor: ExecutorProcess
) -> None:
    server.lease_s = LEASE_S
    executor.start()
    run, pid = started(server, "sh", "-c", "echo $$; sleep 300")
    pause(executor.pid)
    wait_until(lambda: not is_alive(pid), "the job has ended")
    executor.send(signal.SIGCONT)
    wait_until(
        lambda: [report.attempt for report in run.reports] == [1, 2], "the next attempt runs"
    )


def test_a_job_that_ends_during_a_registration_starts_again(
    server: JobServer, executor: ExecutorProcess
) -> None:
    """Its run stayed as it was forever: the new session had it, and the executor did not."""
    server.lease_s = LEASE_S
    executor.start()
    run, pid = started(server, "sh", "-c", "echo $$; sleep 300")
    server.late_responses.append("/sessions")
    server.sessions.clear()
    wait_until(lambda: not is_alive(pid), "the job has ended")
    server.late.set()
    wait_until(lambda: run.attempt > 1, "the next attempt starts")


def test_the_output_of_a_lost_attempt_arrives_when_its_executor_is_back(
    server: JobServer, executor: ExecutorProcess, tmp_path: Path
) -> None:
    """What the job printed after its executor was killed was deleted, if that took 30 seconds."""
    server.lease_s = LEASE_S
    executor.start()
    goes_on = tmp_path / "on"
    script = f"echo $$; until [ -e {goes_on} ]; do sleep 0.01; done; echo late; exec sleep 300"
    run, pid = started(server, "sh", "-c", script, on_lost="fail")
    executor.kill()
    goes_on.touch()
    wait_until(lambda: not is_alive(pid), "the job has ended")
    server.wait(run, "LOST")
    executor.start()
    wait_until(lambda: 1 in run.ended_logs, "the log is complete")
    assert (run.state, run.log) == ("LOST", f"{pid}\nlate\n".encode())


def test_a_killed_supervisor_is_replaced(server: JobServer, executor: ExecutorProcess) -> None:
    """Its jobs have no parent that sees their end, so they start again or fail."""
    executor.start()
    run, pid = started(server, "sh", "-c", "echo $$; exec sleep 300")
    kept, kept_pid = started(server, "sh", "-c", "echo $$; exec sleep 300", on_lost="keep")
    os.kill(executor.supervisor(), signal.SIGKILL)
    wait_until(lambda: not is_alive(pid) and not is_alive(kept_pid), "the jobs have ended")
    wait_until(lambda: run.attempt == 2 and run.log, "the next attempt")
    assert server.wait(kept).reason.startswith("its result is unknown")
    assert kept.log.startswith(b"%d\n\n[decube: the log ends here, because" % kept_pid)


def test_a_job_starts_although_the_supervisor_was_killed_before(
    server: JobServer, executor: ExecutorProcess
) -> None:
    """Its run stayed ASSIGNED, and the executor did not end any more."""
    executor.start()
    server.wait(server.submit("true"))
    supervisor = executor.supervisor()
    pause(supervisor)
    run = server.submit("echo", "hello")
    wait_until(lambda: run.attempt == 1, "the executor has the run")
    os.kill(supervisor, signal.SIGKILL)
    assert server.wait(run).state == "SUCCEEDED"


def test_a_supervisor_without_an_executor_ends(
    server: JobServer, executor: ExecutorProcess
) -> None:
    executor.start()
    server.wait(server.submit("true"))
    supervisor = executor.supervisor()
    executor.kill()
    wait_until(lambda: not is_alive(supervisor), "the supervisor has ended")
