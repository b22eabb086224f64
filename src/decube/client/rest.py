"""The blocking client of the REST API: JSON in, JSON out, errors as the classes of `kit.errors`.

An address is a URL, or `unix:PATH` for the socket in a server's data directory, whose owner has
all permissions. Several URLs, separated by commas, are servers of one store: a request goes to the
first one that accepts the connection.

Reads and uploads reuse the connection of a recent request. If that turns out to be dead, a read is
repeated on a new one, and an upload fails. Other writes always open a connection: only that shows
that a server is gone while it is still safe to try another one.
"""

from __future__ import annotations

import contextlib
import copy
import json
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import SplitResult, urlencode, urlsplit

from decube.client.destination import Destination, FailoverList, ServerAddress
from decube.client.idle_connections import IdleConnections
from decube.client.responses import (
    decode_response,
    decompress_body,
    error_from_response,
    failure_reason,
    unexpected_response,
)
from decube.client.tls import ClientTls, handshake_error
from decube.kit.errors import DecubeError, Invalid, Unavailable
from decube.kit.http.connections import BlockingConnection, BlockingResponse
from decube.kit.http.messages import CONNECTION_ERRORS, MalformedMessage, is_chunked
from decube.kit.net.addresses import Address
from decube.kit.text import expand_home

if TYPE_CHECKING:
    import socket
    import ssl
    from collections.abc import Callable, Iterable, Iterator, Mapping


DEFAULT_ADDRESS: Final = "127.0.0.1:8080"
_UNIX: Final = "unix:"
_HEALTH_STATUSES: Final = (200, 503)
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_FAILOVER_S: Final = 3.0
"""The time that a server has to accept a connection, if another one can be tried."""
_WAIT_LONGER: Final = "--timeout waits longer for a response"


class Upload(NamedTuple):
    """A request body that is streamed, with its size in bytes."""

    content: Iterable[bytes]
    size: int
    media_type: str


class _Request(NamedTuple):
    method: str
    path: str
    query: Mapping[str, str] | None = None
    body: object = None
    """A JSON value, None for no body, or an `Upload`."""
    headers: Mapping[str, str] = {}


