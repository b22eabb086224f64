"""The machine's name servers, as `/etc/resolv.conf` has them at any time."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kit.clock import Clock

_PORT: Final = 53
_SERVERS_MAX: Final = 8
_READ_EVERY_S: Final = 2.0


class NameServer(NamedTuple):
    """Where to ask."""

    host: str
    port: int = _PORT


class ResolvConf:
    """Follows a file in the format of resolv.conf."""

    def __init__(self, path: Path, clock: Clock) -> None:
        self._path = path
        self._clock = clock
        self._servers: tuple[NameServer, ...] = ()
        self._read_again_s = clock.monotonic_s()

    def servers(self) -> tuple[NameServer, ...]:
        """Return the servers of the file, and the former ones while it cannot be read."""
        now_s = self._clock.monotonic_s()
        if now_s >= self._read_again_s:
            self._read_again_s = now_s + _READ_EVERY_S
            with suppress(OSError):
                self._servers = parse_name_servers(self._path.read_text("utf-8", "replace"))
        return self._servers


def parse_name_servers(text: str) -> tuple[NameServer, ...]:
    """Return the servers in a text. Lines without a valid address are ignored, as in C."""
    found = []
    for line in text.splitlines():
        match line.split():
            case ["nameserver", host, *_]:
                with suppress(ValueError):
                    found.append(NameServer(str(ip_address(host))))
    return tuple(dict.fromkeys(found))[:_SERVERS_MAX]
