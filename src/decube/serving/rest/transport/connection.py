"""What an application can do with the connection of a request, besides sending a response.

`protocol` puts the functions into the extensions of each request's scope.
"""

from __future__ import annotations

import asyncio
import socket
from typing import TYPE_CHECKING, Any, Final, cast

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from litestar.types import HTTPScope, Scope
    from uvicorn.protocols.http.flow_control import FlowControl

    from decube.serving.rest.transport.framing import HeaderList

BREAK_OFF = "decube.break_off"
RESPOND = "decube.respond"
TAKE_OVER = "decube.take_over"
IS_CLOSING = "decube.is_closing"
WHEN_GONE = "decube.when_gone"
_PIECES_MAX = 64


def abort_connection(scope: Scope) -> None:
    """Close the connection within a response, so that the client sees that it is incomplete.

    The application then waits for the disconnect event and returns.
    """
    extensions = cast("dict[str, Callable[[], None]]", scope.get("extensions") or {})
    extensions[BREAK_OFF]()


def respond_in_one_write(scope: Scope, status: int, headers: HeaderList, body: bytes) -> bool:
    """Send a complete response, if `respond` can. `headers` have its length."""
    extensions = cast("dict[str, Callable[..., bool]]", scope.get("extensions") or {})
    send = extensions.get(RESPOND)
    return send is not None and send(status, headers, body)


def is_disconnected(scope: Scope) -> bool:
    """Return whether the client has disconnected, so that it gets no response."""
    extensions = cast("dict[str, Callable[[], bool]]", scope.get("extensions") or {})
    is_closing = extensions.get(IS_CLOSING)
    return is_closing is not None and is_closing()


def on_disconnect(scope: Scope, callback: Callable[[], None] | None) -> None:
    """Have a function called once the client has disconnected, or no function any more."""
    extensions = cast("dict[str, Callable[..., None]]", scope.get("extensions") or {})
    if WHEN_GONE in extensions:
        extensions[WHEN_GONE](callback)


def take_over_connection(scope: Scope) -> asyncio.Queue[bytes]:
    """Use the connection for another protocol: the following response is sent without framing.

    Return what the client sends, and b"" at its end. The application ends with `abort_connection`.
    """
    extensions = cast("dict[str, Callable[[], asyncio.Queue[bytes]]]", scope["extensions"])
    return extensions[TAKE_OVER]()


class Received(asyncio.Queue[bytes]):
    """What a client sent. If too much waits, the client has to wait, too."""

    def __init__(self, flow: FlowControl) -> None:
        super().__init__()
        self._flow = flow

    def put_nowait(self, item: bytes) -> None:
        """Add a piece."""
        super().put_nowait(item)
        if self.qsize() >= _PIECES_MAX:
            self._flow.pause_reading()

    async def get(self) -> bytes:
        """Return the next piece."""
        piece = await super().get()
        if self.qsize() < _PIECES_MAX // 2:
            self._flow.resume_reading()
        return piece


# MERGED What a connection knows about its client: its address, its certificate, and whether it is local.
# MERGED
# MERGED The protocol of the connection puts this into the scope of each request.

_CERTIFICATE: Final = "decube.certificate"
_IS_OWNER: Final = "decube.owner"


def peer_extensions(transport: asyncio.BaseTransport) -> dict[str, Any]:
    """Return the extensions for the requests of a connection."""
    facts: dict[str, Any] = {}
    tls = transport.get_extra_info("ssl_object")
    if tls is not None and (certificate := tls.getpeercert(binary_form=True)):
        facts[_CERTIFICATE] = certificate
    connection = transport.get_extra_info("socket")
    if connection is not None and connection.family == socket.AF_UNIX:
        facts[_IS_OWNER] = True
    return facts


def address_of(scope: Scope) -> str:
    """Return the client's IP address, "" for the socket in the data directory."""
    client = scope["client"]
    return client[0] if client else ""


def certificate_of(scope: Scope) -> bytes | None:
    """Return the client's certificate in DER, which the handshake has verified."""
    certificate: bytes | None = _extensions(scope).get(_CERTIFICATE)
    return certificate


def is_owner(scope: Scope) -> bool:
    """Return whether the client used the socket that only the owner of the data can open."""
    return _IS_OWNER in _extensions(scope)


def peer_identity_of(scope: Scope) -> dict[str, Any]:
    """Return what identifies the client of a connection, for a later request in its name."""
    extensions = _extensions(scope)
    return {name: extensions[name] for name in (_CERTIFICATE, _IS_OWNER) if name in extensions}


def with_peer_identity(scope: HTTPScope, facts: Mapping[str, Any]) -> HTTPScope:
    """Return the scope of a request that another client's facts identify."""
    others = {
        name: value
        for name, value in _extensions(scope).items()
        if name not in (_CERTIFICATE, _IS_OWNER)
    }
    return {**scope, "extensions": {**others, **facts}}


def _extensions(scope: Scope) -> dict[str, Any]:
    return scope.get("extensions") or {}
