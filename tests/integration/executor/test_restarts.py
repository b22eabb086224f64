"""A restarted executor settles what it left, and a stopping one leaves nothing."""

from __future__ import annotations

import signal
from typing import TYPE_CHECKING

from tests.support.jobs.executor_process import ExecutorProcess, is_alive, pid_in
from tests.support.waiting import wait_until

from decube.jobs.protocol import AttemptId

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.jobs.fake_server import JobServer


def test_results_and_running_jobs_are_taken_over(
    server: JobServer, executor: ExecutorProcess, tmp_path: Path
) -> None:
    executor.start()
    ends, runs = tmp_path / "ends", tmp_path / "runs"
    script = "echo $$; until [ -e {} ]; do sleep 0.01; done; echo end; exit 3"
    ended = server.submit("sh", "-c", script.format(ends))
    running = server.submit("sh", "-c", script.format(runs))
    pids = [pid_in(server, run.id) for run in (ended, running)]
    executor.kill()
    ends.touch()
    wait_until(lambda: not is_alive(pids[0]), "the first job has ended")
    executor.start()
    assert (server.wait(ended).exit_code, ended.log) == (3, f"{pids[0]}\nend\n".encode())
    assert is_alive(pids[1])
    assert set(server.registrations[-1].resumed) == {
        AttemptId(run.id, 1) for run in (ended, running)
    }
    runs.touch()
    assert (server.wait(running).exit_code, running.log) == (3, f"{pids[1]}\nend\n".encode())
    assert [run.attempt for run in server.runs.values()] == [1, 1]
    assert server.log_bytes_received == len(ended.log) + len(running.log)


def test_a_job_that_others_have_now_is_stopped_after_a_restart(
    server: JobServer, executor: ExecutorProcess
) -> None:
    executor.start()
    run = server.submit("sh", "-c", "echo $$; exec sleep 300")
    pid = pid_in(server, run.id)
    wait_until(lambda: run.state == "RUNNING", "the executor has reported the start")
    executor.kill()
    run.attempt, run.executor = 2, "another"
    executor.start()
    wait_until(lambda: not is_alive(pid), "the job has ended")
    assert (run.state, run.exit_code) == ("RUNNING", None)


def test_sigterm_lets_jobs_finish_and_takes_no_new_ones(
    server: JobServer, executor: ExecutorProcess, tmp_path: Path
) -> None:
    executor.start()
    goes_on = tmp_path / "on"
    run = server.submit("sh", "-c", f"echo $$; until [ -e {goes_on} ]; do sleep 0.01; done")
    pid_in(server, run.id)
    executor.send(signal.SIGTERM)
    wait_until(lambda: b'"stopping"' in executor.output.read_bytes(), "it is stopping")
    late = server.submit("true")
    goes_on.touch()
    assert executor.wait() == 0
    assert (run.state, late.state) == ("SUCCEEDED", "PENDING")
    assert not server.sessions


def test_a_second_sigterm_stops_the_jobs(server: JobServer, executor: ExecutorProcess) -> None:
    executor.start()
    run = server.submit("sh", "-c", "echo $$; exec sleep 300")
    kept = server.submit("sh", "-c", "echo $$; exec sleep 300", on_lost="keep")
    pid, kept_pid = pid_in(server, run.id), pid_in(server, kept.id)
    executor.send(signal.SIGTERM)
    wait_until(lambda: b'"stopping"' in executor.output.read_bytes(), "it is stopping")
    executor.send(signal.SIGTERM)
    assert executor.wait() == 0
    assert (is_alive(pid), run.state) == (False, "PENDING")
    assert [report.state for report in run.reports] == ["RUNNING", "LOST"]
    assert len(server.registrations) == 1
    assert (is_alive(kept_pid), kept.state) == (True, "RUNNING")


def test_a_directory_with_files_of_others_is_rejected(executor: ExecutorProcess) -> None:
    """The executor emptied directories like work/1, and changed who can enter the directory."""
    file = executor.directory / "work" / "1" / "thesis.txt"
    file.parent.mkdir(parents=True)
    file.write_text("mine")
    executor.directory.chmod(0o755)
    executor.start()
    assert executor.wait() == 2
    assert "has files of others, such as work" in executor.output.read_text()
    assert file.read_text() == "mine"
    assert executor.directory.stat().st_mode & 0o777 == 0o755


def test_a_directory_has_one_executor(server: JobServer, executor: ExecutorProcess) -> None:
    executor.start()
    server.wait(server.submit("true"))
    other = ExecutorProcess(executor.directory, server.address)
    other.start()
    assert other.wait() == 20
    assert "another executor uses" in executor.output.read_text()
