"""A firewall that cannot be read is a node problem, but only if that lasts."""

from __future__ import annotations

import asyncio
import resource
import subprocess
import sys
from contextlib import closing

from tests.support.network.loopback_only import LoopbackOnly
from tests.support.tools import ROOT

from decube.agent.network.firewall.controller import FirewallController
from decube.agent.network.firewall.traffic import AllowedPodTraffic
from decube.agent.node_state.problems import NodeProblemTracker
from decube.kit.clock import SystemClock


def test_only_a_lasting_failure_to_read_the_firewall_is_reported() -> None:
    """In a process of its own: without descriptors, the threads of shared fixtures would fail."""
    with closing(LoopbackOnly()) as network, network.entered():
        done = subprocess.run(
            [sys.executable, "-m", __name__], cwd=ROOT, capture_output=True, text=True, check=False
        )
    assert (done.returncode, done.stdout.splitlines()[-1:]) == (0, ["recovered"]), done.stderr


def fail_to_read_the_firewall() -> None:
    problems = NodeProblemTracker()
    firewall = FirewallController(AllowedPodTraffic(("10.240.0.0/12",)), problems, SystemClock())

    async def read_without_descriptors(times: int) -> list[str]:
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
        try:
            for _ in range(times):
                assert await firewall.read_firewall_state() is None
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        return [problem.reason for problem in problems.messages]

    async def fail_and_recover() -> None:
        assert await read_without_descriptors(2) == []
        assert await read_without_descriptors(1) == ["FirewallUnreadable"]
        assert await firewall.read_firewall_state() is not None
        assert await read_without_descriptors(2) == []

    asyncio.run(fail_and_recover())
    sys.stdout.write("recovered\n")


if __name__ == "__main__":
    fail_to_read_the_firewall()
