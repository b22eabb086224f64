"""The client's handshake of SOCKS5 (RFC 1928), with a user and password (RFC 1929)."""

from __future__ import annotations

from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from decube.kit.net.addresses import Address
    from decube.kit.net.proxies import Proxy

_VERSION: Final = 5
_NO_AUTHENTICATION, _PASSWORD = 0, 2
_PASSWORD_VERSION: Final = 1
_CONNECT: Final = 1
_IPV4, _NAME, _IPV6 = 1, 3, 4
_ADDRESS_BYTES: Final = {_IPV4: 4, _IPV6: 16}
_FIELD_BYTES_MAX: Final = 255
_FAILURES: Final = {
    2: "its rules do not allow the connection",
    3: "the network is unreachable",
    4: "the host is unreachable",
    5: "the connection was refused",
}


class Stream(Protocol):
    """A connection to the proxy."""

    async def write(self, data: bytes) -> None:
        """Send bytes."""
        ...

    async def read_exactly(self, size: int) -> bytes:
        """Return the next bytes. Raises `EOFError`."""
        ...


async def request_socks_tunnel(stream: Stream, proxy: Proxy, server: Address) -> None:
    """Make a connection to a proxy lead to a server. Raises `OSError` and `EOFError`."""
    await _authenticate(stream, proxy)
    if server.is_ip:
        packed = ip_address(server.host).packed
        host = bytes([_IPV4 if len(packed) == _ADDRESS_BYTES[_IPV4] else _IPV6]) + packed
    else:
        host = bytes([_NAME]) + _with_length(server.host)
    await stream.write(bytes([_VERSION, _CONNECT, 0]) + host + server.port.to_bytes(2))
    _, failure, _, address_type = await stream.read_exactly(4)
    if failure:
        raise ConnectionError(f"the SOCKS proxy reports: {_FAILURES.get(failure, 'a failure')}")
    address_bytes = _ADDRESS_BYTES.get(address_type) or (await stream.read_exactly(1))[0]
    await stream.read_exactly(address_bytes + 2)


async def _authenticate(stream: Stream, proxy: Proxy) -> None:
    methods = [_NO_AUTHENTICATION] if proxy.username is None else [_NO_AUTHENTICATION, _PASSWORD]
    await stream.write(bytes([_VERSION, len(methods), *methods]))
    version, method = await stream.read_exactly(2)
    if version != _VERSION:
        raise ConnectionError("the proxy does not speak SOCKS5")
    if method not in methods:
        raise ConnectionError("the SOCKS proxy requires other credentials")
    if method == _PASSWORD:
        credentials = _with_length(proxy.username or "") + _with_length(proxy.password)
        await stream.write(bytes([_PASSWORD_VERSION]) + credentials)
        if (await stream.read_exactly(2))[1]:
            raise ConnectionError("the SOCKS proxy rejects the user or the password")


def _with_length(text: str) -> bytes:
    if len(encoded := text.encode()) > _FIELD_BYTES_MAX:
        raise ConnectionError(f"SOCKS allows {_FIELD_BYTES_MAX} bytes for a name or password")
    return bytes([len(encoded)]) + encoded