class RestClient:
    """A client of one store's servers. Threads can share it.

    If a route requires the owner's local token, the request is repeated with it.
    """

    def __init__(
        self, address: str, timeout_s: float, tls: ClientTls | ssl.SSLContext | None = None
    ) -> None:
        self.failover: FailoverList | None = None
        """The servers to try, if there can be more than the one in `address`."""
        self.prepare: Callable[[RestClient], None] | None = None
        """Runs before the first request."""
        self.token = ""
        self.is_token_given = False
        """Whether the token came from a flag or variable, rather than from `decube login`."""
        self.find_local_token: Callable[[RestClient], str] | None = None
        """Looks up the owner's local token when a route requires it."""
        self.on_unencrypted_token: Callable[[], None] | None = None
        """Runs before a request takes the token to another machine without TLS."""
        self._headers: Mapping[str, str] = {}
        self.decode_error: Callable[[int, bytes], DecubeError] = error_from_response
        """Converts the status and body of an error response."""
        self.peer: tuple[str, int] | None = None
        """The IP address and port that the last request reached; None for a Unix socket."""
        self.timeout_s = timeout_s
        self._context: ssl.SSLContext | None = None
        self._socket: Path | None = None
        self._idle = IdleConnections()
        if address.startswith(_UNIX):
            self._socket = expand_home(Path(address.removeprefix(_UNIX)))
            self.address = f"{_UNIX}{self._socket}"
            self._host, self._port, self._base = "localhost", None, ""
            return
        requires_tls = tls.is_given if isinstance(tls, ClientTls) else tls is not None
        url, *others = (_parse_url(part.strip(), requires_tls) for part in address.split(","))
        if any((other.scheme, other.path) != (url.scheme, url.path) for other in others):
            raise Invalid(
                f"the addresses in {address} may differ only in host and port", field="address"
            )
        self.address = f"{url.scheme}://{url.netloc.rpartition('@')[2]}"  # without a password
        if url.scheme == "https":
            tls = tls or ClientTls()
            self._context = tls.context() if isinstance(tls, ClientTls) else tls
        self._host, self._port, self._base = url.hostname or "", url.port, url.path
        if others:
            self.failover = FailoverList(map(_server_of, (url, *others)))

    @property
    def destination(self) -> Destination:
        """The connection settings, for use with `HttpClient`."""
        direct = (self.address, self._host, self._port, self._base, self._context, self._socket)
        return Destination(*direct, failover=self.failover)

    @property
    def urls(self) -> tuple[str, ...]:
        """The addresses of all servers, in the order in which they are tried."""
        if self.failover is None:
            return (self.address,)
        scheme = "http" if self._context is None else "https"
        return tuple(f"{scheme}://{Address(*server)}" for server in self.failover.all())

    def with_headers(self, headers: Mapping[str, str]) -> RestClient:
        """Return a copy of this client that adds headers to its requests."""
        client = copy.copy(self)
        client._headers = headers  # noqa: SLF001 - the same class
        return client

    def use_servers(self, urls: Iterable[str]) -> None:
        """Replace the servers to try, keeping the order of known ones. Raises `Invalid`."""
        servers = [_server_of(_parse_url(url, self._context is not None)) for url in urls]
        self.failover = self.failover or FailoverList(servers)
        self.failover.replace(servers)

    def prepare_now(self) -> None:
        """Run `prepare`, unless that has been done."""
        prepare, self.prepare = self.prepare, None
        if prepare is not None:
            prepare(self)

    def skip_current_server(self) -> None:
        """Try the other servers first from now on."""
        if self.failover is not None:
            self.failover.put_last(self.failover.all()[0])

    def close(self) -> None:
        """Close the idle connections now, instead of with the last copy. It stays usable."""
        self._idle.close()

    @property
    def is_local(self) -> bool:
        """Whether the server address is a loopback address."""
        return Address(self._host, 0).is_loopback

    def call(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, str] | None = None,
        body: object = None,
    ) -> Any:  # noqa: ANN401 - decoded JSON
        """Send a request, and return the decoded response. Raises the error that it reports."""
        request = _Request(method, path, query, body, {"Accept-Encoding": "gzip"})
        with self._open_response(request, self.timeout_s) as response:
            return decode_response(self._read_body(response), response.status)

    def use_local_token(self) -> bool:
        """Switch to the owner's local token, and return whether it could be read. Tries once."""
        find, self.find_local_token = self.find_local_token, None
        token = find(self) if find is not None else ""
        self.token = token or self.token
        return bool(token)

    def health(self, query: Mapping[str, str]) -> Any:  # noqa: ANN401 - decoded JSON
        """Return the response of `/health`, without raising if the server is unhealthy."""
        with self._send_and_receive(_Request("GET", "/health", query)) as (response, _):
            content = self._read_body(response)
            if response.status not in _HEALTH_STATUSES:
                raise error_from_response(response.status, content)
            health = decode_response(content, response.status)
            if not isinstance(health, dict) or "status" not in health:  # etcd has this route too
                raise unexpected_response("the health of another API")
            return health

    @contextlib.contextmanager
    def stream(
        self, path: str, query: Mapping[str, str], *, idle_timeout_s: float
    ) -> Iterator[Iterator[Any]]:
        """Send a request, and yield the JSON lines of its streaming response.

        It ends or raises `Unavailable` when the server stops, or is idle for `idle_timeout_s`.
        """
        with self._open_response(_Request("GET", path, query), idle_timeout_s) as response:
            yield self._decode_json_lines(response)

    def upload(self, path: str, upload: Upload) -> Any:  # noqa: ANN401 - decoded JSON
        """Stream a request body with PUT, and return the decoded response."""
        self.use_local_token()  # the bytes cannot be sent twice
        with self._open_response(_Request("PUT", path, body=upload), self.timeout_s) as response:
            return decode_response(self._read_body(response), response.status)

    @contextlib.contextmanager
    def download(self, path: str) -> Iterator[tuple[int | None, Iterator[bytes]]]:
        """Open a download, and yield its `Content-Length`, if any, and its chunks.

        Raises `Unavailable` if bytes are missing.
        """
        with self._open_response(_Request("GET", path), self.timeout_s) as response:
            if response.body_length is None and not is_chunked(response.headers):
                raise Unavailable(
                    f"{self.address} sends the file without a length: its end cannot be checked",
                    hint="a proxy in between removes the length: ask the server directly",
                )
            yield response.body_length, self._download_chunks(path, response)

    @contextlib.contextmanager
    def read(
        self, path: str, query: Mapping[str, str], *, idle_timeout_s: float
    ) -> Iterator[tuple[Mapping[str, str], Iterator[bytes]]]:
        """Open a streaming response, and yield its headers, named in lower case, and its chunks.

        Without a length, the chunks also end after the idle timeout. Raises `Unavailable` if the
        connection breaks.
        """
        with self._open_response(_Request("GET", path, query), idle_timeout_s) as response:
            is_endless = response.body_length is None
            yield response.headers, self._read_chunks(response, ends_when_idle=is_endless)

    def _download_chunks(self, path: str, response: BlockingResponse) -> Iterator[bytes]:
        """Yield a file, and resume it if it breaks off: servers drop a reader that pauses."""
        received = 0
        with contextlib.ExitStack() as rest:
            while True:
                start = received
                try:
                    for chunk in self._read_chunks(response):
                        received += len(chunk)
                        yield chunk
                except Unavailable:
                    if received == start or response.headers.get("accept-ranges") != "bytes":
                        raise
                    rest.close()
                    request = _Request("GET", path, headers={"Range": f"bytes={received}-"})
                    response = rest.enter_context(self._open_response(request, self.timeout_s))
                    if response.status != HTTPStatus.PARTIAL_CONTENT:
                        raise
                else:
                    return

    def _read_chunks(
        self, response: BlockingResponse, *, ends_when_idle: bool = False
    ) -> Iterator[bytes]:
        try:
            yield from response.chunks()
        except CONNECTION_ERRORS as error:
            if not (ends_when_idle and isinstance(error, TimeoutError)):
                raise Unavailable(
                    f"the response of {self.address} ended early: {failure_reason(error)}"
                ) from error

    def _read_body(self, response: BlockingResponse) -> bytes:
        body = b"".join(self._read_chunks(response))
        return decompress_body(body, response.headers.get("content-encoding", ""))

    def _decode_json_lines(self, response: BlockingResponse) -> Iterator[Any]:
        try:
            for line in response.lines():
                yield decode_response(line, response.status)
        except CONNECTION_ERRORS as error:
            raise Unavailable(
                f"the stream of {self.address} ended: {failure_reason(error)}"
            ) from error

    @contextlib.contextmanager
    def _open_response(
        self, request: _Request, read_timeout_s: float
    ) -> Iterator[BlockingResponse]:
        """Send a request, and yield a successful response. Raises the error in any other."""
        with self._send_and_receive(request) as (response, sock):
            if response.is_success:
                sock.settimeout(read_timeout_s)
                yield response
                return
            error = self.decode_error(response.status, self._read_body(response))
        if isinstance(request.body, Upload) or not (
            _requires_local_token(error) and self.use_local_token()
        ):
            raise error
        with self._open_response(request, read_timeout_s) as response:
            yield response

    @contextlib.contextmanager
    def _send_and_receive(
        self, request: _Request
    ) -> Iterator[tuple[BlockingResponse, socket.socket]]:
        """Send a request, and yield the response, whatever its status, and its socket."""
        self.prepare_now()
        connection, response = self._send_on_any_connection(request)
        try:
            if response.status == HTTPStatus.SERVICE_UNAVAILABLE:
                self._skip_server_of(connection)
            yield response, connection.connect()
        finally:
            self._idle.release(connection)

    def _send_on_any_connection(
        self, request: _Request
    ) -> tuple[BlockingConnection, BlockingResponse]:
        idle = self._take_idle_connection(request)
        connection = idle or self._connect_to_any_server()
        while True:
            try:
                return connection, self._send_or_close(connection, request)
            except MalformedMessage as error:
                raise unexpected_response("something that is not HTTP") from error
            except (OSError, EOFError) as error:
                # After a timeout, a new connection helps only by failing over.
                may_help = not isinstance(error, TimeoutError) or len(self.urls) > 1
                if connection is idle and request.method == "GET" and may_help:
                    if isinstance(error, TimeoutError):
                        self._skip_server_of(connection)
                    connection = self._connect_to_any_server()
                    continue
                # In TLS 1.3 a server rejects a client certificate after the handshake.
                self._raise_if_tls_failed(self.address, error)
                unavailable = self._no_response_error(request.method, error)
                self._skip_server_of(connection)
                raise unavailable from error

    def _take_idle_connection(self, request: _Request) -> BlockingConnection | None:
        idle = self._idle.take(None if self.failover is None else self.failover.all()[0])
        if idle is None or request.method == "GET" or isinstance(request.body, Upload):
            return idle
        idle.close()  # otherwise a series of writes would fill the pool
        return None

    def _send_or_close(self, connection: BlockingConnection, request: _Request) -> BlockingResponse:
        try:
            connection.connect().settimeout(self.timeout_s)
            self.peer = connection.peer
            return self._send_request(connection, request)
        except BaseException:
            connection.close()
            raise

    def _skip_server_of(self, connection: BlockingConnection) -> None:
        """Try a server last. It need not be the current one: another thread may have switched."""
        if self.failover is not None:
            self.failover.put_last(ServerAddress(connection.host, connection.port))

    def _connect_to_any_server(self) -> BlockingConnection:
        """Connect to the first server that accepts, and prefer it. Raises `Unavailable`."""
        if self.failover is None:
            return self._connect(self._socket or self._host, self._port, self.timeout_s)
        *preferred, last = self.failover.all()
        for server in preferred:
            with contextlib.suppress(Unavailable):
                connection = self._connect(*server, min(self.timeout_s, _FAILOVER_S))
                self.failover.prefer(server)
                return connection
            self.failover.put_last(server)
        return self._connect(*last, self.timeout_s)

    def _connect(self, host: str | Path, port: int | None, timeout_s: float) -> BlockingConnection:
        connection = BlockingConnection(host, port, timeout_s=timeout_s, tls=self._context)
        try:
            connection.connect()
        except OSError as error:
            connection.close()
            self._raise_if_tls_failed(self.urls[0], error)
            raise self._unreachable_error(error) from error
        return connection

    def _raise_if_tls_failed(self, address: str, error: Exception) -> None:
        if self._context is None:
            return
        import ssl  # noqa: PLC0415 - only with TLS

        if isinstance(error, ssl.SSLError):
            raise handshake_error(address, error) from error

    def _unreachable_error(self, error: OSError) -> Unavailable:
        unreachable = Unavailable(f"cannot reach {' or '.join(self.urls)}: {failure_reason(error)}")
        if self._socket is not None:
            hint = "only a running server has this socket, and only its owner and root can use it"
            unreachable.details = {"hint": hint}
            return unreachable
        if not self.is_local:
            # The default hint suggests starting a local server, which would have other data.
            hint = "is the server running? --address or DECUBE_ADDRESS selects another"
            unreachable.details = {"hint": hint}
        return unreachable

    def _no_response_error(self, method: str, error: Exception) -> Unavailable:
        """Return the error for a request that was sent but got no response."""
        reason = "in time" if isinstance(error, TimeoutError) else f"({failure_reason(error)})"
        if method == "GET":
            return Unavailable(f"{self.urls[0]} did not respond {reason}", hint=_WAIT_LONGER)
        return Unavailable(
            f"{self.urls[0]} did not respond {reason} and may have executed the request",
            hint=f"check the result before you repeat it; {_WAIT_LONGER}",
        )

    def _send_request(self, connection: BlockingConnection, request: _Request) -> BlockingResponse:
        method, path, query, body, _ = request
        separator = "&" if "?" in path else "?"
        target = self._base + path + (separator + urlencode(query) if query else "")
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        headers |= {**self._headers, **request.headers}
        may_warn = self.token and not (self._context or self._socket)
        if may_warn and self.on_unencrypted_token and not Address(connection.host, 0).is_loopback:
            self.on_unencrypted_token()
        if isinstance(body, Upload):
            headers |= {"Content-Type": body.media_type, "Content-Length": str(body.size)}
            return connection.request(method, target, body.content, headers)
        if body is None:
            return connection.request(method, target, headers=headers)
        headers["Content-Type"] = "application/json"
        return connection.request(method, target, json.dumps(body).encode(), headers)


def _parse_url(address: str, requires_tls: bool) -> SplitResult:  # noqa: FBT001
    """Parse the address of one server; its path has no trailing slash. Raises `Invalid`."""
    scheme = "https" if requires_tls else "http"
    try:
        url = urlsplit(address if "://" in address else f"{scheme}://{address}")
        # Each raises for what a request cannot contain.
        _ = url.port, (url.hostname or "").encode("idna"), url.path.encode("ascii")
    except ValueError:
        url = urlsplit("")
    if url.scheme not in _DEFAULT_PORTS or not url.hostname or " " in url.path:
        raise Invalid(
            f'"{address}" is not an address: write it like http://{DEFAULT_ADDRESS}',
            field="address",
        )
    if url.scheme == "http" and requires_tls:
        raise Invalid(
            f"certificates need TLS: write https:// instead of {address}", field="address"
        )
    return url._replace(path=url.path.rstrip("/"))


def _server_of(url: SplitResult) -> ServerAddress:
    return ServerAddress(url.hostname or "", url.port or _DEFAULT_PORTS[url.scheme])


def _requires_local_token(error: DecubeError) -> bool:
    """Return whether the server rejected a request only for lack of the owner's local token."""
    return error.details.get("accepts") == "local_token"
