"""The Raft log that a member keeps follows the size of its database, unless it is configured."""

from __future__ import annotations

from pathlib import Path

import pytest

from decube.etcd_clusters.process.catchup_entries import with_catchup_entries
from decube.etcd_clusters.process.options import MemberOptions, Tuning

SMALL, LARGE = 10 << 20, 2 << 30
SHORT_LOG = ["--name=m1", "--snapshot-catchup-entries=1000"]


@pytest.mark.parametrize(
    ("configured", "database_bytes", "running", "expected"),
    [
        (0, SMALL, None, 1000),
        (0, LARGE, None, None),
        (0, SMALL, SHORT_LOG, 1000),
        (0, LARGE, SHORT_LOG, None),
        (0, SMALL, ["--name=m1"], None),  # After a defragmentation, or from an older release.
        (1000, LARGE, SHORT_LOG, 1000),
        (None, SMALL, None, None),
    ],
)
def test_only_a_small_database_gets_a_short_log(
    configured: int | None, database_bytes: int, running: list[str] | None, expected: int | None
) -> None:
    member = MemberOptions(
        name="m1",
        directory=Path("data"),
        listen_client_urls=(),
        client_url="",
        listen_peer_url="",
        peer_url="",
        tuning=Tuning(snapshot_catchup_entries=configured),
    )
    resolved = with_catchup_entries(member, database_bytes, running)
    assert resolved.tuning.snapshot_catchup_entries == expected
