"""The jobs of teams after a restore on a new machine, and during a failover."""

from __future__ import annotations

import shutil
from contextlib import ExitStack
from typing import TYPE_CHECKING

import httpx2
import pytest
from tests.support.cli import InnerCli
from tests.support.jobs.shared_cluster import SharedCluster, shared_cluster
from tests.support.replication.three_machines import ClusteredServer, three_machines
from tests.support.waiting import wait_until
from tools.ports import free_port

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
MANIFEST = "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {key: of-kubernetes}}"
SOURCES = [
    {"name": "OWN"},
    {"name": "SHARED", "shared": "token", "as_file": True},
    {"name": "OBJECT", "kubernetes": {"name": "db", "key": "key"}},
]


def test_a_new_machine_needs_only_the_snapshot_and_the_cluster_secret(tmp_path: Path) -> None:
    with shared_cluster(tmp_path) as cluster:
        cluster.cli("teams", "apply", "shop", "--active-runs", "1")
        executor = cluster.start_executor("--namespace", "shop")
        script = 'test "$OWN $(cat $SHARED) $OBJECT" = "of-the-job of-the-team of-kubernetes"'
        cluster.publish("shop/job", script, env_vars={"secrets": SOURCES})
        cluster.cli("jobs", "secrets", "set", "shop/job", "OWN", typed="of-the-job")
        cluster.cli("jobs", "shared-secrets", "set", "shop/token", typed="of-the-team")
        cluster.cli("apply", "-n", "shop", "-f", "-", typed=MANIFEST)
        run = cluster.cli("jobs", "run", "shop/job")
        cluster.wait_for(run, "SUCCEEDED")
        cluster.cli("snapshots", "create", "before")
        data, backup = tmp_path / "data", tmp_path / "backup"
        cluster.cli("cluster-secret", "save", str(tmp_path / "saved.key"), "--data-dir", str(data))

        cluster.node.kill()
        shutil.copytree(data / "snapshots", backup / "snapshots")
        shutil.rmtree(data)
        options = ("--from", backup, "--data-dir", data, "--secret-file", tmp_path / "saved.key")
        restored = InnerCli(reason="it writes the data directory of a stopped server")(
            "snapshots", "restore", "before", *map(str, options)
        )
        assert restored.returncode == 0, restored.stderr
        cluster.node.ensure_started()

        assert run in cluster.cli("jobs", "runs", "-n", "shop")
        cluster.wait_for(again := cluster.cli("jobs", "run", "shop/job"), "SUCCEEDED")
        assert cluster.run(again)["executor"] == executor.name


def with_orchestrator(server: ClusteredServer) -> None:
    server.command.append("--orchestrator")
    server.environment["DECUBE_ORCHESTRATOR_ADDRESS"] = f"127.0.0.1:{free_port()}"


def metrics_of(server: ClusteredServer) -> str:
    return httpx2.get(f"http://{server.rest_address}/metrics").text


def test_the_next_leader_finishes_the_deletion_of_a_namespace(tmp_path: Path) -> None:
    with three_machines(tmp_path, prepare=with_orchestrator) as servers, ExitStack() as stack:

        def leaders() -> list[ClusteredServer]:
            return [node for node in servers if "\ndecube_is_leader 1" in metrics_of(node)]

        def files_with(text: bytes) -> list[Path]:
            files = tmp_path.glob("m*/data/job-*/*/*")
            return [file for file in files if file.is_file() and text in file.read_bytes()]

        wait_until(leaders, "there is a leader")
        (leader,) = leaders()
        cluster = SharedCluster(next(node for node in servers if node != leader), tmp_path, stack)
        runs = {}
        for name in ("old", "kept"):
            cluster.cli("teams", "apply", name)
            cluster.start_executor("--namespace", name, options=("--isolation", "none"))
            script = f"echo of-the-{name}-team | tee $DECUBE_RESULTS/file"
            cluster.publish(f"{name}/job", script, results=["file"])
            runs[name] = cluster.cli("jobs", "run", f"{name}/job")
            cluster.wait_for(runs[name], "SUCCEEDED")
        slow = f"trap '' TERM; echo up; until [ -e {tmp_path}/end ]; do sleep 0.1; done"
        cluster.publish("old/slow", slow)
        active = cluster.cli("jobs", "run", "old/slow")
        wait_until(lambda: "up" in cluster.cli("jobs", "logs", active), "it runs")
        wait_until(lambda: len(files_with(b"of-the-old-team")) == 2, "all is stored")

        cluster.cli("delete", "namespace", "old", "--no-wait")
        wait_until(lambda: cluster.run(active)["cancelled_by"], "the deletion has begun")
        leader.kill()
        (tmp_path / "end").touch()
        wait_until(lambda: "old " not in cluster.cli("get", "namespaces"), "it is gone", 120)

        assert not files_with(b"of-the-old-team")
        assert "old/" not in cluster.cli("jobs", "runs", "-A") + cluster.cli("jobs", "list", "-A")
        assert cluster.cli("jobs", "logs", runs["kept"]) == "of-the-kept-team"
        cluster.cli("jobs", "run", "kept/job", "--wait")
