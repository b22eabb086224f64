"""ASGI extensions that give an application access to its connection and to the peer's identity.

`protocol` puts them into the scope of each request.
"""

from __future__ import annotations

import asyncio
import socket
from typing import TYPE_CHECKING, Any, Final, cast

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from uvicorn.protocols.http.flow_control import FlowControl

    from decube.serving.rest.asgi import Scope
    from decube.serving.rest.transport.framing import HeaderList

ABORT = "decube.abort"
RESPOND = "decube.respond"
TAKE_OVER = "decube.take_over"
IS_CLOSING = "decube.is_closing"
ON_DISCONNECT = "decube.on_disconnect"
UPGRADE = "decube.upgrade"
_CHUNKS_MAX = 64
_CERTIFICATE: Final = "decube.certificate"
_IS_OWNER: Final = "decube.owner"


def abort_connection(scope: Scope) -> None:
    """Close the connection within a response, so that the client sees it is incomplete.

    The application then waits for the disconnect event and returns.
    """
    extensions = cast("dict[str, Callable[[], None]]", scope.get("extensions") or {})
    extensions[ABORT]()


def respond_in_one_write(scope: Scope, status: int, headers: HeaderList, body: bytes) -> bool:
    """Send head and body with one write, if possible. `headers` include the length."""
    extensions = cast("dict[str, Callable[..., bool]]", scope.get("extensions") or {})
    send = extensions.get(RESPOND)
    return send is not None and send(status, headers, body)


def is_disconnected(scope: Scope) -> bool:
    """Return whether the client has disconnected, so that it gets no response."""
    extensions = cast("dict[str, Callable[[], bool]]", scope.get("extensions") or {})
    is_closing = extensions.get(IS_CLOSING)
    return is_closing is not None and is_closing()


def on_disconnect(scope: Scope, callback: Callable[[], None] | None) -> None:
    """Set the callback for the client's disconnect, or remove it with None."""
    extensions = cast("dict[str, Callable[..., None]]", scope.get("extensions") or {})
    if ON_DISCONNECT in extensions:
        extensions[ON_DISCONNECT](callback)


def requested_upgrade(scope: Scope) -> str:
    """Return the request's `Upgrade` header, such as `websocket`, or "". The headers lack it."""
    protocol: str = _asgi_extensions(scope).get(UPGRADE, "")
    return protocol


def take_over_connection(scope: Scope) -> asyncio.Queue[bytes]:
    """Hijack the connection for another protocol: the response is sent without framing.

    Return what the client sends, and b"" at its end. The application ends with `abort_connection`.
    """
    extensions = cast("dict[str, Callable[[], asyncio.Queue[bytes]]]", scope["extensions"])
    return extensions[TAKE_OVER]()


class ReceiveQueue(asyncio.Queue[bytes]):
    """The bytes received on a hijacked connection. Reading pauses while the queue is full."""

    def __init__(self, flow: FlowControl) -> None:
        super().__init__()
        self._flow = flow

    def put_nowait(self, item: bytes) -> None:
        """Queue a chunk of received bytes."""
        super().put_nowait(item)
        if self.qsize() >= _CHUNKS_MAX:
            self._flow.pause_reading()

    async def get(self) -> bytes:
        """Wait for the next chunk of received bytes."""
        chunk = await super().get()
        if self.qsize() < _CHUNKS_MAX // 2:
            self._flow.resume_reading()
        return chunk


def peer_extensions(transport: asyncio.BaseTransport) -> dict[str, Any]:
    """Return the peer's identity as extensions: its certificate, and whether it is the owner."""
    identity: dict[str, Any] = {}
    tls = transport.get_extra_info("ssl_object")
    if tls is not None and (certificate := tls.getpeercert(binary_form=True)):
        identity[_CERTIFICATE] = certificate
    connection = transport.get_extra_info("socket")
    if connection is not None and connection.family == socket.AF_UNIX:
        identity[_IS_OWNER] = True
    return identity


def address_of(scope: Scope) -> str:
    """Return the client's IP address, "" for the socket in the data directory."""
    client = scope["client"]
    return client[0] if client else ""


def certificate_of(scope: Scope) -> bytes | None:
    """Return the client's certificate in DER, which the handshake has verified."""
    certificate: bytes | None = _asgi_extensions(scope).get(_CERTIFICATE)
    return certificate


def is_owner(scope: Scope) -> bool:
    """Return whether the client used the Unix socket in the data directory."""
    return _IS_OWNER in _asgi_extensions(scope)


def peer_identity_of(scope: Scope) -> dict[str, Any]:
    """Return the extensions that identify the peer, to act on its behalf later."""
    extensions = _asgi_extensions(scope)
    return {name: extensions[name] for name in (_CERTIFICATE, _IS_OWNER) if name in extensions}


def with_peer_identity(scope: Scope, identity: Mapping[str, Any]) -> Scope:
    """Return a scope with the peer identity of another connection."""
    unrelated = {
        name: value
        for name, value in _asgi_extensions(scope).items()
        if name not in (_CERTIFICATE, _IS_OWNER)
    }
    return {**scope, "extensions": {**unrelated, **identity}}


def _asgi_extensions(scope: Scope) -> dict[str, Any]:
    return scope.get("extensions") or {}
