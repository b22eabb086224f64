"""Jobs in containers: their output, their end, and what is left of them."""

from __future__ import annotations

import os
import signal
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import is_alive
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.images import Image
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.jobs.executor_process import ExecutorProcess
    from tests.support.jobs.fake_server import JobServer
    from tests.support.nodes.containerd import Containerd

READY = "echo ready; while :; do sleep 0.1; done"


@pytest.fixture(autouse=True)
def _started(executor: ExecutorProcess, containerd: Containerd) -> None:
    executor.start("--runtime", "container", "--containerd", str(containerd.socket))


def test_output_exit_code_and_removal(server: JobServer, containerd: Containerd) -> None:
    run = server.submit(
        *("sh", "-c", "echo a $KEY b; env | cut -d= -f1 | sort; exit 3"),
        image_name=IMAGE,
        environment={"KEY": "hunter2"},
        secret_names=("KEY",),
    )
    server.wait(run)
    assert (run.state, run.exit_code, run.reason) == ("FAILED", 3, "")
    assert run.log.startswith(b"a *** b\n")
    assert {*run.log.decode().split()[3:]} == {"HOME", "HOSTNAME", "KEY", "PATH", "PWD", "SHLVL"}
    assert not containerd.pods()


def test_a_missing_image_and_a_denied_pull_are_named(
    server: JobServer, containerd: Containerd
) -> None:
    names = [f"{containerd.registry}/{name}" for name in ("tool:2", "private:1", "tool:1")]
    missing, private, pulled = (server.submit("true", image_name=name) for name in names)
    server.wait(missing)
    assert (missing.state, missing.exit_code) == ("FAILED", None)
    assert missing.reason == f"cannot pull {names[0]}: {names[0]}: not found"
    assert missing.reason.encode() in missing.log
    assert server.wait(private).reason.endswith("401 Unauthorized")
    assert server.wait(pulled).state == "SUCCEEDED"
    assert server.wait(server.submit("true")).reason.startswith("the job has no image")


def test_a_command_that_is_not_in_the_image_is_named(server: JobServer) -> None:
    run = server.wait(server.submit("no-such-command", image_name=IMAGE))
    assert run.state == "FAILED"
    assert '"no-such-command": executable file not found in $PATH' in run.reason


def test_timeouts_cancellation_and_memory(server: JobServer) -> None:
    script = f"trap 'echo cleaned; exit 5' TERM; exec 2>/dev/null; {READY}"
    cancelled = server.submit("sh", "-c", script, image_name=IMAGE)
    timed_out = server.submit("sh", "-c", script, image_name=IMAGE, timeout_seconds=1)
    memory = "x=$(head -c 60000000 /dev/zero | tr '\\0' x); echo ${#x}"
    greedy = server.submit("sh", "-c", memory, image_name=IMAGE, memory_bytes=20 << 20)
    wait_until(lambda: cancelled.log == b"ready\n", "the job runs")
    server.cancel(cancelled)
    server.wait(cancelled)
    assert (cancelled.state, cancelled.exit_code) == ("CANCELLED", 5)
    assert cancelled.log == b"ready\ncleaned\n"
    assert server.wait(timed_out).state == "TIMED_OUT"
    assert server.wait(greedy).reason == "it used more than its limit of 20971520 bytes of memory"


def test_all_processes_get_the_grace_period(server: JobServer) -> None:
    """Only the shell got SIGTERM, and ignored it. Its script must not continue either."""
    tool = f"trap 'sleep 0.3; echo cleaned; exit' TERM; exec 2>/dev/null; {READY}"
    run = server.submit("sh", "-c", 'sh -c "$0"; echo continued', tool, image_name=IMAGE)
    wait_until(lambda: run.log == b"ready\n", "the job runs")
    server.cancel(run)
    assert (server.wait(run).state, run.log) == ("CANCELLED", b"ready\ncleaned\n")


@pytest.mark.slow
def test_the_stop_signal_of_an_image_is_used(server: JobServer, containerd: Containerd) -> None:
    containerd.add(Image(settings={"StopSignal": "SIGUSR1"}), "localhost/stopped:1")
    script = f"trap 'exit 6' USR1; {READY}"
    run = server.submit("sh", "-c", script, image_name="localhost/stopped:1")
    wait_until(lambda: run.log == b"ready\n", "the job runs")
    server.cancel(run)
    assert server.wait(run).exit_code == 6


