"""The servers of a cluster correct the data of an etcd that was restored from its backup."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.cli import InnerCli
from tests.support.replication.three_machines import ClusteredServer, free_peer_port
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


def test_a_restored_cluster_holds_runs_and_keeps_revocations(tmp_path: Path) -> None:
    """The queued runs of the backup started again, and its revoked tokens were valid."""

    def run(*arguments: str, typed: str = "") -> str:
        done = decube(*arguments, typed=typed)
        assert done.returncode == 0, done.stderr
        return done.stdout

    own = f"127.0.0.1:{free_peer_port()}"
    server = ClusteredServer(tmp_path / "m", own, own)
    decube = InnerCli({"DECUBE_ADDRESS": server.rest_address})
    manager = ("--data-dir", str(server.data))
    try:
        server.ensure_started()
        run("jobs", "create", "-f", "-", typed=json.dumps({"name": "a", "command": ["true"]}))
        queued = run("jobs", "run", "a").strip()
        for user in ("ada", "bob"):
            run("access", "tokens", "create", user)
        run("cluster", "snapshot", *manager)
        run("access", "tokens", "revoke", "--user", "bob")
        run("snapshots", "create")

        run("cluster", "restore", "--replace-data", "--yes", *manager)
        wait_until(
            lambda: queued in decube("jobs", "runs", "--state", "in_doubt").stdout,
            "the run is in doubt",
        )
        tokens = json.loads(run("access", "tokens", "list", "-o", "json"))["tokens"]
        assert [token["user"] for token in tokens] == ["ada"]
    finally:
        server.close()
