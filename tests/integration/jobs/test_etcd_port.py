"""Jobs and the etcd port of a server without access control."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.cli import Cli
from tests.support.node import NodeProcess

if TYPE_CHECKING:
    from pathlib import Path


def test_a_snapshot_with_jobs_fills_another_server_without_them(
    node: NodeProcess, tmp_path: Path
) -> None:
    """Every user of the machine could publish a job on the etcd port, for an executor to run."""
    node.ensure_started()
    environment = {"DECUBE_ADDRESS": node.rest_address, "HOME": str(tmp_path)}
    decube = Cli(environment, reason="the subject is a server without access control")
    (tmp_path / "job.json").write_text('{"name": "a", "command": ["true"]}')
    assert decube("jobs", "create", "-f", str(tmp_path / "job.json")).returncode == 0
    put = decube("kv", "put", "/decube/jobs/b", "{}", "--endpoints", node.etcd_address)
    assert put.returncode == 11, put.stderr
    assert decube("pods", "create", "a").returncode == 0
    assert decube("snapshots", "create").returncode == 0

    (tmp_path / "other").mkdir()
    with NodeProcess(tmp_path / "other") as other:
        other.ensure_started()
        source = ("--from", str(node.directory / "data" / "snapshots"))
        filled = decube("snapshots", "restore", *source, "--to-endpoint", other.etcd_address)
        assert filled.returncode == 0, filled.stderr
        assert "keys of jobs were left out" in filled.stderr
        there = decube.with_variables(DECUBE_ADDRESS=other.rest_address)
        assert there("pods", "list", "-o", "name").stdout == "pod/a\n"
        assert there("jobs", "list", "-o", "name").stdout == ""
