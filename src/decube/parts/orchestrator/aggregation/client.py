"""Sends requests to an extension server as the front proxy, over a pool of TLS connections.

The client certificate proves that the request comes from this server, and the `X-Remote-*` headers
name the user on whose behalf it is made. No such header of the caller is ever passed on.

It does not use `decube.client.http_client`, because a proxy relays requests that it does not know.
That client repeats any request that fails on an idle connection, drops the headers of responses,
and streams only on new connections. This one repeats only a GET, keeps the headers, and streams
every response on a pooled connection, which any request may upgrade.
"""

from __future__ import annotations

import asyncio
import base64
import ssl
from contextlib import AsyncExitStack, suppress
from datetime import datetime, timedelta
from tempfile import NamedTemporaryFile
from typing import TYPE_CHECKING, Final, NamedTuple, Self
from urllib.parse import quote

from decube.client.http_client import enable_keepalive
from decube.client.tls import insecure_tls_context
from decube.kit.crypto.trust import client_context
from decube.kit.errors import Unavailable
from decube.kit.http.messages import HEAD_BYTES_MAX, Headers, encode_request_head
from decube.parts.orchestrator.aggregation.connection import (
    Connection,
    network_errors_as_unavailable,
)
from decube.parts.orchestrator.identity.front_proxy import (
    EXTRA_HEADER_PREFIX,
    GROUP_HEADER,
    UID_HEADER,
    USER_HEADER,
    issue_front_proxy_certificate,
)
from decube.parts.orchestrator.model.errors import bad_request
from decube.parts.orchestrator.registry.webhooks.service_resolver import (
    ResolvedEndpoint,
    ServiceResolverBackend,
    open_tunnel_to_endpoint,
    resolve_service,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.api import APIService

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
        """The name for which the server's certificate must be valid."""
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


class _IdleConnection(NamedTuple):
    address: tuple[str, int]
    since_s: float


class ExtensionServerClient:
    """The HTTP client of one APIService. Each request goes to a random ready endpoint."""

    def __init__(
        self,
        target: ApiServiceBackend,
        backend: ServiceResolverBackend,
        secret: str,
        clock: Clock,
    ) -> None:
        self.target = target
        self._backend = backend
        self._secret = secret
        self._clock = clock
        self._tls: tuple[ssl.SSLContext, datetime] | None = None
        self._idle: dict[Connection, _IdleConnection] = {}
        self._busy: dict[Connection, tuple[str, int]] = {}
        self._long_running: set[Connection] = set()
        self._tunnel_tasks: set[asyncio.Task[None]] = set()
        self._is_closed = False

    async def send(self, request: ExtensionServerRequest, timeout_s: float) -> Connection:
        """Send a request, and return its connection once the head of the response has arrived.

        The caller must `release` the connection. Raises `Unavailable` and `StatusError`.
        """
        message, target = self._encode_request(request), self.target
        with network_errors_as_unavailable():
            async with asyncio.timeout(timeout_s):
                endpoint = await resolve_service(
                    self._backend, target.namespace, target.name, target.port
                )
                if (idle := self._take_idle_connection(endpoint)) is not None:
                    try:
                        return await self._send_request_on_connection(
                            idle, endpoint, request, message
                        )
                    except Unavailable:
                        # The server may just have closed it, but only a read is safe to repeat.
                        if request.method != "GET":
                            raise
                connection = await self._connect(endpoint)
                return await self._send_request_on_connection(
                    connection, endpoint, request, message
                )

    def release(self, connection: Connection) -> None:
        """Return a connection to the pool if its response was read completely, or else close it."""
        address = self._busy.pop(connection)
        self._long_running.discard(connection)
        has_room = len(self._idle) < _IDLE_CONNECTIONS_MAX and not self._is_closed
        if has_room and connection.is_reusable:
            self._idle[connection] = _IdleConnection(address, self._clock.monotonic_s())
        else:
            connection.close()

    def close_idle_connections(self, idle_s_max: float = _IDLE_S_MAX) -> None:
        """Close the connections that have not been used for some time."""
        now_s = self._clock.monotonic_s()
        for connection, idle in list(self._idle.items()):
            if now_s - idle.since_s >= idle_s_max or not connection.is_reusable:
                del self._idle[connection]
                connection.close()

    def close(self) -> None:
        """Close idle connections and those of watches and upgrades. Other requests may finish."""
        self._is_closed = True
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

    def _take_idle_connection(self, endpoint: ResolvedEndpoint) -> Connection | None:
        self.close_idle_connections()
        for connection, idle in reversed(self._idle.items()):
            if idle.address == (endpoint.address, endpoint.port):
                del self._idle[connection]
                return connection
        return None

    async def _send_request_on_connection(
        self,
        connection: Connection,
        endpoint: ResolvedEndpoint,
        request: ExtensionServerRequest,
        message: bytes,
    ) -> Connection:
        self._busy[connection] = endpoint.address, endpoint.port
        if request.is_long_running:
            self._long_running.add(connection)
            if self._is_closed:
                self.release(connection)
                connection.close()
                raise Unavailable("the APIService has changed, or this server is shutting down")
        try:
            await connection.send_request_and_read_headers(message)
        except BaseException:
            self.release(connection)
            raise
        return connection

    async def _connect(self, endpoint: ResolvedEndpoint) -> Connection:
        tls, name = self._tls_context(), self.target.host
        async with AsyncExitStack() as stack:
            tunnel = await stack.enter_async_context(
                open_tunnel_to_endpoint(self._backend, endpoint)
            )
            if tunnel is None:
                reader, writer = await asyncio.open_connection(
                    endpoint.address,
                    endpoint.port,
                    ssl=tls,
                    server_hostname=name,
                    limit=HEAD_BYTES_MAX,
                )
                enable_keepalive(writer.get_extra_info("socket"))
            else:
                # The transport closes its own copy of the socket.
                reader, writer = await asyncio.open_unix_connection(
                    sock=tunnel.dup(), ssl=tls, server_hostname=name, limit=HEAD_BYTES_MAX
                )
            task = asyncio.create_task(
                _close_tunnel_on_disconnect(writer, stack.pop_all()), name="tunnel"
            )
        self._tunnel_tasks.add(task)
        task.add_done_callback(self._tunnel_tasks.discard)
        return Connection(reader, writer)

    def _tls_context(self) -> ssl.SSLContext:
        """Return the TLS settings, with a recent client certificate. Raises `Unavailable`."""
        now = self._clock.now()
        if self._tls is None or abs(now - self._tls[1]) > _CERTIFICATE_AGE_MAX:
            context = _tls_context_for_api_service(self.target)
            with NamedTemporaryFile() as file:  # Python's `ssl` reads keys only from files.
                file.write(b"".join(issue_front_proxy_certificate(self._secret, now)))
                file.flush()
                context.load_cert_chain(file.name)
            self._tls = context, now
        return self._tls[0]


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


async def _close_tunnel_on_disconnect(writer: asyncio.StreamWriter, tunnel: AsyncExitStack) -> None:
    """Wait until a connection to an extension API server closes, then release its node tunnel."""
    async with tunnel:
        with suppress(OSError):
            await writer.wait_closed()
