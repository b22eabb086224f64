"""The upstream name servers are reloaded from resolv.conf."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING

import pytest

from decube.agent.dns.resolv_conf import (
    NameServer,
    ResolvConfReloader,
    name_servers_of,
    read_resolv_conf,
)
from decube.cri.types import DnsConfig
from decube.kit.clock import ManualClock

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "latin-1"])
def test_comments_and_lines_without_an_address_are_ignored(tmp_path: Path, encoding: str) -> None:
    text = """nameserver 192.0.2.1# im Büro
    # nameserver 192.0.2.9
    search old.example
    search example.com. ; the office
    nameserver
    nameserver 192.0.2.256
    nameserver fe80::1%eth0
    nameserver 192.0.2.1
    nameserver 127.1
    """
    (tmp_path / "resolv.conf").write_text(text, encoding)
    config = read_resolv_conf(tmp_path / "resolv.conf")
    assert config.searches == ("example.com",)
    hosts = [server.host for server in name_servers_of(config)]
    assert hosts == ["192.0.2.1", "fe80::1%eth0", "127.0.0.1"]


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
    servers = name_servers_of(DnsConfig(servers=("0.0.0.0", "::")))  # noqa: S104 - no bind
    assert [server.host for server in servers] == ["127.0.0.1", "::1"]


def test_a_file_without_name_servers_means_the_local_one_if_it_runs(tmp_path: Path) -> None:
    """The host resolved names through its own server, but pods did not."""
    (path := tmp_path / "resolv.conf").write_text("search example.com\n")
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        local = NameServer(*server.getsockname())
        assert ResolvConfReloader(path, ManualClock(), local).name_servers() == (local,)
    assert ResolvConfReloader(path, ManualClock(), local).name_servers() == ()
