"""Chooses the proxy for a URL, with all the exceptions of Go's `httpproxy` and Python's `urllib`.

`HTTPS_PROXY` and `HTTP_PROXY` name it, and `NO_PROXY` lists the exceptions. Loopback never goes
through a proxy. Of a name in both cases, Python and curl take lower case, and Go upper case.

| entry of `NO_PROXY` | matches |
|---|---|
| `example.com`, `.example.com` | this name and all below it; in Go, the second only those below |
| `*.example.com` | only the names below it |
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


def proxy_url_for(url: str, environment: Mapping[str, str], *, like_go: bool = False) -> str:
    """Return the proxy that the variables select for a URL, as written; "" for none.

    `like_go` gives the choice of kubectl and containerd. Raises `ValueError` for an invalid `url`.
    """
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https"):
        return ""
    if not (proxy := proxy_variable(environment, f"{parts.scheme}_proxy", like_go=like_go)):
        return ""
    host, port = _to_ascii(parts.hostname or ""), str(parts.port or _DEFAULT_PORTS[parts.scheme])
    address = _parse_ip(host)
    if host == "localhost" or (address is not None and address.is_loopback):
        return ""
    entries = _split(proxy_variable(environment, "no_proxy", like_go=True))
    if not like_go:
        entries += _split(environment.get("no_proxy", ""))
        entries = [entry.lstrip(".") for entry in entries]
    return "" if any(_matches(entry, address or host, port) for entry in entries) else proxy


def is_exempt(url: str, environment: Mapping[str, str]) -> bool:
    """Return whether a URL bypasses a proxy that is set. Libraries with other rules are told so."""
    has_proxy = proxy_variable(environment, f"{urlsplit(url).scheme}_proxy")
    return bool(has_proxy) and not proxy_url_for(url, environment)


def parse_proxy(url: str) -> Proxy | None:
    """Parse a proxy's URL or `host:port`; None for "". Raises `ValueError`, without a password."""
    if not url:
        return None
    scheme, rest = url.split("://", 1) if "://" in url else ("http", url)
    credentials, _, address = rest.rpartition("@")  # A password may have `/`, `?` and `#`.
    try:
        parts = urlsplit(f"{scheme}://{address}")
        port = parts.port
    except ValueError:
        raise ValueError("the proxy's address is not a URL") from None
    if parts.scheme not in _DEFAULT_PORTS or not parts.hostname:
        raise ValueError("the proxy's address needs http://, https:// or socks5://, and a host")
    proxy = Proxy(parts.scheme, parts.hostname, port or _DEFAULT_PORTS[parts.scheme])
    if not credentials:
        return proxy
    username, _, password = credentials.partition(":")
    return proxy._replace(username=unquote(username), password=unquote(password))


def proxy_variable(environment: Mapping[str, str], name: str, *, like_go: bool = False) -> str:
    """Return a variable such as `https_proxy`, in whichever case it is set."""
    upper = environment.get(name.upper(), "")
    return (upper if like_go and upper else environment.get(name, upper)).strip()


def _split(exceptions: str) -> list[str]:
    return [entry.strip() for entry in exceptions.lower().split(",")]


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
        return _parse_ip(entry.strip("[]")) == target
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
