"""Scripts behave as in a terminal: all their processes count, and nothing reaches later jobs."""

from __future__ import annotations

import os
import resource
import signal
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess, is_alive, pid_in
from tests.support.jobs.fake_server import JobServer, job_server
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

# It reports SIGTERM only after its parent has had the time to exit.
TOOL = "trap 'sleep 0.3; echo cleaned; exit' TERM; echo $$; sleep 300 & wait"
LEFT_RUNNING = b"[decube: the command has exited: stopping the processes that it left running]\n"


@pytest.fixture(scope="module")
def server() -> Iterator[JobServer]:
    with job_server() as running:
        yield running


@pytest.fixture(scope="module", autouse=True)
def executor(
    server: JobServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ExecutorProcess]:
    process = ExecutorProcess(tmp_path_factory.mktemp("shell") / "executor", server.address)
    process.start()
    yield process
    process.close()


@pytest.mark.parametrize("wrapper", ["", "timeout 300", "setsid", "setsid env -i"])
def test_all_processes_of_a_cancelled_job_may_clean_up(server: JobServer, wrapper: str) -> None:
    """They were killed when their shell had exited, or got no SIGTERM in a group of their own."""
    # `timeout` passes the signal on, so the tool ignores a second one.
    tool = TOOL.replace("trap '", 'trap \'trap "" TERM; ')
    run = server.submit("sh", "-c", f'{wrapper} sh -c "$0"; echo finished', tool)
    pid = pid_in(server, run.id)
    server.cancel(run)
    server.wait(run)
    assert (run.state, run.exit_code) == ("CANCELLED", 128 + signal.SIGTERM)
    assert run.log.endswith(b"cleaned\n")
    assert not is_alive(pid)


def test_output_is_read_after_the_command_has_exited(server: JobServer) -> None:
    """The end of a log that went through `tee` or `sort` was lost."""
    script = "exec > >(sleep 0.3; sort); echo b; echo a; exit 3"
    run = server.wait(server.submit("bash", "-c", script))
    assert (run.exit_code, run.log) == (3, b"a\nb\n")


def test_processes_that_outlast_the_command_are_stopped_and_its_result_stands(
    server: JobServer,
) -> None:
    run = server.submit("sh", "-c", 'sh -c "$0" &', TOOL, timeout_seconds=4)
    pid = pid_in(server, run.id)
    server.wait(run)
    assert (run.state, run.log) == ("SUCCEEDED", b"%d\n%bcleaned\n" % (pid, LEFT_RUNNING))
    assert not is_alive(pid)


def test_a_daemon_may_clean_up(server: JobServer, tmp_path: Path) -> None:
    file = tmp_path / "daemon"
    script = f'setsid sh -c "$0" > {file} 2>&1 & until [ -s {file} ]; do sleep 0.01; done'
    run = server.wait(server.submit("sh", "-c", script, TOOL))
    assert (run.state, run.log) == ("SUCCEEDED", LEFT_RUNNING)
    assert file.read_text().endswith("cleaned\n")


def test_a_text_file_without_an_interpreter_is_a_shell_script(
    server: JobServer, tmp_path: Path
) -> None:
    for name, content in (("script", 'echo "hello $1"\n'), ("binary", "\0\1\2")):
        (tmp_path / name).write_text(content)
        (tmp_path / name).chmod(0o755)
    assert server.wait(server.submit(str(tmp_path / "script"), "you")).log == b"hello you\n"
    assert server.wait(server.submit(str(tmp_path / "binary"))).reason.endswith("format error")


@pytest.mark.parametrize(
    "script", ["chmod 555 .", "touch f; chmod 0 . ..", "cd /; rmdir $OLDPWD; ln -s {} $OLDPWD"]
)
def test_a_job_cannot_spoil_the_directory_of_the_next_one(
    server: JobServer, executor: ExecutorProcess, script: str, tmp_path: Path
) -> None:
    """Directories were reused with the mode that the last job had left."""
    (tmp_path / "kept").touch()
    script = script.format(tmp_path)
    first = server.wait(server.submit("sh", "-c", f"pwd; {script}"))
    second = server.wait(server.submit("sh", "-c", "ls -A; stat -c %a .; pwd"))
    mode, directory = second.log.decode().splitlines()
    assert mode == "700"
    assert Path(directory) != Path(first.log.decode().strip())
    folders = (executor.directory / "runs", executor.directory / "trash")
    wait_until(lambda: not any(map(os.listdir, folders)), "nothing is left")
    assert (tmp_path / "kept").exists()


@pytest.mark.parametrize("space_returns", [True, False])
def test_a_log_marks_what_a_full_disk_lost_and_continues(
    server: JobServer, executor: ExecutorProcess, tmp_path: Path, *, space_returns: bool
) -> None:
    """The log ended without a note, before the error that explained the failure."""
    wait = "until [ -e {0}/{1} ]; do sleep 0.01; done"
    script = (
        f"echo $$; {wait.format(tmp_path, 'full')}; seq 100000; touch {tmp_path}/printed; "
        f"{wait.format(tmp_path, 'on')}; echo the real error; exit 1"
    )
    run = server.submit("sh", "-c", script)
    pid_in(server, run.id)
    supervisor = executor.supervisor()
    limits = resource.prlimit(supervisor, resource.RLIMIT_FSIZE)
    resource.prlimit(supervisor, resource.RLIMIT_FSIZE, (1000, limits[1]))
    try:
        (tmp_path / "full").touch()
        wait_until((tmp_path / "printed").exists, "the job has printed")
        if space_returns:
            resource.prlimit(supervisor, resource.RLIMIT_FSIZE, limits)
            wait_until(lambda: run.log.endswith(b"\n100000\n"), "the log continues")
        (tmp_path / "on").touch()
        server.wait(run)
    finally:
        resource.prlimit(supervisor, resource.RLIMIT_FSIZE, limits)
    before, rest = run.log.split(b"\n[decube: ")
    note, after = rest.split(b"]\n")
    missing, _, reason = note.decode().partition(" bytes are missing here, because ")
    assert reason == "the executor could not write them: file too large"
    numbers = "".join(f"{number}\n" for number in range(1, 100_001))
    whole = f"{pid_in(server, run.id)}\n{numbers}the real error\n".encode()
    assert (before, after) == (whole[:1000], whole[1000 + int(missing) :])
