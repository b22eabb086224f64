"""The upstream name servers are reloaded from resolv.conf."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.clock import ManualClock
from decube.parts.orchestrator.dns.resolv_conf import (
    NameServer,
    ResolvConfReloader,
    parse_name_servers,
)

if TYPE_CHECKING:
    from pathlib import Path


def test_lines_without_an_address_are_ignored() -> None:
    text = """
    # nameserver 192.0.2.9
    search example.com
    nameserver 192.0.2.1  # the first
    nameserver
    nameserver 192.0.2
    nameserver fe80::1%eth0
    nameserver 192.0.2.1
    """
    assert parse_name_servers(text) == (NameServer("192.0.2.1"), NameServer("fe80::1%eth0"))


async def test_a_changed_file_is_reloaded(tmp_path: Path) -> None:
    clock, path = ManualClock(), tmp_path / "resolv.conf"
    found = ResolvConfReloader(path, clock)
    assert found.name_servers() == ()
    for host in ("192.0.2.1", "192.0.2.2"):
        path.write_text(f"nameserver {host}\n")
        await clock.advance(2)
        assert found.name_servers() == (NameServer(host),)
    path.unlink()
    await clock.advance(2)
    assert found.name_servers() == (NameServer("192.0.2.2"),)


def test_an_unspecified_address_means_this_host() -> None:
    """Glibc accepts it, but the forwarder ignored the responses, which come from loopback."""
    servers = parse_name_servers("nameserver 0.0.0.0\nnameserver ::\n")
    assert [server.host for server in servers] == ["127.0.0.1", "::1"]
