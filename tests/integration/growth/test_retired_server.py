"""One of three servers is down, comes back, and is retired while it runs."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd_clusters.growing_cluster import WAIT_S_MAX, growing_cluster
from tests.support.waiting import wait_until

from decube.kit.errors import DecubeError
from decube.kube.networks import SERVERS_ANNOTATION

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
SLICE = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes"


def test_agents_can_tell_a_server_that_is_down_from_a_retired_one(tmp_path: Path) -> None:
    with growing_cluster(tmp_path) as cluster:
        first, servers = cluster.first, cluster.servers
        for server in [cluster.add_machine(reason="it joins") for _ in range(2)]:
            server.command.insert(0, sys.executable)  # It executes its command line again.
            cluster.join(server)
            server.start()
        cluster.wait_for_members(*servers)
        last = servers[-1]

        def wait_for_servers(*, running: int, listed: int) -> None:
            def are_published() -> bool:
                found = first.call("GET", SLICE)
                hosts = found["metadata"]["annotations"][SERVERS_ANNOTATION].split(",")
                expected = sorted(server.host for server in servers[:listed])
                return (len(found["endpoints"]), hosts) == (running, expected)

            wait_until(are_published, f"{running} of {listed} servers run", WAIT_S_MAX)

        last.cut_power()
        cluster.wait_until_writable(first)
        wait_for_servers(running=2, listed=3)
        last.start()
        cluster.wait_for_members(*servers)
        wait_for_servers(running=3, listed=3)

        with first.network.entered():  # Its kubeconfig has a loopback address.
            code, output = first.run("nodes", "retire", last.name, "--yes", "--now")
        assert (code, "retired and locked out" in output) == (0, True), output
        wait_for_servers(running=2, listed=2)
        with pytest.raises(DecubeError):
            cluster.write(last)

        # It was listed as long as it ran, and `doctor` asked to start it.
        assert last.name not in first.run("cluster", "members", "-o", "json")[1].split('"')
        with first.network.entered():
            assert last.host not in first.run("cluster", "status")[1]
            code, output = first.run("doctor", "network/servers")
        assert (code, servers[1].host in output, last.host in output) == (0, True, False), output
