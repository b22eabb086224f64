"""Three servers replace all their keys under writes, and continue after their leader's failure."""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd_clusters.growing_cluster import growing_cluster
from tests.support.installation.secret_writers import SecretWriters
from tests.support.waiting import wait_until

from decube.installation.server_list import read_server_state

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.etcd_clusters.growing_cluster import GrowingServer

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]


def phases(server: GrowingServer) -> dict[str, str]:
    code, output = server.run("keyring", "status", "-o", "json")
    return {} if code else {key["name"]: key["phase"] for key in json.loads(output)["keys"]}


def peer_secrets(server: GrowingServer) -> tuple[str, str]:
    state = read_server_state(server.data)
    assert state is not None
    return state.peer_secret, state.other_peer_secret


def test_all_keys_are_replaced_although_a_server_fails(tmp_path: Path) -> None:
    with growing_cluster(tmp_path) as cluster:
        first, servers = cluster.first, cluster.servers
        for server in [cluster.add_machine(reason="it joins") for _ in range(2)]:
            server.command.insert(0, sys.executable)  # It executes its command line again.
            cluster.join(server)
            server.start()
        cluster.wait_for_members(*servers)
        old, last = peer_secrets(first), servers[-1]
        kubeconfigs = {server.host: server.data / "kubernetes/kubeconfig" for server in servers}

        with SecretWriters(kubeconfigs) as writers:
            assert first.run("keyring", "rotate", "--all", "--no-wait")[0] == 0
            wait_until(lambda: phases(last).get("etcd-ca") == "done", "etcd has a new CA", 600)
            wait_until(lambda: phases(last).get("ca") == "trust", "both CAs are trusted", 120)
            first.cut_power()
            # These machines have joined with tokens for executors, but run none.
            wait_until(
                lambda: "executors/m2: is down" in last.run("keyring", "status")[1],
                "it is named",
                120,
            )
            assert last.run("keyring", "finish", "--ignore", "executors", "--no-wait")[0] == 0
            wait_until(lambda: set(phases(last).values()) == {"done"}, "the others finish", 300)
            first.start()
            cluster.wait_for_members(*servers)

        assert not writers.find_losses()
        (new,) = {peer_secrets(server) for server in servers}
        assert new != old
        assert not new[1]
        assert len({server.run("keyring", "status")[1] for server in servers}) == 1
