"""Sends HTTP requests to outside services: identity providers, webhooks, S3 and cloud APIs.

Each request names DeCube as its user agent, since CDNs reject anonymous ones, and has a connection
of its own. Redirects are never followed, so credentials reach only the intended server.
"""

from __future__ import annotations

import asyncio
import os
import re
import socket
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

from decube.kit.crypto.trust import client_context
from decube.kit.http.async_connections import open_connection, route_request
from decube.kit.http.messages import (
    HTTP_PORT,
    HTTPS_PORT,
    MalformedMessage,
    encode_request_head,
    is_success,
)
from decube.kit.net.proxies import parse_proxy, proxy_url_for
from decube.kit.tasks import run_in_network_thread
from decube.kit.version import product_version

if TYPE_CHECKING:
    import ssl
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from decube.kit.http.async_connections import Connection
    from decube.kit.net.proxies import Proxy

    Resolve = Callable[[str, int], Awaitable[Sequence[str]]]
    Connect = Callable[..., Awaitable[Connection]]

_URL: Final = re.compile(r"[!-~]+")


class OutgoingResponse(NamedTuple):
    """A response. The names of `headers` are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes


async def _resolve_in_thread(host: str, port: int) -> Sequence[str]:
    lookup = partial(socket.getaddrinfo, host, port, type=socket.SOCK_STREAM)
    return [str(address[0]) for *_, address in await run_in_network_thread(lookup)]


class Dialer(NamedTuple):
    """How a request reaches its server. `environment` has the variables that select a proxy."""

    environment: Mapping[str, str] = os.environ
    resolve: Resolve = _resolve_in_thread
    connect: Connect = open_connection


_DEFAULT_DIALER: Final = Dialer()


async def send_request(  # noqa: PLR0913 - the parts of a request
    method: str,
    url: str,
    *,
    timeout_s: float,
    bytes_max: int,
    headers: Mapping[str, str] | None = None,
    body: bytes | None = None,
    tls: ssl.SSLContext | None = None,
    dialer: Dialer = _DEFAULT_DIALER,
) -> OutgoingResponse:
    """Send a request, and return the response whatever its status. With `tls`, HTTPS is required.

    `timeout_s` applies to each wait for the server. With a `bytes_max` of 0, the body is not read.
    Raises `OSError`, and `ValueError` for an invalid URL, header or proxy, or too large a body.
    """
    parts = urlsplit(url)
    if not parts.hostname or parts.scheme not in (("https",) if tls else ("http", "https")):
        raise ValueError(f"the URL needs {'https://' if tls else 'http:// or https://'} and a host")
    is_secure, proxy = parts.scheme == "https", parse_proxy(proxy_url_for(url, dialer.environment))
    authority = parts.netloc.rpartition("@")[2]
    authority = authority if authority.isascii() else authority.encode("idna").decode()
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    target, for_proxy = route_request(authority, path, None if is_secure else proxy)
    message = _encode_request(
        method, target, authority, {**dict(for_proxy), **(headers or {})}, body
    )
    if is_secure and tls is None:
        tls = await run_in_network_thread(client_context)  # loading the system's CAs is slow
    server = parts.hostname, parts.port or (HTTPS_PORT if is_secure else HTTP_PORT)
    try:
        connection = await _dial(dialer, server, tls, proxy, timeout_s)
        try:
            return await _exchange(connection, message, timeout_s, bytes_max)
        finally:
            connection.close()
    except TimeoutError as error:
        raise TimeoutError("timed out") from error
    except EOFError as error:
        raise ConnectionError("the response ended early") from error
    except MalformedMessage as error:
        raise ConnectionError(str(error)) from error


def _encode_request(
    method: str, target: str, authority: str, headers: Mapping[str, str], body: bytes | None
) -> bytes:
    defaults = {
        "Host": authority,
        "User-Agent": f"decube/{product_version()}",
        "Accept-Encoding": "identity",
        "Connection": "close",
        **({} if body is None else {"Content-Length": str(len(body))}),
    }
    given = {name.lower() for name in headers}
    fields = {name: value for name, value in defaults.items() if name.lower() not in given}
    fields.update(headers)
    if not _URL.fullmatch(target) or not "".join(fields.values()).isprintable():
        raise ValueError("the request has a character that HTTP does not allow")
    return encode_request_head(method, target, fields.items()) + (body or b"")


async def _dial(
    dialer: Dialer,
    server: tuple[str, int],
    tls: ssl.SSLContext | None,
    proxy: Proxy | None,
    timeout_s: float,
) -> Connection:
    """Connect through the proxy, or else to the first reachable address of the server."""
    host, port = server
    async with asyncio.timeout(timeout_s):
        if proxy is not None:
            return await dialer.connect(host, port, tls=tls, proxy=proxy)
        addresses = await dialer.resolve(host, port)
    failure = OSError("it has no address")
    for number, address in enumerate(addresses, start=1):
        try:
            # An address that drops packets, as IPv6 often does, leaves time for the next ones.
            async with asyncio.timeout(timeout_s if number == len(addresses) else timeout_s / 2):
                name = host if tls else None
                return await dialer.connect(address, port, tls=tls, server_hostname=name)
        except OSError as error:
            failure = error
    if isinstance(failure, ConnectionError) and failure.errno:  # asyncio replaces the system's text
        raise OSError(failure.errno, os.strerror(failure.errno)) from failure
    raise failure


async def _exchange(
    connection: Connection, message: bytes, timeout_s: float, bytes_max: int
) -> OutgoingResponse:
    loop, body = asyncio.get_running_loop(), bytearray()
    async with asyncio.timeout(timeout_s) as timeout:
        await connection.send(message)
        if bytes_max:
            async for chunk in connection.chunks():
                timeout.reschedule(loop.time() + timeout_s)
                body += chunk
                if len(body) > bytes_max:
                    break
    if len(body) > bytes_max and is_success(connection.status):
        raise ValueError(f"it has more than {bytes_max} bytes")
    return OutgoingResponse(connection.status, dict(connection.headers), bytes(body[:bytes_max]))
