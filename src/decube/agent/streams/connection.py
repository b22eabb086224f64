"""A `kubectl logs`, `exec` or proxy request, and the connection on which the agent responds.

The response is one JSON line with the status and the headers, and then the body in frames,
so that the API server can tell whether it is complete: each has its length in four bytes, and an
empty one is the last. TCP tunnels get raw bytes.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec

from decube.client.join import KUBERNETES_PORT
from decube.kit.errors import DecubeError, NotFound, Unavailable, status_codes_for_error
from decube.kit.http.messages import encode_request_head, read_response_head
from decube.kit.net.addresses import Address
from decube.kit.net.keepalive import enable_keepalive
from decube.kit.tasks import wait_at_most

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from decube.client.kubernetes.kubeconfig import ClientConfig

_READ_BYTES: Final = 1 << 16
_OPEN_S_MAX: Final = 10.0
_LINGER_IDLE_S: Final = 1.0
_LINGER_S_MAX: Final = 10.0
_SLOW_READER_S_MAX: Final = 3600.0


class PodStreamRequest(msgspec.Struct):
    """A `kubectl logs`, `exec` or proxy request that an API server forwarded to this node.

    `kind` is `log`, `exec`, `attach`, `portforward`, `proxy` or `tunnel` for a pod. `proxy` and
    `tunnel` connect to its `port`, with TLS if `is_secure`. `node` is like `proxy` for a port of
    the node, and `kubelet` a request to the kubelet API; their `pod` has only the node's name.
    `backup` opens a link for `backups/protocol.py`. Deleted volumes and snapshots have theirs.
    """

    id: str
    kind: str
    method: str
    pod: dict[str, str]
    container: str
    query: str
    headers: dict[str, list[str]]
    path: str = ""
    port: int = 0
    is_secure: bool = False


class ApiServerStreamConnection:
    """An upgraded HTTP connection to an API server, for one `logs`, `exec` or proxy request."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self._has_sent_head = False
        self._is_framed = False

    @classmethod
    @asynccontextmanager
    async def open(
        cls, config: ClientConfig, path: str
    ) -> AsyncIterator[ApiServerStreamConnection]:
        """Open an upgraded HTTP connection to an API server. Raises `OSError` and `DecubeError`."""
        destination = config.destination
        async with asyncio.timeout(_OPEN_S_MAX):
            reader, writer = await asyncio.open_connection(
                destination.host,
                destination.port,
                ssl=destination.context,
                server_hostname=destination.name if destination.context else None,
                # After this time, by default 30 s, `close` discards what is not sent yet.
                ssl_shutdown_timeout=_SLOW_READER_S_MAX if destination.context else None,
            )
        try:
            enable_keepalive(writer.get_extra_info("socket"))
            authority = Address(destination.host, destination.port or KUBERNETES_PORT)
            headers = [("host", str(authority)), ("content-length", "0"), *config.headers]
            if config.token:
                headers.append(("authorization", f"Bearer {config.token}"))
            writer.write(encode_request_head("POST", destination.base + path, headers))
            async with asyncio.timeout(_OPEN_S_MAX):
                status, _ = await read_response_head(reader)
            if status != HTTPStatus.SWITCHING_PROTOCOLS:
                raise Unavailable("the API server no longer waits for this stream")
            yield cls(reader, writer)
        finally:
            writer.close()

    @property
    def is_closed(self) -> bool:
        """Whether the API server has closed the connection, as when its client disconnects."""
        return self.reader.at_eof() or self.writer.is_closing()

    async def wait_until_closed(self) -> None:
        """Discard what the API server sends, until it closes the connection."""
        with suppress(OSError):
            while await self.reader.read(_READ_BYTES):
                pass

    async def send_response_headers(
        self, status: int, headers: Sequence[tuple[str, str]], *, is_framed: bool = False
    ) -> None:
        """Send the response's HTTP status and headers to the API server.

        With `is_framed`, the body is sent in length-prefixed frames, and `send_end_of_body_frame`
        must end it.
        """
        self._has_sent_head, self._is_framed = True, is_framed
        head = (status, headers, is_framed) if is_framed else (status, headers)
        self.writer.write(msgspec.json.encode(head) + b"\n")
        await self.writer.drain()

    async def send_json(self, result: object) -> None:
        """Respond with a value."""
        body = msgspec.json.encode(result)
        await self.send_response_headers(HTTPStatus.OK, [("content-length", str(len(body)))])
        await self.send_response_bytes(body)

    async def send_error(self, error: DecubeError) -> None:
        """Respond with an error `Status`, unless the response has already started."""
        if self._has_sent_head:
            return
        code = 404 if isinstance(error, NotFound) else status_codes_for_error(error).http_status
        status = {
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": error.message,
            "reason": "NotFound" if isinstance(error, NotFound) else "InternalError",
            "code": code,
        }
        body = msgspec.json.encode(status)
        length = ("content-length", str(len(body)))
        await self.send_response_headers(code, [("content-type", "application/json"), length])
        await self.send_response_bytes(body)

    async def send_response_bytes(self, data: bytes) -> None:
        """Send bytes of the response to the API server."""
        self.writer.write(len(data).to_bytes(4) + data if self._is_framed and data else data)
        await self.writer.drain()

    async def send_end_of_body_frame(self) -> None:
        """If the response body is sent in length-prefixed frames, send the final empty frame."""
        if self._is_framed and not self.is_closed:
            self.writer.write(bytes(4))
            await self.writer.drain()

    async def drain_input_before_close(self) -> None:
        """Discard incoming data until the peer closes or a timeout passes (a lingering close).

        Closing a socket with unread input resets it, and the peer loses what it has not read yet.
        """
        if self._is_framed:  # The API server closes when it has read the last frame.
            await wait_at_most(self.wait_until_closed(), _SLOW_READER_S_MAX)
            return
        with suppress(OSError):  # including the timeout
            async with asyncio.timeout(_LINGER_IDLE_S):
                await self.reader.read(_READ_BYTES)
            await wait_at_most(self.wait_until_closed(), _LINGER_S_MAX)
