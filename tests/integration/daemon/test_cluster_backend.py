"""Three machines with the same file form one DeCube."""

from __future__ import annotations

import os
import re
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.support.peers import etcdctl_of, peer
from tests.support.replication.three_machines import (
    SECRET,
    ClusteredServer,
    call_rest,
    free_peer_port,
    three_machines,
)
from tests.support.waiting import wait_until
from tools.servers import DECUBE, NodeProcess

from decube.etcd_clusters.process.catchup_entries import LARGE_DATABASE_BYTES

PODS = "/api/v1/pods"


def create_pod(server: ClusteredServer, name: str) -> None:
    """Create a pod. While etcd's leader changes, a write has an unknown outcome and is repeated."""
    wait_until(lambda: server.call(PODS, {"name": name})[0] in (201, 409), "a pod is stored")


def read(server: ClusteredServer, path: str) -> tuple[int, Any]:
    """Return the first response from the store. A server is healthy also without etcd's leader."""
    responses = []

    def has_responded() -> bool:
        responses.append(server.call(path))
        return responses[-1][0] not in (0, 503)

    wait_until(has_responded, f"the store of {server.own} responds")
    return responses[-1]


def test_any_machine_may_fail_and_all_may_lose_power(tmp_path: Path) -> None:
    """One server is replaced by an empty one, then all are off at once: nothing is lost."""
    with three_machines(tmp_path) as (first, second, third):
        create_pod(first, "a")
        assert read(third, f"{PODS}/a")[0] == 200
        names = {server.call("/node/info")[1]["node_id"] for server in (first, second, third)}
        assert names == {first.own, second.own, third.own}

        third.cut_power()
        create_pod(first, "b")
        third.lose_disk()
        third.start()
        third.wait_until_healthy()
        assert read(third, f"{PODS}/b")[0] == 200

        for server in (first, second, third):
            server.cut_power()
        for server in (first, second, third):
            server.start()
        for server in (first, second, third):
            server.wait_until_healthy()
        assert {pod["name"] for pod in read(second, PODS)[1]["pods"]} == {"a", "b"}
        assert second.stop() == 0


@pytest.mark.slow
def test_a_member_keeps_a_longer_log_once_its_database_is_large(tmp_path: Path) -> None:
    """With 1,000 entries at any size, a short restart cost the transfer of gigabytes."""

    def catchup_flags(server: ClusteredServer) -> list[str] | None:
        with suppress(OSError):
            if arguments := Path(f"/proc/{server.etcd_pid}/cmdline").read_text():
                return [argument for argument in arguments.split("\0") if "catchup" in argument]
        return None

    with three_machines(tmp_path) as (first, second, _):
        create_pod(first, "a")
        assert catchup_flags(first) == ["--snapshot-catchup-entries=1000"]
        (database,) = first.data.glob("**/member/snap/db")
        os.truncate(database, LARGE_DATABASE_BYTES)
        wait_until(lambda: catchup_flags(first) == [], "etcd restarts with its own default")
        assert read(first, f"{PODS}/a")[0] == 200
        assert catchup_flags(second) == ["--snapshot-catchup-entries=1000"]


def test_writes_succeed_while_the_server_that_leads_etcd_stops(tmp_path: Path) -> None:
    """Raft dropped the proposals that arrived during its transfer, and they timed out."""

    def leads_etcd(server: ClusteredServer) -> bool:
        _, status = call_rest(f"http://{server.etcd_address}/v3/maintenance/status", {})
        return bool(status["leader"] == status["header"]["member_id"])

    with three_machines(tmp_path) as servers, ThreadPoolExecutor(9) as threads:
        *others, leader = sorted(servers, key=leads_etcd)
        stopping = threads.submit(leader.stop)

        def write(writer: int) -> set[int]:
            statuses: list[int] = []
            while not stopping.done():
                pod = {"name": f"pod-{writer}-{len(statuses)}"}
                statuses.append(others[writer % 2].call(PODS, pod)[0])
            return set(statuses)

        assert set().union(*threads.map(write, range(8))) == {201}
        assert stopping.result() == 0
        # Only some unannounced transfers drop a write.
        assert "hands the leadership over" in leader.log.read_text()


def test_alarms_are_polled_without_writes_to_the_raft_log(tmp_path: Path) -> None:
    """Each list of alarms is a Raft entry, for which all members of an idle cluster synced."""
    own = f"127.0.0.1:{free_peer_port()}"
    with closing(ClusteredServer(tmp_path / "server", own, own)) as server:
        server.ensure_started()
        etcd = f"http://{server.etcd_address}"

        def calls(method: str) -> int:
            pattern = rf'grpc_server_started_total{{grpc_method="{method}".* (\d+)'
            return sum(map(int, re.findall(pattern, httpx2.get(f"{etcd}/metrics").text)))

        before = calls("MemberList")
        wait_until(lambda: calls("MemberList") > before + 3, "the manager has checked the cluster")
        assert calls("Alarm") == 0

        def is_reported() -> bool:
            # The manager disarms an alarm that has no cause.
            call_rest(f"{etcd}/v3/maintenance/alarm", {"action": "ACTIVATE", "alarm": "NOSPACE"})
            return server.call("/health")[1].get("reason") == "ALARM NOSPACE"

        wait_until(is_reported, "health reports the alarm")


