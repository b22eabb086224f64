"""Posts to user-supplied URLs, with protection against server-side request forgery.

The host is resolved once, and the connection goes to the address that passed the check; TLS and the
`Host` header still use the name. Redirects are not followed: they would need the same check, and
would send the content to a server that the user did not name. One timeout covers the whole request,
so a slow receiver cannot hold a worker for long.

A proxy resolves the name again, and may get another address. So it is used only on request.
"""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
from contextlib import suppress
from functools import cache, partial
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from aiodns import DNSResolver
from aiodns.error import DNSError

from decube.kit.crypto.trust import client_context
from decube.kit.errors import Denied, Unavailable, system_reason
from decube.kit.http.messages import is_success
from decube.kit.http.outgoing import Dialer, OutgoingResponse, send_request
from decube.kit.net.denied_addresses import denial_reason, read_address
from decube.kit.net.proxies import proxy_url_for
from decube.model.names import quoted
from decube.notifications.errors import ReceiverUnavailable

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.kit.net.denied_addresses import AnyNetwork
    from decube.notifications.addresses import WebhookUrl

TIMEOUT_S: Final = 15.0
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


DIRECT: Final = Dialer({}, resolve)
THROUGH_PROXY: Final = Dialer(os.environ, resolve)


class WebhookClient:
    """Posts JSON to webhooks. Internal addresses are blocked, except in the `allowed` networks."""

    def __init__(
        self,
        allowed: Sequence[AnyNetwork] = (),
        dialer: Dialer = DIRECT,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        self._allowed = allowed
        self._dialer = dialer
        self._timeout_s = timeout_s

    async def post(self, url: WebhookUrl, headers: Mapping[str, str], body: bytes) -> None:
        """Post a body, and return once the receiver has accepted it. Without one, send a GET.

        Raises `Denied` for a blocked address, `ReceiverUnavailable` if the host works but rejects
        this URL, and `Unavailable` for all other failures.
        """
        blocked: list[str] = []
        try:
            async with asyncio.timeout(self._timeout_s):
                response = await self._send(url, headers, body, blocked)
        except TimeoutError as error:
            raise Unavailable(f"{url.host} did not respond in time{self._hint(url)}") from error
        except ssl.SSLError as error:
            raise Unavailable(f"{url.host} has no valid TLS: {error.reason or error}") from error
        except ValueError as error:
            raise Unavailable(f"cannot reach {url.host}: {error}") from error
        except OSError as error:
            if blocked:
                raise _denied_error(url, blocked) from error
            reason = system_reason(error) if error.strerror else str(error)
            raise Unavailable(f"cannot reach {url.host}: {reason}{self._hint(url)}") from error
        _raise_for_status(url, response)

    async def _send(
        self, url: WebhookUrl, headers: Mapping[str, str], body: bytes, blocked: list[str]
    ) -> OutgoingResponse:
        """Send the request, and add to `blocked` why addresses of its host were left out."""
        resolve_allowed = partial(self._resolve_allowed, blocked)
        if proxy_url_for(url.origin, self._dialer.environment):
            # The proxy picks the address, so all must pass. Often only it can resolve the name.
            with suppress(OSError):
                async with asyncio.timeout(self._timeout_s / 3):
                    await resolve_allowed(url.host, url.port)
            if blocked:
                raise _denied_error(url, blocked)
        return await send_request(
            "POST" if body else "GET",
            url.origin + url.path,
            headers={"Content-Type": "application/json", **headers} if body else headers,
            body=body,
            tls=_tls_context() if url.is_secure else None,
            dialer=self._dialer._replace(resolve=resolve_allowed),
            timeout_s=self._timeout_s,
            bytes_max=0,
        )

    async def _resolve_allowed(self, blocked: list[str], host: str, port: int) -> Sequence[str]:
        addresses = []
        for address in numeric_addresses(host) or await self._dialer.resolve(host, port):
            if reason := denial_reason(read_address(address), self._allowed):
                blocked.append(f"{address} is {reason}")
            else:
                addresses.append(address)
        return addresses

    def _hint(self, url: WebhookUrl) -> str:
        if self._dialer.environment or not proxy_url_for(url.origin, os.environ):
            return ""
        return "; notifications.use_proxy sends it through this machine's proxy"


def numeric_addresses(host: str) -> list[str]:
    """Return the address if the host is one, also in a spelling like `0x7f.1` that proxies read."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    except OSError:
        return []
    return [str(address[0]) for *_, address in found]


def _denied_error(url: WebhookUrl, blocked: Sequence[str]) -> Denied:
    return Denied(
        f"nothing is sent to {url.host}: {', '.join(blocked)}; "
        "the setting notifications.allowed_networks permits it"
    )


def _raise_for_status(url: WebhookUrl, response: OutgoingResponse) -> None:
    status, location = response.status, response.headers.get("location", "")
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
