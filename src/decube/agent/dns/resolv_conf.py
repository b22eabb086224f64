"""Reads `/etc/resolv.conf`: for pods like the kubelet, and its name servers like glibc."""

from __future__ import annotations

import re
import socket
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.cri.types import DnsConfig
from decube.kit.net.listening_sockets import has_udp_listener
from decube.kit.text import decode

if TYPE_CHECKING:
    from decube.kit.clock import Clock

HOST_RESOLV_CONF: Final = Path("/etc/resolv.conf")
_COMMENT: Final = re.compile(r"[#;].*")
_PORT: Final = 53
_SERVERS_MAX: Final = 8
_RELOAD_PERIOD_S: Final = 2.0
_LOOPBACK_BY_UNSPECIFIED_IP: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 - no bind
"""The response to a query for an unspecified IP comes from loopback."""


class NameServer(NamedTuple):
    """The address of an upstream DNS server."""

    host: str
    port: int = _PORT


_LOCAL_SERVER: Final = NameServer("127.0.0.1")


class ResolvConfReloader:
    """A resolv.conf file that is reloaded every two seconds.

    As in glibc, one without name servers means the `local` one. It has to run, or else each query
    would wait for its timeout.
    """

    def __init__(self, path: Path, clock: Clock, local: NameServer = _LOCAL_SERVER) -> None:
        self._local = local
        self._path = path
        self._clock = clock
        self._servers: tuple[NameServer, ...] = ()
        self._next_reload_s = clock.monotonic_s()

    def name_servers(self) -> tuple[NameServer, ...]:
        """Return the name servers. While the file is unreadable, the previous ones are kept."""
        now_s = self._clock.monotonic_s()
        if now_s >= self._next_reload_s:
            self._next_reload_s = now_s + _RELOAD_PERIOD_S
            with suppress(OSError):
                self._servers = name_servers_of(read_resolv_conf(self._path))
                if not self._servers and has_udp_listener(*self._local):
                    self._servers = (self._local,)
        return self._servers


def read_resolv_conf(file: Path) -> DnsConfig:
    """Read a file like the kubelet's `parseResolvConf`, but drop all comments. Raises `OSError`."""
    text = decode(file.read_bytes(), errors="replace")  # A comment may be in another encoding.
    servers: list[str] = []
    searches: list[str] = []
    options: list[str] = []
    for line in text.splitlines():
        match _COMMENT.sub("", line).split():
            case ["nameserver", server, *_]:
                servers.append(server)
            case ["search", *names]:
                searches = [name.removesuffix(".") for name in names if name != "."]
            case ["options", *values]:
                options += values
    return DnsConfig(servers=tuple(servers), searches=tuple(searches), options=tuple(options))


def name_servers_of(config: DnsConfig) -> tuple[NameServer, ...]:
    """Return the servers to which queries are forwarded. Like glibc, ignore invalid addresses."""
    addresses = filter(None, map(_normalize_address, config.servers))
    servers = (NameServer(_LOOPBACK_BY_UNSPECIFIED_IP.get(ip, ip)) for ip in addresses)
    return tuple(dict.fromkeys(servers))[:_SERVERS_MAX]


def _normalize_address(host: str) -> str:
    """Return an address in its usual spelling, or "". glibc also reads ones like `127.1`."""
    try:
        return str(ip_address(host if ":" in host else socket.inet_aton(host)))
    except OSError, ValueError:
        return ""
