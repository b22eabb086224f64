"""A variable arrives as a private file, which does not outlast its job."""

from __future__ import annotations

import os
import signal
from pathlib import Path
from typing import TYPE_CHECKING

from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.support.jobs.executor_process import ExecutorProcess
    from tests.support.jobs.fake_server import JobServer

CONTENT = "first line \r\nZo\u00eb\n\n"


def start_job(server: JobServer, script: str) -> Path:
    """Start a job with a secret file, and return that file."""
    command = ("sh", "-c", f'echo "$KEY"; {script}')
    run = server.submit(*command, environment={"KEY": CONTENT}, secret_files=("KEY",))
    wait_until(lambda: run.log.endswith(b"\n"), "the job prints the path")
    return Path(run.log.decode().strip())


def test_the_file_is_exact_and_private_and_goes_without_the_executor(
    server: JobServer, executor: ExecutorProcess, tmp_path: Path
) -> None:
    executor.start()
    file = start_job(server, f"until [ -e {tmp_path}/end ]; do sleep 0.02; done")
    assert file.read_bytes() == CONTENT.encode()
    assert (file.stat().st_mode & 0o777, file.parent.stat().st_mode & 0o777) == (0o600, 0o700)
    executor.kill()
    (tmp_path / "end").touch()
    wait_until(lambda: not file.parent.exists(), "the file is deleted")


def test_the_next_supervisor_deletes_the_files_of_a_killed_one(
    server: JobServer, executor: ExecutorProcess
) -> None:
    executor.start()
    file = start_job(server, "exec sleep 600")
    os.kill(executor.supervisor(), signal.SIGKILL)
    wait_until(lambda: not file.parent.exists(), "the file is deleted")


def test_a_job_does_not_start_without_its_file(
    server: JobServer, executor: ExecutorProcess
) -> None:
    executor.start()
    run = server.wait(server.submit("true", secret_files=("KEY",)), "FAILED", "SUCCEEDED")
    assert run.reason == "the server sent no content for the secret file KEY"
