"""Reads the host's upstream name servers from `/etc/resolv.conf`."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from decube.kit.clock import Clock

HOST_RESOLV_CONF: Final = Path("/etc/resolv.conf")
_PORT: Final = 53
_SERVERS_MAX: Final = 8
_RELOAD_PERIOD_S: Final = 2.0
_LOOPBACK_BY_UNSPECIFIED_IP: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 - no bind
"""The response to a query for an unspecified IP comes from loopback."""


class NameServer(NamedTuple):
    """The address of an upstream DNS server."""

    host: str
    port: int = _PORT


class ResolvConfReloader:
    """A resolv.conf file that is reloaded every two seconds."""

    def __init__(self, path: Path, clock: Clock) -> None:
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
                self._servers = parse_name_servers(self._path.read_text("utf-8", "replace"))
        return self._servers


def parse_name_servers(content: str) -> tuple[NameServer, ...]:
    """Parse the `nameserver` lines of a resolv.conf. Like glibc, ignore invalid addresses."""
    servers = []
    for line in content.splitlines():
        match line.split():
            case ["nameserver", host, *_]:
                with suppress(ValueError):
                    ip = str(ip_address(host))
                    servers.append(NameServer(_LOOPBACK_BY_UNSPECIFIED_IP.get(ip, ip)))
    return tuple(dict.fromkeys(servers))[:_SERVERS_MAX]