def test_a_machine_without_a_majority_is_unhealthy(tmp_path: Path) -> None:
    with three_machines(tmp_path) as (first, second, third):
        second.cut_power()
        first.wait_until_healthy()
        third.cut_power()
        wait_until(lambda: first.call("/health")[0] == 503, "the last machine is unhealthy")
        assert first.call("/health")[1]["reason"]
        second.start()
        first.wait_until_healthy()


def test_the_commands_for_clusters_find_the_member_of_a_server(tmp_path: Path) -> None:
    own = f"127.0.0.1:{free_peer_port()}"
    server = ClusteredServer(tmp_path / "m", own, own)
    file = tmp_path / "config.yaml"
    file.write_text(f"node: {{data_dir: {server.data}}}\n")
    try:
        server.ensure_started()
        for options in (["--data-dir", server.data], ["--config", file]):
            done = subprocess.run(
                [DECUBE, "cluster", "status", *options],
                capture_output=True,
                text=True,
                check=False,
                timeout=60,
            )
            assert done.returncode == 0, done.stderr
            assert "healthy" in done.stdout
    finally:
        server.close()


def test_machines_secure_their_members_by_their_secret(tmp_path: Path) -> None:
    """Other clients need a certificate of the CA that follows from the secret."""
    with three_machines(tmp_path, socket.gethostname()) as (first, _, third):
        assert first.call(PODS, {"name": "a"})[0] == 201
        assert third.call(f"{PODS}/a")[0] == 200
        certificates = third.data / "cluster" / "certificates"

        def read(*options: str) -> str:
            endpoint = f"https://localhost:{first.ports['etcd']}"
            trust = ["--cacert", str(certificates / "ca.crt"), "--endpoints", endpoint]
            command = [etcdctl_of("3.7.1"), *trust, *options, "get", "/decube/pods/", "--prefix"]
            done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
            return done.stdout

        assert read("--command-timeout", "2s") == ""
        user = (
            "--cert",
            str(certificates / "client.crt"),
            "--key",
            str(certificates / "client.key"),
        )
        assert '"name":"a"' in read(*user)


def test_the_data_of_an_embedded_store_is_not_ignored(tmp_path: Path) -> None:
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        node.stop()
        done = subprocess.run(
            [DECUBE, "up", "--set", "store.backend=cluster"],
            env={**node.environment, "DECUBE_NODE_PEER_ADDRESSES": "127.0.0.1:2380"},
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )
    assert done.returncode == 20
    assert "etcdutl snapshot restore" in done.stderr


def test_a_cluster_starts_with_the_data_of_an_embedded_store(tmp_path: Path) -> None:
    """The manual said `--to-endpoint`, but the etcd of a running server is never empty."""
    file, own = tmp_path / "decube.db", f"127.0.0.1:{free_peer_port()}"
    with NodeProcess(tmp_path, DECUBE_CLUSTER_SECRET=SECRET) as node:
        node.ensure_started()
        assert call_rest(f"http://{node.rest_address}{PODS}", {"name": "moved"})[0] == 201
        save = ("--endpoints", node.etcd_address, "snapshot", "save", file)
        subprocess.run([peer("etcdctl"), *save], check=True)
    with closing(ClusteredServer(tmp_path / "m", own, own)) as server:
        restore = ("snapshot", "restore", file, f"--data-dir={server.data}/cluster")
        url = f"http://{own}"
        member = (f"--initial-cluster=default={url}", f"--initial-advertise-peer-urls={url}")
        subprocess.run([peer("etcdutl"), *restore, *member], check=True)
        server.ensure_started()
        assert server.call(f"{PODS}/moved")[0] == 200


def test_a_server_has_the_metrics_of_its_cluster(tmp_path: Path) -> None:
    """Only `decube cluster run` had them, so no alert told of a dead member or failed backups."""
    own = f"127.0.0.1:{free_peer_port()}"
    expected = {
        "decube_healthy 1.0",
        "decube_cluster_members_healthy 1.0",
        "decube_cluster_etcd_restarts_total 0.0",
    }
    with closing(ClusteredServer(tmp_path / "server", own, own)) as server:
        server.ensure_started()
        url = f"http://{server.rest_address}/metrics"
        wait_until(lambda: expected <= set(httpx2.get(url).text.splitlines()), "it has them", 30)
