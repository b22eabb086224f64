"""The client of the REST API: JSON in, JSON out, errors as the kinds of `kit.errors`.

An address is a URL, or `unix:PATH` for the socket in the data directory of a server, whose owner
may do everything. Requests carry `token` if it is set.

It uses `http.client`, because importing a larger HTTP library takes a quarter of a second, which a
user notices in each command.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import ssl
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import urlencode, urlsplit

from decube.client.responses import (
    decode_response,
    error_from_response,
    failure_reason,
    unexpected_response,
)
from decube.client.tls import handshake_error
from decube.kit.errors import DecubeError, Invalid, Unavailable
from decube.kit.http.connections import UnixConnection

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from decube.client.failover import FailoverList
    from decube.client.tls import ClientTls

DEFAULT_ADDRESS: Final = "127.0.0.1:8080"
PODS: Final = "/api/v1/pods"
LEASES: Final = "/api/v1/leases"
JOBS: Final = "/api/v1/jobs"
JOB_SECRETS: Final = "/api/v1/job-secrets"
SCHEDULES: Final = "/api/v1/schedules"
EXECUTORS: Final = "/api/v1/executors"
SNAPSHOTS: Final = "/api/v1/snapshots"
_UNIX: Final = "unix:"
_OK_BELOW: Final = 300
_HEALTH_STATUSES: Final = (200, 503)
_PIECE_BYTES: Final = 1 << 20
_WAIT_LONGER: Final = "--timeout waits longer for an answer"


class Upload(NamedTuple):
    """Bytes to send, and their number."""

    content: Iterable[bytes]
    size: int
    media_type: str


class Destination(NamedTuple):
    """Where requests go, for other HTTP clients. `context` is None without TLS.

    `name` is what the server's certificate must have, if it is not `host`. `places` has equal
    servers with certificates for their own addresses, which are used instead of `host` and `port`.
    """

    address: str
    host: str
    port: int | None
    base: str
    context: ssl.SSLContext | None
    socket: Path | None
    name: str | None = None
    places: FailoverList | None = None


class RestClient:
    """Calls one server. Each request has its own connection, and is not retried.

    Only a request that the server refused for lack of the owner's token is sent again, with that.
    """

    def __init__(self, address: str, timeout_s: float, tls: ClientTls | None = None) -> None:
        self.token = ""
        self.is_token_given = False
        """Whether the user chose the token for this command, and not by an earlier login."""
        self.find_local_token: Callable[[RestClient], str] | None = None
        """Finds the owner's token for a route that asks for it."""
        self.accept = ""
        """The media type of responses, if the server has a choice."""
        self.peer: tuple[str, int] | None = None
        """The IP address and port that the last request reached; None for a Unix socket."""
        self.timeout_s = timeout_s
        self._context: ssl.SSLContext | None = None
        self._socket: Path | None = None
        if address.startswith(_UNIX):
            self._socket = Path(address.removeprefix(_UNIX)).expanduser()
            self.address = f"{_UNIX}{self._socket}"
            self._host, self._port, self._base = "localhost", None, ""
            return
        wants_tls = tls is not None and tls.is_given
        scheme = "https" if wants_tls else "http"
        parts = urlsplit(address if "://" in address else f"{scheme}://{address}")
        try:
            port = parts.port
        except ValueError:
            port = -1
        if parts.scheme not in ("http", "https") or not parts.hostname or port == -1:
            raise Invalid(
                f'"{address}" is not an address: write it like http://{DEFAULT_ADDRESS}',
                field="address",
            )
        if parts.scheme == "http" and wants_tls:
            raise Invalid(
                f"certificates need TLS: write https:// instead of {address}",
                field="address",
            )
        self.address = f"{parts.scheme}://{parts.netloc}"
        if parts.scheme == "https":
            self._context = ssl.create_default_context() if tls is None else tls.context()
        self._host = parts.hostname
        self._port = port
        self._base = parts.path.rstrip("/")

    @property
    def destination(self) -> Destination:
        """Return where the requests go."""
        return Destination(
            self.address, self._host, self._port, self._base, self._context, self._socket
        )

    @property
    def is_local(self) -> bool:
        """Whether the address is always one of this machine."""
        return self._host in ("localhost", "::1") or self._host.startswith("127.")

    def call(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, str] | None = None,
        body: object = None,
    ) -> Any:  # noqa: ANN401 - what JSON holds
        """Make a request and return the decoded answer. Raises the error in the answer."""
        with self._answer(method, path, query, body, self.timeout_s) as answer:
            return decode_response(self._body(answer), answer.status)

    def use_local_token(self) -> bool:
        """Continue as the owner of the server, if this user is that. Return whether it is new."""
        find, self.find_local_token = self.find_local_token, None
        token = find(self) if find is not None else ""
        self.token = token or self.token
        return bool(token)

    def health(self, query: Mapping[str, str]) -> Any:  # noqa: ANN401 - what JSON holds
        """Return the health of the server; an unhealthy one is an answer, not an error."""
        with self._reply("GET", "/health", query, None) as (answer, _):
            text = self._body(answer)
            if answer.status not in _HEALTH_STATUSES:
                raise error_from_response(answer.status, text)
            return decode_response(text, answer.status)

    @contextlib.contextmanager
    def stream(
        self, path: str, query: Mapping[str, str], *, silence_s_max: float
    ) -> Iterator[Iterator[Any]]:
        """Open a stream of JSON lines.

        It ends or raises `Unavailable` when the server stops, or sends nothing for `silence_s_max`.
        """
        with self._answer("GET", path, query, None, silence_s_max) as answer:
            yield self._lines(answer)

    def upload(self, path: str, upload: Upload) -> Any:  # noqa: ANN401 - what JSON holds
        """Send bytes of any length and return the decoded answer."""
        self.use_local_token()  # the bytes cannot be sent twice
        with self._answer("PUT", path, None, upload, self.timeout_s) as answer:
            return decode_response(self._body(answer), answer.status)

    @contextlib.contextmanager
    def download(self, path: str) -> Iterator[tuple[int | None, Iterator[bytes]]]:
        """Open a download: its size, if the server sends it first, and its bytes.

        Raises `Unavailable` if bytes are missing.
        """
        with self._answer("GET", path, None, None, self.timeout_s) as answer:
            length = answer.headers.get("Content-Length")
            if length is None and not answer.chunked:
                raise Unavailable(
                    f"{self.address} sends the file without a length: its end cannot be checked",
                    hint="a proxy in between removes the length: ask the server directly",
                )
            size = None if length is None else int(length)
            yield size, self._pieces(answer, size)

    @contextlib.contextmanager
    def read(
        self, path: str, query: Mapping[str, str], *, silence_s_max: float
    ) -> Iterator[tuple[http.client.HTTPMessage, Iterator[bytes]]]:
        """Open a response that can grow: its headers, and its bytes as they arrive.

        They end after a silence, too. Raises `Unavailable` if the connection breaks.
        """
        with self._answer("GET", path, query, None, silence_s_max) as answer:
            yield answer.headers, self._arriving(answer)

    def _arriving(self, answer: http.client.HTTPResponse) -> Iterator[bytes]:
        try:
            while piece := answer.read1(_PIECE_BYTES):
                yield piece
        except TimeoutError:
            return
        except (OSError, http.client.HTTPException) as error:
            raise self._ended_early(failure_reason(error)) from error

    def _pieces(self, answer: http.client.HTTPResponse, size: int | None) -> Iterator[bytes]:
        """Read the body; http.client checks the end of one without a size, which has chunks."""
        left = size
        while left != 0:
            wanted = _PIECE_BYTES if left is None else min(left, _PIECE_BYTES)
            piece = self._body(answer, wanted)
            if not piece:
                break
            left = None if left is None else left - len(piece)
            yield piece
        if left:
            raise self._ended_early(f"{left} bytes are missing")

    def _body(self, answer: http.client.HTTPResponse, bytes_max: int | None = None) -> bytes:
        """Read the body of a response, or its next bytes. Raises `Unavailable`."""
        try:
            return answer.read(bytes_max)
        except (OSError, http.client.HTTPException) as error:
            raise self._ended_early(failure_reason(error)) from error

    def _ended_early(self, reason: str) -> Unavailable:
        return Unavailable(f"the response of {self.address} ended early: {reason}")

    def _lines(self, answer: http.client.HTTPResponse) -> Iterator[Any]:
        try:
            for line in answer:
                if line.strip():
                    yield decode_response(line, answer.status)
        except (OSError, http.client.HTTPException) as error:
            raise Unavailable(
                f"the stream of {self.address} ended: {failure_reason(error)}"
            ) from error

    @contextlib.contextmanager
    def _answer(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None,
        body: object,
        read_timeout_s: float,
    ) -> Iterator[http.client.HTTPResponse]:
        """Make a request. Raises the error in the answer."""
        with self._reply(method, path, query, body) as (answer, channel):
            if answer.status < _OK_BELOW:
                channel.settimeout(read_timeout_s)
                yield answer
                return
            error = error_from_response(answer.status, self._body(answer))
        if isinstance(body, Upload) or not (_asks_for_owner(error) and self.use_local_token()):
            raise error
        with self._answer(method, path, query, body, read_timeout_s) as answer:
            yield answer

    @contextlib.contextmanager
    def _reply(
        self, method: str, path: str, query: Mapping[str, str] | None, body: object
    ) -> Iterator[tuple[http.client.HTTPResponse, socket.socket]]:
        """Make a request; return any answer, also an error, and its socket."""
        connection = self._connection()
        target = self._base + path + ("?" + urlencode(query) if query else "")
        try:
            try:
                connection.connect()
                # The connection forgets it if the response is the last one on it.
                channel = connection.sock
                if self._socket is None:
                    self.peer = channel.getpeername()[:2]
            except ssl.SSLError as error:
                raise handshake_error(self.address, error) from error
            except OSError as error:
                raise self._unreachable(error) from error
            try:
                self._send(connection, method, target, body)
                answer = connection.getresponse()
            except ssl.SSLError as error:
                # In TLS 1.3 a server refuses a client after the handshake.
                raise handshake_error(self.address, error) from error
            except OSError as error:
                raise self._unanswered(method, error) from error
            except http.client.HTTPException as error:
                raise unexpected_response("with something that is not HTTP") from error
            yield answer, channel
        finally:
            connection.close()

    def _unreachable(self, error: OSError) -> Unavailable:
        unreachable = Unavailable(f"cannot reach {self.address}: {failure_reason(error)}")
        if self._socket is not None:
            hint = "only a running server has this socket, and only its owner and root can use it"
            unreachable.details = {"hint": hint}
            return unreachable
        if not self.is_local:
            # The usual hint starts a server on this machine, which would have other data.
            hint = "is the server running? --address or DECUBE_ADDRESS selects another"
            unreachable.details = {"hint": hint}
        return unreachable

    def _unanswered(self, method: str, error: OSError) -> Unavailable:
        """Return the error for a request that was sent."""
        reason = "in time" if isinstance(error, TimeoutError) else f"({failure_reason(error)})"
        if method == "GET":
            return Unavailable(f"{self.address} did not answer {reason}", hint=_WAIT_LONGER)
        return Unavailable(
            f"{self.address} did not answer {reason} and may have executed the request",
            hint=f"check the result before you repeat it; {_WAIT_LONGER}",
        )

    def _connection(self) -> http.client.HTTPConnection:
        if self._socket is not None:
            return UnixConnection(self._socket, self.timeout_s)
        if self._context is not None:
            return http.client.HTTPSConnection(
                self._host, self._port, timeout=self.timeout_s, context=self._context
            )
        return http.client.HTTPConnection(self._host, self._port, timeout=self.timeout_s)

    def _send(
        self, connection: http.client.HTTPConnection, method: str, target: str, body: object
    ) -> None:
        """Send a request; `body` is a JSON value, None for no body, or an `Upload`."""
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        if self.accept:
            headers["Accept"] = self.accept
        if not isinstance(body, Upload):
            content = None if body is None else json.dumps(body).encode()
            headers |= {} if body is None else {"Content-Type": "application/json"}
            connection.request(method, target, body=content, headers=headers)
            return
        headers |= {"Content-Type": body.media_type, "Content-Length": str(body.size)}
        # A server that refuses the upload can close it early; its answer has the reason.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            connection.request(method, target, body=body.content, headers=headers)


def _asks_for_owner(error: DecubeError) -> bool:
    """Return whether the server did not execute a request, but would with the owner's token."""
    return error.details.get("accepts") == "local_token"
