"""Network addresses `host:port`, as in the configuration."""

from __future__ import annotations

import ipaddress
from typing import Final

PORT_MAX: Final = 65535
ALL_INTERFACES: Final = "0.0.0.0"  # noqa: S104 - only a name for it; the default is loopback
_INVALID_HOST_CHARACTERS: Final = frozenset("/@[]\"'$(){}<>|\\,;&?#%=*!")


class Address:
    """A host (name or IP address, IPv6 without brackets) and a port. Immutable.

    A listener on port 0 gets a free port. This is a plain class, because msgspec would read a
    dataclass from an object.
    """

    __slots__ = ("_host", "_port")

    def __init__(self, host: str, port: int) -> None:
        self._host = host
        self._port = port

    @property
    def host(self) -> str:
        """The name or IP address, without brackets."""
        return self._host

    @property
    def port(self) -> int:
        """The port, 0 to 65535."""
        return self._port

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Address) and (self.host, self.port) == (other.host, other.port)

    def __hash__(self) -> int:
        return hash((self.host, self.port))

    def __repr__(self) -> str:
        return f"Address({str(self)!r})"

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_loopback(self) -> bool:
        """Whether only this machine can connect."""
        if self.host == "localhost":
            return True
        try:
            return ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return False

    @property
    def is_ip(self) -> bool:
        """Whether the host is an IP address and not a name."""
        try:
            ipaddress.ip_address(self.host)
        except ValueError:
            return False
        return True

    @property
    def is_any(self) -> bool:
        """Whether it is the wildcard address, `0.0.0.0` or `::`."""
        try:
            return ipaddress.ip_address(self.host).is_unspecified
        except ValueError:
            return False

    @property
    def reachable(self) -> Address:
        """The address that local clients dial: loopback instead of the wildcard."""
        if not self.is_any:
            return self
        return Address("::1" if ":" in self.host else "127.0.0.1", self.port)


def parse_address(text: str) -> Address:
    """Parse `host:port`, `[::1]:port`, `:port` or `*:port`. Raises `ValueError`."""
    host, colon, port_text = text.strip().rpartition(":")
    if not colon:
        if port_text.isdecimal():
            raise ValueError(
                f'"{text}" is only a port: write 127.0.0.1:{port_text}, or :{port_text} for all '
                "interfaces"
            )
        raise ValueError(f'"{text}" has no port: write it like 127.0.0.1:8080')
    if not (port_text.isascii() and port_text.isdigit()) or int(port_text) > PORT_MAX:
        raise ValueError(f'"{text}" has a bad port "{port_text}": a port is 0 to {PORT_MAX}')
    return Address(_parse_host(text, host), int(port_text))


def strip_port(address: str) -> str:
    """Return the host of `host`, `host:port` or `[::1]:port`, without validating it."""
    if address.startswith("["):
        return address[1:].partition("]")[0]
    return address.rpartition(":")[0] if address.count(":") == 1 else address


def _parse_host(text: str, host: str) -> str:
    if host.startswith("[") and host.endswith("]"):
        try:
            return str(ipaddress.IPv6Address(host[1:-1]))
        except ValueError as error:
            raise ValueError(f'"{text}" has a bad IPv6 address: {error}') from error
    if ":" in host and "://" not in text:
        raise ValueError(
            f'"{text}" is ambiguous: write an IPv6 address in brackets, like [::1]:8080'
        )
    if host in ("", "*"):
        return ALL_INTERFACES
    if any(char.isspace() or char in _INVALID_HOST_CHARACTERS for char in host):
        raise ValueError(f'"{text}" is not host:port: write it like 127.0.0.1:8080, without a URL')
    return host


def read_public_ips(text: str) -> str:
    """Validate and normalize one public IP, one of each family, or "". Raises `ValueError`."""
    try:
        ips = [ipaddress.ip_address(part.strip().strip("[]")) for part in text.split(",") if text]
    except ValueError as error:
        raise ValueError(f'"{text}" is not an IP address like 203.0.113.7') from error
    for ip in ips:
        is_local = ip.is_unspecified or ip.is_loopback or ip.is_link_local or "%" in str(ip)
        if is_local or ip.is_multicast or getattr(ip, "ipv4_mapped", None):
            raise ValueError(f"{ip} is not an address at which clients can reach a machine")
    if len({ip.version for ip in ips}) < len(ips):
        raise ValueError(f'"{text}" has two addresses of one IP family')
    return ",".join(map(str, ips))


def is_public_ip(host: str) -> bool:
    """Return whether a host is an IP address of the internet. A name is none."""
    try:
        return ipaddress.ip_address(host).is_global
    except ValueError:
        return False
