"""Root starts jobs as another user, which cannot read what the executor keeps."""

from __future__ import annotations

import tempfile
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.jobs.fake_server import JobServer

pytestmark = pytest.mark.requires("root")


@pytest.fixture
def open_directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


def test_a_job_has_only_the_rights_of_its_user(server: JobServer, open_directory: Path) -> None:
    executor = ExecutorProcess(open_directory / "executor", server.address)
    try:
        executor.start("--user", "nobody")
        script = "id -un; id -G; touch mine; ls ../../../attempts 2>/dev/null || echo no; pwd"
        run = server.wait(server.submit("sh", "-c", script))
        lines = run.log.decode().splitlines()
        assert (lines[:2], lines[-2]) == (["nobody", "65534"], "no")
        wait_until(lambda: not Path(lines[-1]).exists(), "its directory is deleted")
        # Opening the pipe was denied, and the variables were unset or unusable.
        script = "echo $USER > /dev/stdout; echo $LOGNAME > /dev/stderr; $SHELL -c 'touch ~/f'"
        run = server.wait(server.submit("sh", "-euc", script))
        assert (run.exit_code, run.log) == (0, b"nobody\nnobody\n")
        assert server.wait(server.submit("no-such-command")).exit_code == 127
        assert server.wait(server.submit("sh", "-c", "exit 7")).exit_code == 7
    finally:
        executor.stop()
        executor.close()


def test_a_secret_file_belongs_to_the_user_of_the_job(
    server: JobServer, open_directory: Path
) -> None:
    with closing(ExecutorProcess(open_directory / "executor", server.address)) as executor:
        executor.start("--user", "nobody")
        script = 'stat -c "%U %a" "$KEY" "${KEY%/*}"; cat "$KEY"'
        run = server.submit("sh", "-c", script, environment={"KEY": "k"}, secret_files=("KEY",))
        assert server.wait(run).log == b"nobody 600\nnobody 700\nk"


def test_root_must_choose_a_user(executor: ExecutorProcess) -> None:
    executor.start("--user", "")
    assert executor.wait() == 2
    assert "root needs --user" in executor.output.read_text()


def test_a_directory_that_jobs_cannot_enter_is_rejected(
    executor: ExecutorProcess, tmp_path: Path
) -> None:
    tmp_path.chmod(0o700)
    executor.start("--user", "nobody")
    assert executor.wait() == 22
    assert "the user of the jobs cannot enter" in executor.output.read_text()


def test_the_umask_and_file_limit_of_a_shell_do_not_stop_jobs(
    server: JobServer, open_directory: Path, executor: ExecutorProcess
) -> None:
    wrapper = open_directory / "decube"
    wrapper.write_text(f'#!/bin/sh\numask 077; ulimit -Sn 1024; exec {executor.program} "$@"\n')
    wrapper.chmod(0o700)
    executor.program, executor.directory = wrapper, open_directory / "new" / "executor"
    executor.start("--user", "nobody", "--capacity", "600")
    assert int(server.wait(server.submit("sh", "-c", "ulimit -Sn")).log) > 1024
