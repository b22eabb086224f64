"""Connects to a server through a SOCKS5 proxy, with python-socks."""

from __future__ import annotations

import asyncio
import math
import socket
from typing import TYPE_CHECKING, Final, cast

from python_socks import ProxyConnectionError, ProxyError, ProxyType
from python_socks.async_.asyncio import Proxy as SocksProxy

if TYPE_CHECKING:
    from decube.kit.net.addresses import Address
    from decube.kit.net.proxies import Proxy

_FIELD_BYTES_MAX: Final = 255
_FAILURES: Final = {
    2: "its rules do not allow the connection",
    3: "the network is unreachable",
    4: "the host is unreachable",
    5: "the connection was refused",
}


class _Credential(bytes):
    """A user or password in UTF-8. As `str`, python-socks takes only ASCII, and no empty one."""

    __slots__ = ()

    def encode(self, _encoding: str) -> bytes:
        return self

    def __bool__(self) -> bool:
        return True


async def request_socks_tunnel(proxy: Proxy, server: Address) -> socket.socket:
    """Return a socket that leads to a server, without a timeout. Raises `OSError`."""
    fields = (server.host, proxy.username or "", proxy.password)
    if any(len(field.encode()) > _FIELD_BYTES_MAX for field in fields):
        raise ConnectionError(f"SOCKS allows {_FIELD_BYTES_MAX} bytes for a name or password")
    loop, failure = asyncio.get_running_loop(), OSError("the proxy has no address")
    # python-socks would try only one address of the proxy.
    for *_, address in await loop.getaddrinfo(proxy.host, proxy.port, type=socket.SOCK_STREAM):
        try:
            sock = await _client(proxy, str(address[0])).connect(server.host, server.port, math.inf)
        except ProxyConnectionError as error:
            failure = cast("OSError", error.__cause__)
        except ProxyError as error:
            if reason := _FAILURES.get(error.error_code or 0):
                raise ConnectionError(f"the SOCKS proxy reports: {reason}") from error
            raise ConnectionError(f"the SOCKS5 handshake with the proxy failed: {error}") from error
        except UnicodeError as error:
            raise ConnectionError(f"the SOCKS5 handshake has an invalid name: {error}") from error
        else:
            # asyncio does this only for a socket that was created with the protocol's number.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return sock
    raise failure


def _client(proxy: Proxy, address: str) -> SocksProxy:
    if proxy.username is None:
        return SocksProxy(ProxyType.SOCKS5, address, proxy.port)
    username = cast("str", _Credential(proxy.username.encode()))
    password = cast("str", _Credential(proxy.password.encode()))
    return SocksProxy(ProxyType.SOCKS5, address, proxy.port, username, password)
