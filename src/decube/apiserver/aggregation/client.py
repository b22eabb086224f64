"""Sends requests to an extension server as the front proxy, over a pool of TLS connections.

The client certificate proves that the request comes from this server, and the `X-Remote-*` headers
name the user on whose behalf it is made. No such header of the caller is ever passed on.
A proxy relays requests that it does not know, so unlike `HttpClient` it repeats only a GET.
"""

from __future__ import annotations

import asyncio
import base64
import ssl
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple, Self
from urllib.parse import quote

from decube.apiserver.identity.front_proxy import (
    EXTRA_HEADER_PREFIX,
    GROUP_HEADER,
    UID_HEADER,
    USER_HEADER,
    issue_front_proxy_certificate,
)
from decube.client.destination import Destination
from decube.client.http_connection import ConnectionPool
from decube.client.responses import failure_reason
from decube.client.tls import insecure_tls_context
from decube.kit.crypto.pem import load_pem_pair
from decube.kit.crypto.trust import client_context
from decube.kit.errors import Unavailable
from decube.kit.http.messages import CONNECTION_ERRORS, Headers, encode_request_head
from decube.kube.errors import bad_request
from decube.registry.webhooks.service_resolver import (
    EndpointDialer,
    ServiceListerAndPodDialer,
    resolve_service_to_endpoint,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Sequence

    from decube.access.users import User
    from decube.apiserver.identity.cluster import ClusterIdentity
    from decube.kit.clock import Clock
    from decube.kit.http.async_connections import Connection
    from decube.kube.api import APIService

_IDLE_CONNECTIONS_MAX: Final = 16
_IDLE_S_MAX: Final = 75.0
"""Below the 90 seconds after which Kubernetes' server library closes an idle connection."""
_CERTIFICATE_AGE_MAX: Final = timedelta(hours=1)
_FRONT_PROXY_HEADER_PREFIX: Final = "x-remote-"


class ApiServiceBackend(NamedTuple):
    """The Service of an APIService, and how the certificate of its server is verified."""

    namespace: str
    name: str
    port: int
    ca_bundle: str
    skips_verification: bool

    @classmethod
    def from_api_service(cls, api_service: APIService) -> Self:
        """Read the backend from an APIService that has `spec.service`."""
        spec, service = api_service["spec"], api_service["spec"]["service"]
        return cls(
            service.get("namespace", ""),
            service.get("name", ""),
            service.get("port", 443),
            spec.get("caBundle") or "",
            spec.get("insecureSkipTLSVerify", False),
        )

    @property
    def host(self) -> str:
        """The DNS name that the extension API server's TLS certificate must match."""
        return f"{self.name}.{self.namespace}.svc"


class ExtensionServerRequest(NamedTuple):
    """An HTTP request to an extension API server, made on behalf of `user`.

    `path` is percent-encoded, and includes the query string.
    """

    user: User
    method: str
    path: str
    headers: Sequence[tuple[str, str]] = ()
    body: bytes = b""
    is_long_running: bool = False


class ExtensionServerClient:
    """The HTTP client of one APIService. Each request goes to a random ready endpoint."""

    def __init__(
        self,
        target: ApiServiceBackend,
        backend: ServiceListerAndPodDialer,
        identity: ClusterIdentity,
        clock: Clock,
    ) -> None:
        self.target = target
        self._backend = backend
        self._identity = identity
        self._secret = ""
        self._clock = clock
        self._tls: tuple[ssl.SSLContext, datetime] | None = None
        self._dialer = EndpointDialer(backend)
        self._pool = ConnectionPool(_IDLE_CONNECTIONS_MAX, clock)
        self._busy: dict[Connection, tuple[str, int]] = {}
        self._long_running: set[Connection] = set()
        self._is_closed = False

    async def send(self, request: ExtensionServerRequest, timeout_s: float) -> Connection:
        """Send a request, and return its connection once the head of the response has arrived.

        The caller must `release` the connection. Raises `Unavailable` and `StatusError`.
        """
        message, target = self._encode_request(request), self.target
        with _network_errors_as_unavailable():
            async with asyncio.timeout(timeout_s):
                endpoint = await resolve_service_to_endpoint(
                    self._backend, target.namespace, target.name, target.port
                )
                address = endpoint.address, endpoint.port
                self.close_idle_connections()
                if idle := self._pool.take(address):
                    try:
                        return await self._send_on_connection(idle, address, request, message)
                    except CONNECTION_ERRORS:
                        # The server may just have closed it, but only a read is safe to repeat.
                        if request.method != "GET":
                            raise
                tls, name = self._tls_context(), target.host
                destination = Destination(
                    name, *address, "", tls, None, name, connect_timeout_s=timeout_s
                )
                connection = await self._dialer.connect(destination, endpoint)
                return await self._send_on_connection(connection, address, request, message)

    def release(self, connection: Connection) -> None:
        """Return a connection to the pool if its response was read completely, or else close it."""
        self._long_running.discard(connection)
        self._pool.release(connection, self._busy.pop(connection))

    def close_idle_connections(self, idle_s_max: float = _IDLE_S_MAX) -> None:
        """Close the connections that have not been used for some time."""
        self._pool.close_idle_connections(idle_s_max)

    def close(self) -> None:
        """Close idle, watch and upgraded connections, but let ordinary requests finish."""
        self._is_closed = True
        self._pool.size_max = 0
        self.close_idle_connections(0)
        for connection in self._long_running:
            connection.close()

    def _encode_request(self, request: ExtensionServerRequest) -> bytes:
        headers = [
            ("host", f"{self.target.host}:{self.target.port}"),
            *(
                (name, value)
                for name, value in request.headers
                # Some frameworks do not distinguish `_` from `-` in the names of headers.
                if not name.lower().replace("_", "-").startswith(_FRONT_PROXY_HEADER_PREFIX)
            ),
            *front_proxy_headers(request.user),
        ]
        if request.body or request.method not in ("GET", "HEAD"):
            headers.append(("content-length", str(len(request.body))))
        return encode_request_head(request.method, request.path, headers) + request.body

    async def _send_on_connection(
        self,
        connection: Connection,
        address: tuple[str, int],
        request: ExtensionServerRequest,
        message: bytes,
    ) -> Connection:
        self._busy[connection] = address
        if request.is_long_running:
            self._long_running.add(connection)
            if self._is_closed:
                self.release(connection)
                raise Unavailable("the APIService has changed, or this server is shutting down")
        try:
            await connection.send(message)
        except BaseException:
            self.release(connection)
            raise
        return connection

    def _tls_context(self) -> ssl.SSLContext:
        """Return the TLS context, renewing its front-proxy client certificate when due.

        Raises `Unavailable`.
        """
        now, secret = self._clock.now(), self._identity.versions("ca").active
        is_old = self._tls is not None and abs(now - self._tls[1]) > _CERTIFICATE_AGE_MAX
        if self._tls is None or is_old or secret != self._secret:
            context = _tls_context_for_api_service(self.target)
            load_pem_pair(context, *issue_front_proxy_certificate(secret, now))
            self._tls, self._secret = (context, now), secret
        return self._tls[0]


async def stream_body(response: Connection) -> AsyncIterator[bytes]:
    """Yield a response's body, or all bytes after an upgrade. Raises `Unavailable`."""
    with _network_errors_as_unavailable():
        async for data in response.chunks():
            yield data


async def read_body(response: Connection, bytes_max: int, timeout_s: float) -> bytes:
    """Return a response's whole body. Raises `Unavailable`, also if it is too long."""
    body = bytearray()
    with _network_errors_as_unavailable():
        async with asyncio.timeout(timeout_s):
            async for data in response.chunks():
                body += data
                if len(body) > bytes_max:
                    raise Unavailable(f"the response has more than {bytes_max} bytes")
    return bytes(body)


def front_proxy_headers(user: User) -> Headers:
    """Return a user's `X-Remote-*` headers, like `SetAuthProxyHeaders`. Raises `StatusError`.

    Omits a group whose name is not a valid header value. Rejecting it would lock out users, who
    cannot choose their directory's groups, and omitting a group never adds permissions.
    """
    headers = [
        (USER_HEADER, user.name),
        *([(UID_HEADER, user.uid)] if user.uid else []),
        *((GROUP_HEADER, group) for group in user.groups if _is_safe_header_value(group)),
        *(
            (EXTRA_HEADER_PREFIX + quote(key, safe=""), value)
            for key, values in user.extra
            for value in values
        ),
    ]
    for name, value in headers:
        if not _is_safe_header_value(value):
            raise bad_request(f"the user's {value!r} cannot be sent in the header {name}")
    return [(name, value.encode().decode("latin-1")) for name, value in headers]


def _is_safe_header_value(value: str) -> bool:
    """Return whether a value is safe in an HTTP header: printable, without outer whitespace."""
    return value.isprintable() and value == value.strip()


def _tls_context_for_api_service(target: ApiServiceBackend) -> ssl.SSLContext:
    if target.skips_verification:
        return insecure_tls_context()
    try:
        return client_context(ca_pem=base64.b64decode(target.ca_bundle).decode())
    except (ValueError, ssl.SSLError) as error:
        raise Unavailable(f"unable to load root certificates: {error}") from error


@contextmanager
def _network_errors_as_unavailable() -> Iterator[None]:
    """Convert socket, TLS and HTTP framing errors in a `with` block to `Unavailable`."""
    try:
        yield
    except TimeoutError as error:
        raise Unavailable("context deadline exceeded") from error
    except ssl.SSLCertVerificationError as error:
        raise Unavailable(f"tls: failed to verify certificate: {error.verify_message}") from error
    except ssl.SSLError as error:
        raise Unavailable(f"tls: {(error.reason or str(error)).lower()}") from error
    except (OSError, EOFError) as error:
        raise Unavailable(failure_reason(error)) from error
    except ValueError as error:
        raise Unavailable("the response is not valid HTTP") from error
