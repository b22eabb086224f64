"""Posts to user-supplied URLs, with protection against server-side request forgery.

The host is resolved once, and the connection goes to the address that passed the check; TLS and the
`Host` header still use the name. Redirects are not followed: they would need the same check, and
would send the content to a server that the user did not name. One timeout covers the whole request,
so a slow receiver cannot hold a worker for long.
"""

from __future__ import annotations

import asyncio
import ssl
from functools import cache
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from aiodns import DNSResolver
from aiodns.error import DNSError

from decube.kit.crypto.trust import client_context
from decube.kit.errors import Denied, Unavailable, system_reason
from decube.kit.http.messages import (
    MalformedMessage,
    encode_request_head,
    is_success,
    read_response_head,
)
from decube.kit.net.denied_addresses import denial_reason, read_address
from decube.kit.version import product_version
from decube.model.names import quoted
from decube.parts.jobs.notifications.errors import ReceiverUnavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from decube.kit.net.denied_addresses import AnyNetwork
    from decube.parts.jobs.definitions.webhook_urls import WebhookUrl

    Resolve = Callable[[str, int], Awaitable[Sequence[str]]]
    Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
    Connect = Callable[..., Awaitable[Streams]]

TIMEOUT_S: Final = 15.0
_INTERIM: Final = (100, 102, 103)
_REDIRECTS: Final = range(300, 400)
_CLIENT_ERRORS: Final = range(400, 500)
_TRANSIENT_CLIENT_ERRORS: Final = frozenset({408, 429})
# ARES_AI_NOSORT. To sort, c-ares opens a socket for each address that it found.
_NO_SORT: Final = 1 << 7


async def resolve(host: str, port: int) -> Sequence[str]:
    """Resolve a host name to its IP addresses. Raises `OSError`.

    Unlike `getaddrinfo`, this uses no thread, so slow lookups delay nothing else.
    """
    try:
        async with DNSResolver() as resolver:
            result = await resolver.getaddrinfo(host, port=port, flags=_NO_SORT)
    except DNSError as error:
        raise OSError(str(error.args[-1])) from error
    addresses = [node.addr[0] for node in result.nodes]
    return [address.decode() if isinstance(address, bytes) else address for address in addresses]


class WebhookClient:
    """Posts JSON to webhooks. Internal addresses are blocked, except in the `allowed` networks."""

    def __init__(
        self,
        allowed: Sequence[AnyNetwork] = (),
        resolve: Resolve = resolve,
        connect: Connect = asyncio.open_connection,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        self._allowed = allowed
        self._resolve = resolve
        self._connect = connect
        self._timeout_s = timeout_s

    async def post(self, url: WebhookUrl, headers: Mapping[str, str], body: bytes) -> None:
        """Post a body, and return once the receiver has accepted it.

        Raises `Denied` for a blocked address, `ReceiverUnavailable` if the host works but rejects
        this URL, and `Unavailable` for all other failures.
        """
        try:
            async with asyncio.timeout(self._timeout_s):
                reader, writer = await self._open_connection(url)
                try:
                    writer.write(_encode_request(url, headers, body))
                    response = await _read_response(reader)
                except BaseException:
                    writer.transport.abort()  # closing would wait for the receiver
                    raise
                writer.close()
            _raise_for_status(url, response)
        except TimeoutError as error:
            raise Unavailable(f"{url.host} did not respond in time") from error
        except ssl.SSLError as error:
            raise Unavailable(f"{url.host} has no valid TLS: {error.reason or error}") from error
        except OSError as error:
            raise Unavailable(f"cannot reach {url.host}: {system_reason(error)}") from error

    async def _open_connection(self, url: WebhookUrl) -> Streams:
        """Connect to the host's first address that is allowed and reachable."""
        blocked, failure = [], OSError("it has no address")
        for address in await self._resolve(url.host, url.port):
            if reason := denial_reason(read_address(address), self._allowed):
                blocked.append(f"{address} is {reason}")
                continue
            tls_options: dict[str, Any] = {}
            if url.is_secure:
                tls_options = {"ssl": _tls_context(), "server_hostname": url.host}
            try:
                return await self._connect(address, url.port, **tls_options)
            except OSError as error:
                failure = error
        if blocked:
            raise Denied(
                f"nothing is sent to {url.host}: {', '.join(blocked)}; "
                "jobs.notifications.allowed_networks permits it"
            )
        raise failure


def _encode_request(url: WebhookUrl, headers: Mapping[str, str], body: bytes) -> bytes:
    fields = {
        "Host": url.authority,
        "User-Agent": f"decube/{product_version()}",
        "Content-Type": "application/json",
        "Content-Length": str(len(body)),
        "Connection": "close",
        **headers,
    }
    return encode_request_head("POST", url.path, fields.items()) + body


async def _read_response(reader: asyncio.StreamReader) -> tuple[int, str]:
    """Return the status code and `Location`. The body of the response is ignored."""
    try:
        status, headers = await read_response_head(reader)
        while status in _INTERIM:
            status, headers = await read_response_head(reader)
    except EOFError as error:
        raise Unavailable("the response ended early") from error
    except MalformedMessage as error:
        raise Unavailable(str(error)) from error
    return status, {name.lower(): value for name, value in headers}.get("location", "")


def _raise_for_status(url: WebhookUrl, response: tuple[int, str]) -> None:
    status, location = response
    if status in _REDIRECTS:
        message = f"{url.host} redirects to {_redirect_origin(location)}: use the URL there"
        raise ReceiverUnavailable(message, status=status)
    if not is_success(status):
        message = f"{url.host} responded with status {status}"
        is_specific_to_url = status in _CLIENT_ERRORS and status not in _TRANSIENT_CLIENT_ERRORS
        raise (ReceiverUnavailable if is_specific_to_url else Unavailable)(message, status=status)


def _redirect_origin(location: str) -> str:
    """Return the host to which a response redirects. The rest of the URL can be a secret."""
    try:
        parts = urlsplit(location)
    except ValueError:
        return "another host"
    return quoted(f"{parts.scheme}://{parts.hostname}") if parts.hostname else "another path"


@cache
def _tls_context() -> ssl.SSLContext:
    return client_context()
