"""The kernel's table of connections is sized and read."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.agent.service_proxy import conntrack
from decube.agent.service_proxy.conntrack import ConntrackEntry, parse_conntrack_entries

if TYPE_CHECKING:
    from pathlib import Path

    import pytest

LISTING = """\
udp      17 26 src=10.244.2.3 dst=10.96.0.10 sport=40000 dport=53 src=10.244.1.2 dst=10.244.2.3 \
sport=8080 dport=40000 mark=0 use=1
udp      17 29 src=10.0.0.1 dst=10.0.0.2 sport=68 dport=67 [UNREPLIED] src=10.0.0.2 dst=10.0.0.1 \
sport=67 dport=68 mark=0 use=1
"""


def test_flows_have_the_address_and_the_endpoint() -> None:
    assert parse_conntrack_entries(LISTING) == {
        ConntrackEntry("10.96.0.10 . 17 . 53", "10.244.1.2 . 8080"),
        ConntrackEntry("10.0.0.2 . 17 . 67", "10.0.0.2 . 67"),
    }


def test_the_table_only_grows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A small machine kept the kernel's limit, above which new connections are dropped."""
    monkeypatch.setattr(conntrack, "_SYSCTLS", tmp_path)
    entries, buckets = tmp_path / "nf_conntrack_max", tmp_path / "nf_conntrack_buckets"
    entries.write_text("8192\n")
    buckets.write_text("1000000\n")
    conntrack.set_conntrack_sysctls()
    assert int(entries.read_text()) >= 131_072
    assert int(buckets.read_text()) == 1_000_000
