"""Chooses the proxy for a URL as Go's `httpproxy` does, and so as kubectl and containerd do.

`HTTPS_PROXY` and `HTTP_PROXY` name it, and `NO_PROXY` lists the exceptions. Each counts in lower
case if it is empty in upper case. Loopback never goes through a proxy.

| entry of `NO_PROXY` | matches |
|---|---|
| `example.com` | this name and all below it |
| `.example.com`, `*.example.com` | only the names below it |
| `192.0.2.7`, `192.0.2.0/24`, `2001:db8::/32` | addresses in a URL; names are not resolved |
| `example.com:8443`, `[2001:db8::1]:8443` | only this port |
| `*` | everything |
"""

from __future__ import annotations

import base64
import re
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import unquote, urlsplit

if TYPE_CHECKING:
    from collections.abc import Mapping

_DEFAULT_PORTS: Final = {"http": 80, "https": 443, "socks5": 1080, "socks5h": 1080}
_WITH_PORT: Final = re.compile(r"(?:\[(?P<ipv6>.*)\]|(?P<host>[^:]*)):(?P<port>[^:]*)")


class Proxy(NamedTuple):
    """An HTTP or SOCKS5 proxy. `username` is None without credentials."""

    scheme: str
    host: str
    port: int
    username: str | None = None
    password: str = ""

    def __repr__(self) -> str:
        return f"Proxy({self.scheme}, {self.host}, {self.port})"

    @property
    def is_socks(self) -> bool:
        """Whether it speaks SOCKS5. As in Go, the proxy resolves names with both schemes."""
        return self.scheme.startswith("socks")

    @property
    def headers(self) -> list[tuple[str, str]]:
        """`Proxy-Authorization`, if there are credentials."""
        if self.username is None:
            return []
        credentials = base64.b64encode(f"{self.username}:{self.password}".encode())
        return [("proxy-authorization", f"Basic {credentials.decode()}")]


def proxy_url_for(url: str, environment: Mapping[str, str]) -> str:
    """Return the proxy that the variables select for a URL, as written; "" for none.

    Raises `ValueError` for an invalid `url`.
    """
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https"):
        return ""
    if not (proxy := proxy_variable(environment, f"{parts.scheme}_proxy")):
        return ""
    host, port = _to_ascii(parts.hostname or ""), str(parts.port or _DEFAULT_PORTS[parts.scheme])
    address = _parse_ip(host)
    if host == "localhost" or (address is not None and address.is_loopback):
        return ""
    entries = (
        entry.strip() for entry in proxy_variable(environment, "no_proxy").lower().split(",")
    )
    return "" if any(_matches(entry, address or host, port) for entry in entries) else proxy


def is_exempt(url: str, environment: Mapping[str, str]) -> bool:
    """Return whether a URL bypasses a proxy that is set. Libraries with other rules are told so."""
    has_proxy = proxy_variable(environment, f"{urlsplit(url).scheme}_proxy")
    return bool(has_proxy) and not proxy_url_for(url, environment)


def parse_proxy(url: str) -> Proxy | None:
    """Parse a proxy's URL or `host:port`; None for "". Raises `ValueError`, without a password."""
    if not url:
        return None
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        port = parts.port
    except ValueError:
        raise ValueError(
            "the proxy's address is not a URL: percent-encode special characters of its password"
        ) from None
    if parts.scheme not in _DEFAULT_PORTS or not parts.hostname:
        raise ValueError("the proxy's address needs http://, https:// or socks5://, and a host")
    username = None if parts.username is None else unquote(parts.username)
    port = port or _DEFAULT_PORTS[parts.scheme]
    return Proxy(parts.scheme, parts.hostname, port, username, unquote(parts.password or ""))


def proxy_variable(environment: Mapping[str, str], name: str) -> str:
    """Return a variable such as `no_proxy`, in whichever case it is set."""
    return (environment.get(name.upper()) or environment.get(name, "")).strip()


def _matches(entry: str, target: IPv4Address | IPv6Address | str, port: str) -> bool:
    """Return whether an entry of `NO_PROXY` covers an address or a name."""
    if entry == "*":
        return True
    if "/" in entry:
        return not isinstance(target, str) and _is_in_network(target, entry)
    if match := _WITH_PORT.fullmatch(entry):
        if match["port"] not in ("", port):
            return False
        entry = match["ipv6"] or match["host"] or ""
    if not isinstance(target, str):
        return _parse_ip(entry) == target
    if entry.startswith((".", "*.")):
        return target.endswith(f".{_to_ascii(entry.partition('.')[2])}")
    return bool(entry) and f".{target}".endswith(f".{_to_ascii(entry)}")


def _is_in_network(address: IPv4Address | IPv6Address, network: str) -> bool:
    try:
        return address in ip_network(network, strict=False)
    except ValueError:
        return False


def _parse_ip(host: str) -> IPv4Address | IPv6Address | None:
    try:
        address = ip_address(host.partition("%")[0])
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def _to_ascii(name: str) -> str:
    with suppress(UnicodeError):
        return name if name.isascii() else name.encode("idna").decode()
    return name
