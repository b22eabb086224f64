"""The commands that work without a manager, and the completion that asks one."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.etcd_clusters.managed_cluster import managed_cluster
from tools.servers import DECUBE

if TYPE_CHECKING:
    from pathlib import Path


def run(*arguments: str | Path, code: int = 0) -> str:
    done = subprocess.run(
        [DECUBE, *arguments], capture_output=True, text=True, check=False, timeout=60
    )
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def test_a_cluster_uses_the_certificates_of_the_commands(tmp_path: Path) -> None:
    certs = tmp_path / "certs"
    run("cluster", "certs", "init", "--cert-dir", certs)
    assert "exists already" in run("cluster", "certs", "init", "--cert-dir", certs, code=5)
    run("cluster", "certs", "generate", "all", "--cert-dir", certs, "--alt-names", "a.example,::2")
    shown = run("certs", "inspect", certs / "server.crt")
    assert "a.example" in shown
    before = (certs / "peer.crt").read_bytes()
    assert "peer.crt written" in run("cluster", "certs", "gen", "peer", "--cert-dir", certs)
    assert (certs / "peer.crt").read_bytes() != before
    with managed_cluster(tmp_path) as cluster:
        cluster.common |= {"caCert": str(certs / "ca.crt"), "caKey": str(certs / "ca.key")}
        cluster.start()
        for machine in cluster.machines:
            machine.wait_until_healthy()
        assert cluster.machines[0].ask("members")[0]["client_url"].startswith("https://")


def test_certificates_need_a_ca(tmp_path: Path) -> None:
    said = run("cluster", "certs", "generate", "all", "--cert-dir", tmp_path, code=3)
    assert "`decube cluster certs init` makes a CA" in said


def test_the_version_is_one_line_of_json() -> None:
    (line,) = run("cluster", "version").splitlines()
    assert json.loads(line)["decube"]["Version"]


def test_names_of_members_and_backups_are_completed(tmp_path: Path) -> None:
    with managed_cluster(tmp_path, 1) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        (machine,) = cluster.machines
        backup = machine.ask("snapshot")["id"]
        options = ("--data-dir", str(machine.directory))
        complete = ("__complete", "words", "cluster")
        assert run(*complete, "replace", *options, "") == "m1\tleader\n"
        assert backup in run(*complete, "restore", *options, "--snapshot", "backup-")
        assert run(*complete, "replace", "--data-dir", str(tmp_path), "") == ""


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("caCert: ~no-such-user/ca.crt", "~no-such-user"),
        ("snapshot: {identityFile: ~no-such-user/key}", "cannot read the identity file"),
        ("snapshot: {file: 's3://[bucket]/key'}", "snapshot.file"),
    ],
)
def test_odd_paths_in_the_file_are_explained(tmp_path: Path, setting: str, message: str) -> None:
    """They ended with a traceback."""
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        machine.config.write_text(yaml.safe_dump(machine.settings) + setting)
        assert message in machine.run("run", code=2)


def test_no_manager_runs_on_an_impossible_directory(tmp_path: Path) -> None:
    """It ended with a traceback."""
    (file := tmp_path / "cluster.yaml").write_text("apiVersion: decube/v1\ndataDir: ~no-such-user")
    for option in (f"--config={file}", f"--data-dir={'x' * 300}"):
        assert "no manager runs" in run("cluster", "status", option, code=7)
