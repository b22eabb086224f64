"""What becomes of jobs whose executor loses its network."""

from __future__ import annotations

import os
import signal
import time
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.fleet import Fleet
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.waiting import pause, wait_until

if TYPE_CHECKING:
    from pathlib import Path

SCRIPT = 'until [ -e $file.end ]; do echo "$DECUBE_ATTEMPT" >> $file; sleep 0.05; done'


class Writer:
    """A job that appends its attempt to a file all the time, until `end`."""

    def __init__(self, fleet: Fleet, directory: Path, policy: str) -> None:
        self._fleet = fleet
        self._file = directory / policy
        job = {
            "name": policy,
            "command": ["sh", "-c", SCRIPT],
            "on_lost": policy,
            "env_vars": {"args": [{"name": "file"}]},
        }
        fleet.request("POST", "jobs", job)
        body = {"job": policy, "arguments": {"file": str(self._file)}}
        self.id: str = fleet.request("POST", "runs", body)["run"]["id"]

    def attempts(self) -> list[int]:
        """Return the attempt of each line."""
        lines = self._file.read_text().splitlines() if self._file.exists() else []
        return [int(line.partition(".")[2]) for line in lines]

    def writes(self) -> bool:
        """Return whether the job still runs somewhere, as its file shows."""
        before = len(self.attempts())
        wait_until(lambda: len(self.attempts()) > before, "the job writes")
        return True

    def end(self) -> None:
        """Let the job end."""
        self._file.with_name(f"{self._file.name}.end").touch()

    def wait(self, state: str, attempt: int) -> None:
        """Wait for a state of an attempt."""
        expected = (state, attempt)
        wait_until(lambda: self._now() == expected, f"run {self._file.name} is {expected}")

    def _now(self) -> tuple[str, int]:
        run = self._fleet.run(self.id)
        return run["state"], run["attempt"]


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_a_job_outlasts_outages_of_the_ttl_at_every_phase(tmp_path: Path) -> None:
    """It was stopped after a third to a half of that time."""
    ttl_s = 20
    with Fleet(tmp_path, servers=1, ttl_s=ttl_s) as fleet:
        executor = fleet.add_executor(fleet.servers[0].rest_address)
        job = Writer(fleet, tmp_path, "fail")
        job.wait("RUNNING", 1)
        for phase_s in (3.0, 5.7, 7.9):
            for pid in (fleet.servers[0].pid, executor.pid):
                time.sleep(phase_s)  # noqa: TID251 - the times are the subject
                pause(pid)
                time.sleep(ttl_s)  # noqa: TID251 - as above
                os.kill(pid, signal.SIGCONT)
                assert job.writes()
        job.end()
        job.wait("SUCCEEDED", 1)


async def test_a_job_without_its_server_follows_its_policy(tmp_path: Path) -> None:
    """The executor stops its jobs after `jobs.executor_ttl`, and only then counts as lost."""
    with Fleet(tmp_path, servers=2, ttl_s=15) as fleet:
        near, far = (server.rest_address for server in fleet.servers)
        async with TcpProxy(near) as network:
            fleet.add_executor(network.address)
            retried, failed, kept = (
                Writer(fleet, tmp_path, policy) for policy in ("retry", "fail", "keep")
            )
            for job in (retried, failed, kept):
                job.wait("RUNNING", 1)
            network.hold()
            fleet.add_executor(far)
            retried.wait("RUNNING", 2)
            failed.wait("LOST", 1)
            kept.wait("LOST", 1)
            written = len(failed.attempts())
            assert kept.writes()
            assert retried.writes()
            assert len(failed.attempts()) == written
            network.heal()
            kept.wait("RUNNING", 1)
            for job in (retried, failed, kept):
                job.end()
            retried.wait("SUCCEEDED", 2)
            kept.wait("SUCCEEDED", 1)
            assert retried.attempts() == sorted(retried.attempts())
            assert fleet.run(failed.id)["state"] == "LOST"