@pytest.mark.slow
def test_a_full_disk_leaves_a_note_and_the_end_of_the_log(
    server: JobServer, executor: ExecutorProcess, containerd: Containerd
) -> None:
    """The runtime dropped the lines that it could not write to its file."""
    script = "yes $(printf %02000d 0) | head -n 1000; echo the end"
    executor.stop()
    executor.close()
    executor.directory.mkdir(exist_ok=True)  # it may have stopped before it made one
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "x", executor.directory], check=True)
    try:
        executor.start("--runtime", "container", "--containerd", str(containerd.socket))
        run = server.wait(server.submit("sh", "-c", script, image_name=IMAGE))
        assert b"bytes are missing here" in run.log
        assert run.log.endswith(b"0\nthe end\n")
    finally:
        executor.close()
        subprocess.run(["umount", "--lazy", executor.directory], check=True)


def test_a_job_outlives_its_executor_but_not_its_lease(
    server: JobServer, executor: ExecutorProcess, containerd: Containerd
) -> None:
    """The supervisor stops the container, although the executor is dead."""
    run = server.submit("sh", "-c", READY, image_name=IMAGE)
    wait_until(lambda: run.log == b"ready\n", "the job runs")
    executor.kill()
    executor.start("--runtime", "container", "--containerd", str(containerd.socket))
    wait_until(lambda: len(server.registrations) == 2, "it is back")
    assert [attempt.run for attempt in server.registrations[-1].resumed] == [run.id]
    assert containerd.pods()
    server.lease_s = 3
    executor.kill()
    executor.start("--runtime", "container", "--containerd", str(containerd.socket))
    wait_until(lambda: len(server.registrations) == 3, "it has a short lease")
    executor.kill()
    wait_until(lambda: not containerd.pods(), "the pod is removed")


def test_pods_of_a_killed_supervisor_are_removed(
    server: JobServer, executor: ExecutorProcess, containerd: Containerd
) -> None:
    run = server.submit("sh", "-c", READY, image_name=IMAGE, on_lost="fail")
    wait_until(lambda: run.log == b"ready\n", "the job runs")
    supervisor = executor.supervisor()
    executor.kill()
    os.kill(supervisor, signal.SIGKILL)
    wait_until(lambda: not is_alive(supervisor), "the supervisor has ended")
    assert containerd.pods()
    executor.start("--runtime", "container", "--containerd", str(containerd.socket))
    server.wait(run, "LOST")
    assert not containerd.pods()
    assert server.wait(server.submit("true", image_name=IMAGE)).state == "SUCCEEDED"


def test_a_runtime_that_cannot_run_pods_is_named(
    executor: ExecutorProcess, containerd: Containerd, tmp_path: Path
) -> None:
    executor.kill()
    executor.start("--runtime", "container", "--containerd", str(tmp_path / "none"))
    assert executor.wait() == 7
    assert "start it, or give its socket with --containerd" in executor.output.read_text()
    containerd.stop()
    containerd.set_network(has_pods=False)
    containerd.start()
    executor.start("--runtime", "container", "--containerd", str(containerd.socket))
    assert executor.wait() == 7
    assert "or start with --network host" in executor.output.read_text()
    containerd.set_network(has_pods=True)


def test_containers_continue_while_containerd_is_restarted(
    server: JobServer, containerd: Containerd
) -> None:
    script = "echo one; until [ -e /on ]; do sleep 0.1; done; echo two; exit 3"
    run = server.submit("sh", "-c", script, image_name=IMAGE)
    wait_until(lambda: run.log == b"one\n", "the job runs")
    containerd.stop()
    containerd.start()
    listing = containerd.control("containers", "list", "--quiet").stdout.decode().split()
    for container in listing:
        containerd.control("tasks", "exec", "--exec-id", "x", container, "touch", "/on")
    server.wait(run)
    assert (run.exit_code, run.log) == (3, b"one\ntwo\n")


def test_a_container_has_nothing_of_another_team(
    server: JobServer, executor: ExecutorProcess, containerd: Containerd
) -> None:
    script = f"echo $KEY > /tmp/copy; echo $KEY > /dev/shm/copy; {READY}"
    secret = {"KEY": "only-for-the-bank"}
    holder = server.submit("sh", "-c", script, image_name=IMAGE, environment=secret, job="bank/a")
    wait_until(lambda: holder.log.endswith(b"ready\n"), "the job runs")
    script = (
        f"ls -d /tmp/copy /dev/shm/copy {executor.directory} {containerd.socket} 2>/dev/null; "
        "cat /proc/[0-9]*/environ | grep -c only-for; grep CapBnd /proc/self/status"
    )
    run = server.wait(server.submit("sh", "-c", script, image_name=IMAGE, job="shop/a"))
    matches, _, capabilities = run.log.split()
    net_raw = 1 << 13
    assert (matches, int(capabilities, 16) & net_raw) == (b"0", 0)
