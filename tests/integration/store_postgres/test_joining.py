"""Servers with the settings of an installation join each other on PostgreSQL."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.etcd_clusters.growing_cluster import WAIT_S_MAX, growing_cluster
from tests.support.store.postgres import quick_postgres
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.postgres import PASSWORD

from decube.client.rest import RestClient
from decube.client.servers import read_connection_details
from decube.installation.local_server import LocalServer
from decube.installation.server_list import read_server_state
from decube.kit.exit_codes import ExitCode

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.etcd_clusters.growing_cluster import GrowingCluster, GrowingServer

pytestmark = pytest.mark.timeout(900)


def use_new_database(cluster: GrowingCluster, resources: ExitStack) -> None:
    postgres = quick_postgres()
    postgres.host = cluster.test_host
    url = f"{resources.enter_context(postgres).url}?sslmode=disable"
    store = json.dumps({"backend": "postgres", "url": url})
    config = cluster.first.config
    config.write_text(config.read_text().replace("{backend: auto}", store))


@contextmanager
def two_servers(directory: Path) -> Iterator[GrowingCluster]:
    with (
        ExitStack() as resources,
        growing_cluster(directory, lambda new: use_new_database(new, resources)) as cluster,
    ):
        cluster.write(cluster.first)
        second = cluster.add_machine(reason="it joins")
        second.command.insert(0, sys.executable)  # It executes its command line again.
        assert not cluster.join(second).waits_for
        second.start()
        second.wait_for_health()
        yield cluster


def check_writes(cluster: GrowingCluster, *servers: GrowingServer) -> None:
    for server in servers:
        cluster.wait_until_writable(server)
    for server in servers:
        assert cluster.written.items() <= server.config_maps().items()


def test_a_second_server_serves_at_once_and_outlives_the_first(tmp_path: Path) -> None:
    with two_servers(tmp_path) as cluster:
        first, second = cluster.servers
        check_writes(cluster, first, second)
        assert LocalServer(second.data).restarts_in_turn()
        assert second.run("kv", "put", "colour", "blue")[0] == 0
        assert "blue" in first.run("kv", "get", "colour")[1]

        owner = RestClient(f"unix:{first.data}/rest.sock", 30)
        wait_until(lambda: len(read_connection_details(owner)["servers"]) == 2, "both are listed")
        admin = first.log_in("cluster-admin")
        first.cut_power()
        check_writes(cluster, second)
        done = replace(admin, network=second.network)("nodes", "retire", first.name, "--yes")
        assert done.returncode == 0, done.stderr
        assert "credentials of store.url" in done.stdout + done.stderr
        assert not LocalServer(second.data).restarts_in_turn()
        first.start()
        assert first.running.wait(WAIT_S_MAX) == 2
        assert "m1 is no longer a server" in first.last_output()
        check_writes(cluster, second)
        assert not [log for log in tmp_path.glob("*/log") if PASSWORD in log.read_text()]


@pytest.mark.slow
def test_another_first_server_starts_only_in_place_of_the_earlier_ones(tmp_path: Path) -> None:
    """Both ran, and the one that did not order the writes was unhealthy."""

    def failure(server: GrowingServer, code: int) -> str:
        server.start()
        assert server.running.wait(WAIT_S_MAX) == code, server.last_output()
        server.kill()
        return server.last_output()

    with two_servers(tmp_path) as cluster:
        first, second = cluster.servers
        new = cluster.add_machine(reason="it joins")
        shutil.copy(first.config, new.config)
        assert "decube join" in failure(new, 2)
        first.stop()
        second.stop()
        output = failure(new, ExitCode.SECRET_MISSING)
        assert "`decube join --as server`. If all are lost" in output
        assert "--lost-secret" not in output

        shutil.copy(first.data / "cluster-secret.key", new.data)
        first.start()
        first.wait_for_health()
        assert "another server is running" in failure(new, 2)
        check_writes(cluster, first)

        first.cut_power()
        new.start()
        new.wait_for_health()
        for server in (first, second):
            assert "has replaced this server" in failure(server, 2)
        cluster.join(second, via=new)
        second.start()
        second.wait_for_health()
        check_writes(cluster, new, second)


@pytest.mark.slow
def test_a_server_that_has_lost_the_database_is_not_replaced(tmp_path: Path) -> None:
    """During a failover, the database looked like that of a cluster without servers."""
    with two_servers(tmp_path) as cluster:
        first, second = cluster.servers
        url = yaml.safe_load(first.config.read_text())["store"]["url"]
        query = "SELECT encode(head, 'escape') FROM decube.keys"
        psql = [require("postgres").with_name("psql"), "-XAt", "--command", query, url]
        wait_until(
            lambda: f"/{second.host}:2379" in subprocess.check_output(psql, text=True),
            "its address is stored",
        )
        new = cluster.add_machine(reason="it joins")
        shutil.copy(first.config, new.config)
        shutil.copy(first.data / "cluster-secret.key", new.data)
        first.cut_power()
        second.network.cut_to([cluster.test_host])
        new.start()
        assert new.running.wait(WAIT_S_MAX) == 2, new.last_output()
        assert f"another server is running at {second.host}:2379" in new.last_output()
        second.network.heal()
        check_writes(cluster, second)


@pytest.mark.slow
def test_two_servers_replace_their_secrets(tmp_path: Path) -> None:
    def peer_secrets() -> set[tuple[str, str]]:
        states = (read_server_state(server.data) for server in cluster.servers)
        return {(state.peer_secret, state.other_peer_secret) for state in states if state}

    def is_done() -> bool:
        code, output = cluster.first.run("keyring", "status", "-o", "json")
        return not code and {key["phase"] for key in json.loads(output)["keys"]} <= {"done", ""}

    with two_servers(tmp_path) as cluster:
        old = peer_secrets()
        with cluster.load():
            code, output = cluster.first.run(
                "keyring", "rotate", "etcd-ca", "cluster-secret", "--no-wait"
            )
            assert code == 0, output
            wait_until(lambda: peer_secrets().isdisjoint(old), "the rotation has begun", 300)
            wait_until(is_done, "it has ended", 600)
        ((_, other),) = peer_secrets()
        assert not other
        check_writes(cluster, *cluster.servers)
        assert len({server.run("cluster-secret", "show")[1] for server in cluster.servers}) == 1


@pytest.mark.slow
def test_an_embedded_server_moves_only_to_a_database_with_its_data(tmp_path: Path) -> None:
    with ExitStack() as resources, growing_cluster(tmp_path) as cluster:
        first = cluster.first
        cluster.write(first)
        assert first.run("snapshots", "create")[0] == 0
        first.stop()
        embedded = first.config.read_text()
        use_new_database(cluster, resources)
        first.start()
        assert first.running.wait(WAIT_S_MAX) == ExitCode.STORE_MISSING
        first.kill()

        secret = first.data / "cluster-secret.key"
        options = ("--from", first.data, "--config", first.config, "--secret-file", secret)
        code, output = first.run("snapshots", "restore", *map(str, options))
        assert code == 0, output
        assert "warning: the etcd is at revision" not in output
        first.start()
        first.wait_for_health()
        assert first.backend == "postgres"
        assert all(int(first.config_maps()[name]) > 10**9 for name in cluster.written)

        first.stop()
        first.config.write_text(embedded)
        first.start()
        assert first.running.wait(WAIT_S_MAX) == 2
        assert "the data of this server is in PostgreSQL" in first.last_output()
        first.kill()
        first.config.write_text(embedded.replace("backend: auto", "backend: embedded"))
        first.start()
        assert first.running.wait(WAIT_S_MAX) == ExitCode.STORE_MISSING
        assert "has moved from the backend embedded to postgres" in first.last_output()
