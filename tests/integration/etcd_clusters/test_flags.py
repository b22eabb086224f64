"""Each version of etcd accepts the flags that it gets."""

from __future__ import annotations

import os
import signal
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.peers import ETCD_VERSIONS, etcd_of
from tests.support.waiting import wait_until
from tools.ports import free_port

from decube.etcd_clusters.process.binary import Version, find_binary
from decube.etcd_clusters.process.flags import command_line
from decube.etcd_clusters.process.options import InitialCluster, MemberOptions, Tuning

if TYPE_CHECKING:
    from pathlib import Path

ALL_TUNING = Tuning(
    heartbeat_interval_ms=50,
    election_timeout_ms=500,
    snapshot_count=5000,
    snapshot_catchup_entries=1000,
    max_snapshots=3,
    max_wals=3,
    quota_backend_bytes=1 << 30,
    max_request_bytes=2 << 20,
    max_txn_ops=256,
    compaction_retention_s=90.5,
    watch_progress_notify_interval_s=30,
    log_level="warn",
    no_fsync=True,
    pre_vote=False,
)


@pytest.mark.parametrize("line", ETCD_VERSIONS)
async def test_etcd_starts_with_every_setting(tmp_path: Path, line: str) -> None:
    path = tmp_path / "etcd"
    path.symlink_to(etcd_of(line))
    found = await find_binary(path)
    assert found.version.line == line
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    member = MemberOptions(
        name="m1",
        directory=tmp_path / "data",
        listen_client_urls=(client,),
        client_url=client,
        listen_peer_url=peer,
        peer_url=peer,
        tuning=ALL_TUNING,
    )
    initial_cluster = InitialCluster(members={"m1": peer}, state="new", token="")
    log = tmp_path / "log"
    with log.open("wb") as output:
        process = subprocess.Popen(  # noqa: ASYNC220 - it only starts
            [path, *command_line(member, initial_cluster, found.version)],
            stdout=output,
            stderr=output,
        )
    try:
        wait_until(
            lambda: process.poll() is not None or (tmp_path / "data/member/wal").exists(),
            "etcd starts or ends",
        )
        assert process.poll() is None, log.read_text()
        assert "deprecated" not in log.read_text()
    finally:
        if process.poll() is None:
            os.kill(process.pid, signal.SIGKILL)
        process.wait()


@pytest.mark.parametrize(
    ("text", "version"),
    [("3.7.1", Version(3, 7, 1)), ("v3.6", Version(3, 6)), (" 3.6.0-rc.1\n", Version(3, 6, 0))],
)
def test_versions_are_read_as_people_write_them(text: str, version: Version) -> None:
    assert Version.parse(text) == version


@pytest.mark.parametrize("text", ["", "3", "3.x", "latest", "3.7.1.2"])
def test_other_texts_are_no_versions(text: str) -> None:
    with pytest.raises(ValueError, match="is not a version"):
        Version.parse(text)
