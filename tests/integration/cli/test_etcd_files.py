"""`decube snapshots restore --from-etcd` makes a data directory, or rejects and leaves nothing."""

from __future__ import annotations

import re
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli
from tests.support.node import EtcdProcess, NodeProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.peers import PATIENT_ETCDCTL, peer

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

decube = Cli(reason="the command writes a data directory, and needs no server")


def etcdctl(address: str, *arguments: str) -> str:
    command = [peer("etcdctl"), *PATIENT_ETCDCTL, f"--endpoints={address}", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout


@pytest.fixture
def snapshot(tmp_path: Path, fresh_etcd: Callable[[], str]) -> Path:
    """Return a snapshot of an etcd with one key."""
    address = fresh_etcd()
    etcdctl(address, "put", "key", "value")
    file = tmp_path / "etcd.db"
    etcdctl(address, "snapshot", "save", str(file))
    return file


def test_a_server_starts_on_a_snapshot_of_etcd(snapshot: Path, node: NodeProcess) -> None:
    data = node.directory / "data"
    done = decube("snapshots", "restore", "--from-etcd", str(snapshot), "--data-dir", str(data))
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines()[:3] == [
        f"{snapshot} restored",
        f"  data dir: {data}",
        "  revision: 2",
    ]
    node.ensure_started()
    assert etcdctl(node.etcd_address, "get", "key", "--rev=2") == "key\nvalue\n"


def test_the_cluster_secret_is_checked_and_saved(tmp_path: Path) -> None:
    """`--secret-file` was ignored, even if the file did not exist."""
    data, file, wrong = tmp_path / "data", tmp_path / "etcd.db", tmp_path / "wrong.key"
    wrong.write_text("w" * 43)
    restore = ("snapshots", "restore", "--from-etcd", str(file), "--data-dir", str(data))
    etcd = EtcdProcess(tmp_path)
    settings = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
    with etcd, Orchestrator(tmp_path, **settings) as server:
        etcd.ensure_started()
        server.ensure_started()
        server.kubectl("wait", "--for=create", "namespace/default", "--timeout=60s")
        server.kubectl("create", "secret", "generic", "db", "--from-literal=a=abc")
        etcdctl(etcd.etcd_address, "snapshot", "save", str(file))
    old = data.rename(tmp_path / "old")
    for secret, reason in ((tmp_path / "absent.key", "absent.key"), (wrong, "--lost-secret")):
        done = decube(*restore, "--secret-file", str(secret))
        assert reason in done.stderr
        assert not data.exists()
    lost = re.findall(r"--lost-secret[ =](\w+)", done.stderr)
    assert "default/db" in decube(*restore, "--lost-secret", *lost, "--dry-run").stdout
    done = decube(*restore, "--secret-file", str(old / "cluster-secret.key"))
    assert done.returncode == 0, done.stderr
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        assert server.kubectl("get", "secret", "db", "-o=jsonpath={.data.a}") == "YWJj"


def test_files_that_are_not_etcds_leave_no_directory(snapshot: Path, tmp_path: Path) -> None:
    content = snapshot.read_bytes()
    new = tmp_path / "new"
    for damaged, code, reason in (
        (content[:9_000], 12, "truncated"),
        (content[:-1] + bytes([content[-1] ^ 1]), 12, "SHA-256 differs"),
        (b"\x1f\x8b" + content, 2, "compressed with gzip"),
        (b"text" * 5_000, 2, "not a database or a snapshot of etcd"),
    ):
        file = tmp_path / "damaged"
        file.write_bytes(damaged)
        done = decube("snapshots", "restore", "--from-etcd", str(file), "--data-dir", str(new))
        assert (done.returncode, reason in done.stderr) == (code, True), done.stderr
        # Without a checksum, this advice would cut off a part of the database.
        assert ("truncate --size" in done.stderr) is ("SHA-256" in reason)
        assert str(file) in done.stderr
        assert not new.exists()


def test_a_snapshot_that_etcdutl_changed_can_be_used_without_its_checksum(
    snapshot: Path, tmp_path: Path
) -> None:
    """The error only called it damaged."""
    subprocess.run([peer("etcdutl"), "hashkv", str(snapshot)], check=True, capture_output=True)
    command = ("snapshots", "restore", "--from-etcd", str(snapshot), "--data-dir")
    done = decube(*command, str(tmp_path / "new"))
    assert done.returncode == 12
    assert "truncate --size=-32" in done.stderr
    with snapshot.open("r+b") as file:
        file.truncate(snapshot.stat().st_size - 32)
    done = decube(*command, str(tmp_path / "new"))
    assert done.returncode == 0, done.stderr


def test_the_database_of_a_running_etcd_is_rejected(tmp_path: Path) -> None:
    etcd = EtcdProcess(tmp_path)
    etcd.ensure_started()
    try:
        file = tmp_path / "etcd" / "member" / "snap" / "db"
        new = tmp_path / "new"
        done = decube("snapshots", "restore", "--from-etcd", str(file), "--data-dir", str(new))
    finally:
        etcd.kill()
    assert done.returncode != 0
    assert "an etcd is running on it" in done.stderr


@pytest.mark.parametrize(
    ("options", "named"),
    [
        (["--to-endpoint", "127.0.0.1:1"], "--to-endpoint"),
        (["--data-dir", "new", "--from", "place"], "--from"),
        (["--data-dir", "new", "--log-dir", "old", "--to-revision", "3"], "--log-dir"),
        (["--data-dir", "new", "--identity-file", "key"], "--identity-file"),
        ([], "--data-dir"),
    ],
)
def test_options_that_do_not_fit_are_named(options: list[str], named: str) -> None:
    done = decube("snapshots", "restore", "--from-etcd", "file", *options)
    assert done.returncode == 2
    assert named in done.stderr
