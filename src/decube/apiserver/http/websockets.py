"""Watches and logs as WebSocket messages, for clients such as fabric8 and browsers.

As in kube-apiserver, `Origin` is not checked on the Kubernetes API's port. On DeCube's REST port,
the REST server checks it before a request gets here.
"""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Final

from decube.kube.errors import bad_request
from decube.serving.rest.errors import HttpError
from decube.serving.rest.websocket import (
    PROTOCOL,
    StreamSocket,
    WebSocket,
    move_headers_from_subprotocols,
    offered_subprotocols,
    validate_handshake,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.apiserver.http.request import ApiRequest
    from decube.serving.rest.asgi import Send
    from decube.serving.rest.websocket import ChunkSender


_PROTOCOL_HEADER: Final = b"sec-websocket-protocol"


async def _send_base64_text_frame(socket: WebSocket, chunk: bytes) -> None:
    await socket.send_text(base64.b64encode(chunk).decode())


_LOG_PROTOCOLS: Final[Mapping[bytes, ChunkSender]] = {
    b"": WebSocket.send_bytes,
    b"binary.k8s.io": WebSocket.send_bytes,
    b"base64.binary.k8s.io": _send_base64_text_frame,
}


def validate_handshake_and_extract_token(request: ApiRequest) -> None:
    """Validate a WebSocket handshake, and move a token from its subprotocols to `Authorization`.

    Raises `StatusError`.
    """
    try:
        validate_handshake(dict(request.scope["headers"]))
    except HttpError as error:
        raise bad_request(error.message) from error
    headers = _subprotocol_header(request)
    move_headers_from_subprotocols(headers)
    request.replace_headers({name: value for name, value in headers.items() if value})


def wrap_send_for_websocket_watch(request: ApiRequest, send: Send) -> Send:
    """Wrap the ASGI `send` to send watch events as WebSocket text messages, if requested."""
    if not (offered := offered_websocket_subprotocols(request)):
        return send
    scope = request.scope
    return StreamSocket(scope, send, offered[0], WebSocket.send_lines).send


def wrap_send_for_websocket_log(request: ApiRequest, send: Send) -> Send:
    """Wrap the ASGI `send` to stream a log over WebSocket if requested, like `wsstream.Reader`."""
    if (protocol := select_log_subprotocol(request)) is None:
        return send
    scope = request.scope
    socket = StreamSocket(
        scope, send, protocol, _LOG_PROTOCOLS[protocol], starts_with_empty_message=True
    )
    return socket.send


def select_log_subprotocol(request: ApiRequest) -> bytes | None:
    """Pick the WebSocket subprotocol for pod logs; None for plain HTTP. Raises `StatusError`."""
    offered = offered_websocket_subprotocols(request)
    protocol = next((name for name in offered if name in _LOG_PROTOCOLS), None)
    if offered and protocol is None:
        raise bad_request("logs need the WebSocket protocol binary.k8s.io or base64.binary.k8s.io")
    return protocol


def offered_websocket_subprotocols(request: ApiRequest) -> list[bytes]:
    """Return the WebSocket subprotocols that the client offers; [] for plain HTTP.

    Also [] for DeCube's web UI, whose streams the REST server wraps in WebSocket frames itself.
    """
    offered = offered_subprotocols(_subprotocol_header(request)) if request.is_websocket else []
    # The REST port frames the web page's streams itself.
    return [] if PROTOCOL in offered else offered


def _subprotocol_header(request: ApiRequest) -> dict[bytes, bytes]:
    return {_PROTOCOL_HEADER: request.header(_PROTOCOL_HEADER).encode("latin-1")}
