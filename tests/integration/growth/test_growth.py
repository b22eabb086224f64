"""One server grows to three and five, and servers are replaced and removed."""

from __future__ import annotations

import asyncio
import json
import shutil
import socket
import ssl
from base64 import b64encode
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd_clusters.checked_load import SecureUrl, call
from tests.support.etcd_clusters.growing_cluster import WAIT_S_MAX, growing_cluster
from tests.support.waiting import wait_until
from tools.servers import DECUBE

from decube.client.join import request_join
from decube.kit.errors import AlreadyExists
from decube.model.joining import JoinRequest

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.etcd_clusters.growing_cluster import GrowingServer


def secret_of(server: GrowingServer) -> str:
    return str(json.loads(server.run("cluster-secret", "show", "-o", "json")[1])["secret"])


@pytest.mark.timeout(600)
def test_the_third_server_moves_the_store_to_etcd(tmp_path: Path) -> None:
    with (
        growing_cluster(tmp_path) as cluster,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd,
    ):
        first, second = cluster.first, cluster.add_machine(reason="it joins")
        pid = first.pid
        cluster.write(first)
        assert "a third server is needed" in cluster.join(second).waits_for
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(WAIT_S_MAX)
        second.environment = {**second.environment, "NOTIFY_SOCKET": str(tmp_path / "notify")}
        second.start()
        assert systemd.recv(1000).startswith(b"READY=1\nSTATUS=this server waits")
        systemd.close()
        for server in (first, second):
            server.wait_for_health("a third server is needed")
        assert "a third server is needed" in first.status()["waits_for"]

        with cluster.load():
            third = cluster.add_server()
            cluster.wait_for_members(first, second, third)
        assert first.pid == pid
        assert (first.data / "etcd.before-growth" / "wal").is_dir()

        old = secret_of(first)
        assert second.run("cluster-secret", "rotate")[0] == 0
        for server in (first, third):
            wait_until(lambda s=server: secret_of(s) == secret_of(second) != old, "it is shared")
        first.cut_power()
        cluster.wait_until_writable(third)


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_runs_leases_and_history_continue_in_etcd(tmp_path: Path) -> None:
    with growing_cluster(tmp_path) as cluster:
        first, worker = cluster.first, cluster.add_machine(reason="it joins")
        token = first.call("POST", "/decube/v1/node-tokens", {"role": "executor"})["token"]
        request = JoinRequest(role="executor", name="worker", host=worker.host)
        joined = asyncio.run(request_join(first.host, token, request))
        (tmp_path / "ca.crt").write_text(joined.ca)
        worker.environment = {"DECUBE_TOKEN": joined.executor_token}
        worker.command = [
            *(str(DECUBE), "executor", "start", "--name", "worker", "--user", "root"),
            *("--server", joined.rest_urls[0], "--cacert", str(tmp_path / "ca.crt")),
            *("--data-dir", str(worker.data)),
        ]
        worker.start()
        (tmp_path / "job.json").write_text('{"name": "long", "command": ["sleep", "3600"]}')
        assert first.run("jobs", "create", "-f", str(tmp_path / "job.json"))[0] == 0
        assert first.run("jobs", "run", "long")[0] == 0
        wait_until(lambda: "RUNNING" in runs_of(first), "the job runs", WAIT_S_MAX)
        with pytest.raises(AlreadyExists, match="is connected"):
            asyncio.run(request_join(first.host, token, request))
        runs = runs_of(first)
        cluster.write(first)
        (revision,) = cluster.written.values()
        cluster.write(first)

        second, third = cluster.add_server(), cluster.add_server()
        cluster.wait_for_members(first, second, third)
        assert runs_of(third) == runs
        url = SecureUrl(f"https://{third.host}:2379")
        files = third.data / "cluster" / "certificates"
        url.context = ssl.create_default_context(cafile=files / "ca.crt")
        url.context.load_cert_chain(files / "client.crt", files / "client.key")
        key = b64encode(b"/decube/executors/worker").decode()
        (session,) = call(url, "kv/range", {"key": key})["kvs"]
        assert int(session["mod_revision"]) < int(revision)
        assert int(call(url, "lease/timetolive", {"ID": session["lease"]})["TTL"]) > 0
        prefix = b"/decube/kubernetes/core/configmaps/default/write"
        earlier = {"key": b64encode(prefix).decode(), "revision": revision}
        earlier["range_end"] = b64encode(prefix + b"~").decode()
        assert call(url, "kv/range", earlier)["count"] == "1"


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_grown_cluster_restores_its_backup(tmp_path: Path) -> None:
    with growing_cluster(tmp_path) as cluster:
        servers = (cluster.first, cluster.add_server(), cluster.add_server())
        cluster.wait_for_members(*servers)
        assert servers[1].run("cluster", "snapshot")[0] == 0
        for server in servers:
            server.cut_power()
            shutil.rmtree(server.data / "cluster" / "member")
        for server in servers:
            server.start()
        for server in servers:
            server.wait_for_health("no server with data responds")
        code, output = servers[1].run("cluster", "restore", "--yes")
        assert code == 0, output
        cluster.wait_for_members(*servers)


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_backups_of_etcd_follow_the_location(tmp_path: Path) -> None:
    """The restore of a backup from before the change keeps the location."""
    (location := tmp_path / "location").mkdir()
    with growing_cluster(tmp_path) as cluster:
        servers = (cluster.first, cluster.add_server(), cluster.add_server())
        cluster.wait_for_members(*servers)
        before = json.loads(servers[1].run("cluster", "snapshot", "-o", "json")[1])["id"]
        saved = ("--save-secret", str(tmp_path / "secret"))
        code, output = servers[2].run("backups", "location", "set", str(location), *saved)
        assert code == 0, output
        wait_until(lambda: any(location.glob("etcd/etcd-backups/*/manifest.json")), "a backup")
        for server in servers:
            server.cut_power()
            shutil.rmtree(server.data / "cluster" / "member")
        for server in servers:
            server.start()
        for server in servers:
            server.wait_for_health("no server with data responds")
        assert str(location) in servers[0].run("cluster", "snapshot", "list")[1]
        code, output = servers[1].run("cluster", "restore", "--snapshot", before, "--yes")
        assert code == 0, output
        cluster.wait_for_members(*servers)
        assert f"Location:    {location}" in servers[0].run("backups", "location", "show")[1]


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_server_that_is_restored_from_a_cluster_grows_again(tmp_path: Path) -> None:
    """The way back from the loss of all disks. etcd could not read the restored store's export."""
    with growing_cluster(tmp_path) as cluster:
        first, *others = servers = (cluster.first, cluster.add_server(), cluster.add_server())
        cluster.wait_for_members(*servers)
        assert first.run("snapshots", "create")[0] == 0
        (secret := tmp_path / "secret").write_text(secret_of(first))
        backups = shutil.copytree(first.data / "snapshots", tmp_path / "snapshots").parent
        for server in servers:
            server.cut_power()
            server.lose_disk()
        options = (f"--from={backups}", f"--data-dir={first.data}", f"--secret-file={secret}")
        code, output = first.run("snapshots", "restore", *options)
        assert code == 0, output
        first.start()
        first.wait_for_health()
        for server in others:
            cluster.join(server)
            server.start()
        cluster.wait_for_members(*servers)


