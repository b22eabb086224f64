"""Posts to a URL of a user, at an address that was checked.

The name is resolved once, and the connection goes to the address that passed the check. TLS and the
`Host` header still use the name. Redirects are not followed: they would need the same check, and
would carry the content to a server that the user did not name. Everything has a common time limit,
so that a slow receiver occupies nothing for long.
"""

from __future__ import annotations

import asyncio
import ssl
from functools import cache
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from aiodns import DNSResolver
from aiodns.error import DNSError

from decube.kit.errors import Denied, Unavailable, system_reason
from decube.kit.http.messages import MalformedMessage, encode_request_head, read_response_head
from decube.kit.refused_addresses import read_address, refusal_of
from decube.kit.version import product_version
from decube.model.names import shown
from decube.parts.jobs.notifications.errors import ReceiverRefuses

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from decube.kit.refused_addresses import AnyNetwork
    from decube.parts.jobs.definitions.webhook_urls import Target

    Resolve = Callable[[str, int], Awaitable[Sequence[str]]]
    Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
    Connect = Callable[..., Awaitable[Streams]]

TIMEOUT_S: Final = 15.0
_INTERIM: Final = (100, 102, 103)
_SUCCESS: Final = range(200, 300)
_REDIRECTS: Final = range(300, 400)
_REFUSALS: Final = range(400, 500)
_BUSY: Final = frozenset({408, 429})
# ARES_AI_NOSORT. To sort, c-ares opens a socket for each address that it found.
_NO_SORT: Final = 1 << 7


async def resolve(host: str, port: int) -> Sequence[str]:
    """Return the addresses of a host. Raises `OSError`.

    This uses no thread, unlike `getaddrinfo`, so that slow names delay nothing else.
    """
    try:
        async with DNSResolver() as resolver:
            found = await resolver.getaddrinfo(host, port=port, flags=_NO_SORT)
    except DNSError as error:
        raise OSError(str(error.args[-1])) from error
    addresses = [node.addr[0] for node in found.nodes]
    return [one.decode() if isinstance(one, bytes) else one for one in addresses]


class Poster:
    """Posts to URLs. `allowed` are networks that are not refused."""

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

    async def post(self, target: Target, headers: Mapping[str, str], body: bytes) -> None:
        """Post and return when the receiver has accepted it.

        Raises `Denied` for an address that is refused, `ReceiverRefuses` if the host works but not
        this URL, and `Unavailable` for all other failures.
        """
        try:
            async with asyncio.timeout(self._timeout_s):
                reader, writer = await self._open(target)
                try:
                    writer.write(_request(target, headers, body))
                    response = await _read_response(reader)
                except BaseException:
                    writer.transport.abort()  # closing would wait for the receiver
                    raise
                writer.close()
            _check(target, response)
        except TimeoutError as error:
            raise Unavailable(f"{target.host} did not answer in time") from error
        except ssl.SSLError as error:
            raise Unavailable(f"{target.host} has no valid TLS: {error.reason or error}") from error
        except OSError as error:
            raise Unavailable(f"cannot reach {target.host}: {system_reason(error)}") from error

    async def _open(self, target: Target) -> Streams:
        """Connect to the first address that is not refused and answers."""
        refusals, failure = [], OSError("it has no address")
        for address in await self._resolve(target.host, target.port):
            if reason := refusal_of(read_address(address), self._allowed):
                refusals.append(f"{address} is {reason}")
                continue
            secure: dict[str, Any] = {}
            if target.is_secure:
                secure = {"ssl": _tls(), "server_hostname": target.host}
            try:
                return await self._connect(address, target.port, **secure)
            except OSError as error:
                failure = error
        if refusals:
            raise Denied(
                f"nothing is sent to {target.host}: {', '.join(refusals)}; "
                "jobs.notifications.allowed_networks permits it"
            )
        raise failure


def _request(target: Target, headers: Mapping[str, str], body: bytes) -> bytes:
    lines = {
        "Host": target.authority,
        "User-Agent": f"decube/{product_version()}",
        "Content-Type": "application/json",
        "Content-Length": str(len(body)),
        "Connection": "close",
        **headers,
    }
    return encode_request_head("POST", target.path, lines.items()) + body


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


def _check(target: Target, response: tuple[int, str]) -> None:
    status, location = response
    if status in _REDIRECTS:
        text = f"{target.host} redirects to {_origin_of(location)}: use the URL there"
        raise ReceiverRefuses(text, status=status)
    if status not in _SUCCESS:
        text = f"{target.host} responded with status {status}"
        is_of_url = status in _REFUSALS and status not in _BUSY
        raise (ReceiverRefuses if is_of_url else Unavailable)(text, status=status)


def _origin_of(location: str) -> str:
    """Return the host to which a response redirects. The rest of the URL can be a secret."""
    try:
        parts = urlsplit(location)
    except ValueError:
        return "another host"
    return shown(f"{parts.scheme}://{parts.hostname}") if parts.hostname else "another path"


@cache
def _tls() -> ssl.SSLContext:
    return ssl.create_default_context()
