"""Whatever fails while a cluster grows, no write is lost and the first server serves again."""

from __future__ import annotations

import socket
import threading
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.etcd_clusters.growing_cluster import WAIT_S_MAX, growing_cluster

from decube.kit.clock import SystemClock

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.etcd_clusters.growing_cluster import GrowingServer

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]
CLOCK: Final = SystemClock()


def wait_closely(holds: Callable[[], object]) -> None:
    """Wait without pauses, because some stages last for milliseconds."""
    deadline_s = CLOCK.monotonic_s() + WAIT_S_MAX
    while not holds():
        assert CLOCK.monotonic_s() < deadline_s
        threading.Event().wait(0.002)


def has_logged(server: GrowingServer, text: str) -> bool:
    return text in server.log.read_text()


@pytest.mark.parametrize("stage", ["snapshot.db", "data", "etcd.pid"])
def test_a_crash_during_the_conversion_keeps_the_embedded_store(tmp_path: Path, stage: str) -> None:
    with growing_cluster(tmp_path) as cluster, cluster.load():
        first, second, third = cluster.first, cluster.add_server(), cluster.add_server()
        wait_closely((first.data / "cluster" / "conversion" / stage).exists)
        # Only the server: the etcd of the trial lives on, and has its ports.
        first.kill()
        third.cut_power()
        first.start()
        first.wait_for_health("m3 does not respond")
        cluster.wait_until_writable(first)
        assert first.backend == "embedded"
        third.start()
        cluster.wait_for_members(first, second, third)


def test_power_cuts_after_the_conversion_leave_the_first_server_serving(tmp_path: Path) -> None:
    with growing_cluster(tmp_path) as cluster, cluster.load():
        first, second, third = servers = (cluster.first, cluster.add_server(), cluster.add_server())
        wait_closely(lambda: first.backend == "cluster")
        for server in servers:
            server.cut_power()

        # The empty servers wait, although they are a majority.
        for server in (second, third):
            server.start()
        for server in (second, third):
            server.wait_for_health("no server with data responds")
        third.cut_power()

        # One learner gets no vote, so its failure stops nothing.
        first.start()
        wait_closely(lambda: '"learner"' in first.run("cluster", "status", "-o", "json")[1])
        first.wait_for_health("no server may fail before m2, m3 can vote")
        second.cut_power()
        cluster.wait_until_writable(first)

        third.start()
        wait_closely(lambda: has_logged(third, "joins the cluster as a learner"))
        third.cut_power()
        cluster.wait_until_writable(first)

        for server in (second, third):
            server.start()
        wait_closely(lambda: any(has_logged(server, "promoted") for server in servers))
        for server in servers:
            server.cut_power()
        for server in servers:
            server.start()
        cluster.wait_for_members(*servers)


def test_a_failed_conversion_and_a_missing_server_are_reported(tmp_path: Path) -> None:
    with growing_cluster(tmp_path) as cluster, cluster.load():
        first, second = cluster.first, cluster.add_server()
        absent = cluster.add_machine(reason="it joins")
        cluster.join(absent)
        first.wait_for_health("m3 does not respond")
        assert first.run("cluster", "remove", "m3", "--yes")[0] == 0
        first.wait_for_health("a third server is needed")
        with first.network.entered():
            peer_port = socket.create_server((first.host, 2380))
        with peer_port:
            third = cluster.add_server()
            first.wait_for_health("address already in use")
            cluster.wait_until_writable(first)
        cluster.wait_for_members(first, second, third)
