"""What a job gets, and what the server learns about it."""

from __future__ import annotations

import signal
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess, is_alive, pid_in
from tests.support.jobs.fake_server import JobServer, job_server
from tests.support.jobs.real_server import RealJobServer
from tests.support.node import NodeProcess
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def real_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealJobServer]:
    node = NodeProcess(tmp_path_factory.mktemp("node"))
    node.ensure_started()
    yield RealJobServer(node)
    node.kill()


@pytest.fixture(params=["fake", "real"])
def server(request: pytest.FixtureRequest) -> Iterator[JobServer]:
    """Return the fake, and a server that must behave like it."""
    if request.param == "real":
        yield request.getfixturevalue("real_server")
    else:
        with job_server() as running:
            yield running


@pytest.fixture(autouse=True)
def _started(executor: ExecutorProcess) -> Iterator[None]:
    executor.start(environment={"SECRET_OF_THE_EXECUTOR": "x"})
    yield
    executor.stop()


def test_output_and_exit_code_are_the_true_ones(server: JobServer) -> None:
    run = server.submit("sh", "-c", "echo one; echo two >&2; echo three; exit 3")
    server.wait(run)
    assert (run.state, run.exit_code, run.log) == ("FAILED", 3, b"one\ntwo\nthree\n")
    assert server.wait(server.submit("true")).state == "SUCCEEDED"


def test_a_signal_is_named(server: JobServer) -> None:
    run = server.wait(server.submit("sh", "-c", "kill -SEGV $$"))
    assert (run.state, run.exit_code) == ("FAILED", 128 + signal.SIGSEGV)
    assert run.reason == "ended by signal 11: segmentation fault"


def test_a_command_inherits_no_ignored_signal(server: JobServer) -> None:
    run = server.wait(server.submit("grep", "SigIgn", "/proc/self/status"))
    ignored = int(run.log.split()[1], 16)
    names = ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGPIPE", "SIGXFSZ")
    assert not [name for name in names if ignored >> (signal.Signals[name] - 1) & 1]


def test_a_command_that_cannot_run_is_named(server: JobServer) -> None:
    run = server.wait(server.submit("no-such-command", "x"))
    assert (run.state, run.exit_code) == ("FAILED", 127)
    assert run.reason == "cannot run no-such-command: no such file or directory"
    assert server.wait(server.submit("/etc/passwd")).exit_code == 126


def test_the_environment_has_nothing_of_the_executor(server: JobServer) -> None:
    run = server.submit("env", environment={"NAME": "Ann\nB=C"})
    names = {line.partition("=")[0] for line in server.wait(run).log.decode().splitlines()}
    details = {"EXECUTION_ID", "EXECUTION_NAME", "IMAGE_TAG", "JOB_NAME", "USER_EMAIL"}
    login = {"PATH", "HOME", "USER", "LOGNAME", "SHELL", "LANG", "PWD"}
    assert names - details == login | {"DECUBE_ATTEMPT", "NAME", "B"}


def test_each_job_starts_in_an_empty_directory(
    server: JobServer, executor: ExecutorProcess, tmp_path: Path
) -> None:
    kept = tmp_path / "kept"
    (kept / "inner").mkdir(parents=True)
    script = f"ls -A; mkdir -p a/b; touch a/b/c .d; ln -s {kept} link; chmod 500 a; pwd"
    first = server.wait(server.submit("sh", "-c", script))
    assert first.log.decode().startswith(str(executor.directory))
    wait_until(lambda: not Path(first.log.decode().strip()).exists(), "it is deleted")
    assert (kept / "inner").exists()
    second = server.wait(server.submit("sh", "-c", "ls -A; pwd; rmdir $PWD"))
    assert second.log.count(b"\n") == 1
    assert server.wait(server.submit("sh", "-c", "ls -A; pwd")).log.count(b"\n") == 1


def test_a_timeout_ends_the_whole_group(server: JobServer) -> None:
    script = "sleep 300 & echo $!; sleep 300"
    run = server.submit("sh", "-c", script, timeout_seconds=12)
    child = pid_in(server, run.id)
    server.wait(run)
    assert (run.state, run.exit_code) == ("TIMED_OUT", 128 + signal.SIGTERM)
    wait_until(lambda: not is_alive(child), "the child has ended")


def test_a_cancelled_job_may_clean_up(server: JobServer) -> None:
    script = "trap 'echo cleaned; exit 5' TERM; echo ready; while :; do sleep 0.01; done"
    run = server.submit("sh", "-c", script)
    wait_until(lambda: run.log == b"ready\n", "the job runs")
    server.cancel(run)
    server.wait(run)
    assert (run.state, run.exit_code) == ("CANCELLED", 5)
    assert run.log.endswith(b"cleaned\n")


def test_processes_that_a_job_leaves_end_with_it(server: JobServer) -> None:
    """They left the process group, as daemons do. One also removed its mark."""
    other = server.submit("sleep", "300")
    server.wait(other, "RUNNING")
    run = server.submit("sh", "-c", "setsid sh -c 'echo $$; sleep 300 & echo $!; wait' & sleep 1")
    pids = [pid_in(server, run.id, line) for line in range(2)]
    server.wait(run)
    wait_until(lambda: not any(map(is_alive, pids)), "the daemon has ended")
    unmarked = server.submit("sh", "-c", "setsid env -i sleep 300 & echo $!; sleep 0.2")
    pid = pid_in(server, unmarked.id)
    server.wait(unmarked)
    assert server.runs[other.id].state == "RUNNING"
    server.cancel(other)
    wait_until(lambda: not is_alive(pid), "the unmarked process has ended after the last job")


def test_secrets_do_not_reach_the_server(server: JobServer) -> None:
    run = server.submit(
        *("sh", "-c", "printf hun; sleep 0.1; echo ter2; echo a $KEY b; echo $OPEN"),
        environment={"KEY": "hunter2", "OPEN": "x"},
        secret_names=("KEY",),
    )
    assert server.wait(run).log == b"***\na *** b\nx\n"


def test_a_log_ends_at_its_limit_and_the_job_goes_on(server: JobServer) -> None:
    script = "yes | head -c 30000000; exit 4"
    run = server.wait(server.submit("sh", "-c", script, log_bytes_max=1_000_000))
    assert (run.exit_code, len(run.log)) == (4, 1_000_000)
    assert run.log.endswith(b"\n[decube: the log ends at its limit of 1000000 bytes]\n")


def test_limits_that_are_not_enforced_are_named(server: JobServer) -> None:
    require("cgroup v1")
    run = server.wait(server.submit("echo", "x", memory_bytes=1 << 30))
    note = b"[decube: the limits memory_bytes and cpus are not enforced: this system has no cgroup"
    assert run.log == note + b" v2]\nx\n"
