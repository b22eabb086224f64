"""Limits by cgroup v2. The tests are skipped on systems without it."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.support.jobs.executor_process import ExecutorProcess
    from tests.support.jobs.fake_server import JobServer

ROOT = Path("/sys/fs/cgroup")
pytestmark = pytest.mark.requires("cgroup v2")


def test_a_job_has_its_limits(server: JobServer, executor: ExecutorProcess) -> None:
    executor.start()
    script = "cd /sys/fs/cgroup/$(sed -n s/^0:://p /proc/self/cgroup); pwd; cat memory.max cpu.max"
    run = server.wait(server.submit("sh", "-c", script, memory_bytes=1 << 27, cpus=0.5))
    path, memory, cpu = run.log.decode().splitlines()
    assert (memory, cpu) == (str(1 << 27), "50000 100000")
    wait_until(lambda: not Path(path).exists(), "the cgroup is deleted")


def test_a_job_that_uses_too_much_memory_is_killed(
    server: JobServer, executor: ExecutorProcess
) -> None:
    executor.start()
    script = "setsid sleep 300 & x=$(head -c 100000000 /dev/zero | tr '\\\\0' x)"
    run = server.wait(server.submit("sh", "-c", script, memory_bytes=1 << 24))
    assert (run.state, run.exit_code) == ("FAILED", 137)
    assert run.reason == "it used more than its limit of 16777216 bytes of memory"