def runs_of(server: GrowingServer) -> str:
    return server.run("jobs", "runs", "-o", "json")[1]


@pytest.mark.slow
@pytest.mark.cold_start
@pytest.mark.timeout(1800)
def test_servers_are_replaced_added_and_removed(tmp_path: Path) -> None:
    with growing_cluster(tmp_path) as cluster:
        m1, m2, m3 = cluster.first, cluster.add_server(), cluster.add_server()
        cluster.wait_for_members(m1, m2, m3)
        assert "follows the number" in m2.run("cluster", "resize", "5")[1]
        for command in ("history", "members", "switchover", "pause", "resume"):
            assert m2.run("cluster", command)[0] == 0

        # A server that is off misses a rotation.
        m3.cut_power()
        assert m1.run("cluster-secret", "rotate")[0] == 0
        wait_until(lambda: secret_of(m2) == secret_of(m1), "the secret is shared")
        m3.start()
        cluster.wait_for_members(m1, m2, m3)
        assert secret_of(m3) == secret_of(m1)

        # An empty machine replaces the first server, with its name and address.
        m1.cut_power()
        m1.lose_disk()
        cluster.wait_until_writable(m2)
        cluster.join(m1, via=m2)
        m1.start()
        cluster.wait_for_members(m1, m2, m3)

        # One with another address replaces a dead server, which cannot come back.
        m2.cut_power()
        cluster.wait_until_writable(m1)
        m4 = cluster.add_server()
        m4.wait_for_health("spare")
        assert m3.run("cluster", "remove", "m2", "--yes")[0] == 0
        cluster.wait_for_members(m1, m3, m4)
        m2.start()
        m2.wait_for_health("was removed")

        cluster.join(m2, via=m4)
        m5 = cluster.add_server(via=m3)
        cluster.wait_for_members(m1, m2, m3, m4, m5)
        assert m5.status()["tolerates"] == 2

        for removed in (m5, m1):
            assert m3.run("cluster", "remove", removed.name, "--yes")[0] == 0
            removed.wait_for_health("was removed")
        cluster.wait_for_members(m2, m3, m4)
        wait_until(lambda: m2.status()["size"] == 3, "the size is 3")
