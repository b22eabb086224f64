"""Proxies requests to extension API servers, like kube-aggregator's `proxyHandler`.

The user is authenticated and authorized here, and the extension server gets the user's name instead
of the credentials. The URL is normalized first, so that both servers read it in the same way.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl, quote, unquote_to_bytes, urlencode

from decube.apiserver.aggregation.client import ExtensionServerRequest, read_body, stream_body
from decube.apiserver.http.limits import InFlightLimiter
from decube.apiserver.http.request_info import parse_unknown_resource_request
from decube.apiserver.http.responses import HijackedResponse, RelayedResponse, Response
from decube.kit.errors import Unavailable
from decube.kit.http.messages import is_success
from decube.kit.tasks import wait_for_any
from decube.kube.errors import StatusError, bad_request
from decube.serving.rest.transport.connection import (
    abort_connection,
    address_of,
    is_disconnected,
    on_disconnect,
    take_over_connection,
)

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.apiserver.aggregation.extension_server import ExtensionServer
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.responses import Headers
    from decube.kit.http.async_connections import Connection
    from decube.serving.rest.asgi import Scope, Send


_RESPONSE_S_MAX: Final = 60.0
_BUFFERED_BYTES_MAX: Final = 1 << 20
_REQUESTS_MAX: Final = 300
_REQUESTS_PER_USER_MAX: Final = 100
"""Each takes one of the 500 streams of an agent, which `exec`, logs and webhooks need too."""
_HOP_BY_HOP: Final = frozenset(
    {"connection", "content-length", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"}
)
_DROPPED_REQUEST_HEADERS: Final = _HOP_BY_HOP | {
    "authorization",
    "cookie",
    "expect",
    "host",
    "proxy-authorization",
    "x-forwarded-for",
}
_DROPPED_RESPONSE_HEADERS: Final = _HOP_BY_HOP | {"", "audit-id", "date", "set-cookie"}
_START, _BODY = "http.response.start", "http.response.body"


class AggregatedApiHandler:
    """Authorizes requests for the group versions of APIServices, and proxies them."""

    def __init__(self, access: ApiServerAccessControl) -> None:
        self._access = access
        self._limiter = InFlightLimiter(
            "requests to extension servers", _REQUESTS_MAX, _REQUESTS_PER_USER_MAX
        )

    async def handle(
        self, server: ExtensionServer, user: User, request: ApiRequest
    ) -> Response | HijackedResponse:
        """Proxy a request to an extension server, and return the response. Raises `StatusError`."""
        path = _normalize_request_url_in_place(request)
        target = parse_unknown_resource_request(request.method, request.path, request.query)
        if target is None:
            self._access.authorize_non_resource_url(user, request)
        else:
            self._access.authorize_resource_request(user, target, request.query)
        if not server.is_available:
            hint = f"`kubectl describe apiservice {server.name}` shows the reason"
            raise StatusError("ServiceUnavailable", f"service unavailable: {hint}")
        tenant = self._access.tenant_of(user, target)
        request.cleanup_callbacks.enter_context(self._limiter.hold_in_flight_slot(tenant))
        is_watch = target is not None and target.verb == "watch"
        outgoing = ExtensionServerRequest(
            user,
            request.method,
            path,
            _headers_for_extension_server(request),
            await request.read_body(),
            is_long_running=is_watch or bool(request.upgrade) or request.query.get_bool("follow"),
        )
        try:
            response = await server.client.send(outgoing, _RESPONSE_S_MAX)
            request.cleanup_callbacks.callback(server.client.release, response)
            if response.status == HTTPStatus.SWITCHING_PROTOCOLS and not request.upgrade:
                raise Unavailable("the backend has switched protocols unasked")  # noqa: TRY301
            result = await _buffer_or_stream_response(response)
        except Unavailable as error:
            message = f"error trying to reach service: {error.message}"
            raise StatusError("ServiceUnavailable", message) from error
        if isinstance(result, HijackedResponse) and response.status < HTTPStatus.MULTIPLE_CHOICES:
            # The stream is authorized again when roles change. Not earlier, because the target
            # labels metrics, and a client can invent any resource name.
            request.target = target
        return result


def _normalize_request_url_in_place(request: ApiRequest) -> str:
    """Normalize a request's path in place, and return the URL to proxy.

    Follows Go's URL parsing, so that authorization sees the same request as the extension server.
    """
    request.path = quote(unquote_to_bytes(request.path.encode("latin-1")), safe="/:@*,=+$&")
    # A server that cleans the path would serve another resource than the authorized one.
    if "//" in request.path or {".", ".."} & set(request.path.split("/")):
        raise bad_request("the path may not have an empty segment, '.' or '..'")
    pairs = parse_qsl(request.scope["query_string"].decode("latin-1"), keep_blank_values=True)
    return f"{request.path}?{urlencode(pairs)}" if pairs else request.path


def _headers_for_extension_server(request: ApiRequest) -> list[tuple[str, str]]:
    """Return the request headers to forward, without credentials and hop-by-hop headers."""
    listed = {name.strip().lower() for name in request.header(b"connection").split(",")}
    received = ((name.decode("latin-1"), value) for name, value in request.scope["headers"])
    headers = [
        (name, value.decode("latin-1"))
        for name, value in received
        if name not in _DROPPED_REQUEST_HEADERS
        and name not in listed
        and not name.startswith("impersonate-")
    ]
    clients = request.header(b"x-forwarded-for"), address_of(request.scope)
    if forwarded_for := ", ".join(filter(None, clients)):
        headers.append(("x-forwarded-for", forwarded_for))
    # HTTP/2 would carry further requests, with headers that this server has not seen.
    if request.upgrade and "h2" not in request.upgrade.lower():
        headers += [("connection", "Upgrade"), ("upgrade", request.upgrade)]
    return headers


async def _buffer_or_stream_response(response: Connection) -> Response | HijackedResponse:
    """Buffer a short response of an extension server, or else stream it. Raises `Unavailable`."""
    if not is_success(response.status) and response.header("location"):
        # The client would repeat the request, with its credentials, at an address of any choice.
        raise Unavailable("the backend attempted to redirect this request, which is not permitted")
    headers = [
        (name.encode("latin-1"), value.encode("latin-1"))
        for name, value in response.headers
        if name not in _DROPPED_RESPONSE_HEADERS
    ]
    if response.status == HTTPStatus.SWITCHING_PROTOCOLS:
        upgrade = [(b"connection", b"Upgrade"), (b"upgrade", response.header("upgrade").encode())]
        return HijackedResponse(partial(_relay_upgraded_connection, response, headers + upgrade))
    length = response.body_length
    if length is None or length > _BUFFERED_BYTES_MAX:
        return HijackedResponse(partial(_relay_streamed_response, response, headers))
    body = await read_body(response, length, _RESPONSE_S_MAX)
    content_type = response.header("content-type").encode("latin-1") or b"text/plain"
    others = [field for field in headers if field[0] != b"content-type"]
    return RelayedResponse(response.status, body, content_type, others)


async def _relay_streamed_response(
    response: Connection, headers: Headers, scope: Scope, send: Send
) -> None:
    """Relay a body until its end. A failure of the extension server aborts the response."""
    if is_disconnected(scope):
        return
    on_disconnect(scope, response.close)
    try:
        await send({"type": _START, "status": response.status, "headers": headers})
        await _relay_to_client(response, send)
    except Unavailable:
        abort_connection(scope)
    else:
        await send({"type": _BODY, "body": b""})
    finally:
        on_disconnect(scope, None)


async def _relay_upgraded_connection(
    response: Connection, headers: Headers, scope: Scope, send: Send
) -> None:
    """Relay bytes in both directions, until either side closes."""
    if is_disconnected(scope):
        return
    received = take_over_connection(scope)
    await send({"type": _START, "status": response.status, "headers": headers})

    async def relay_server_to_client() -> None:
        with suppress(Unavailable):
            await _relay_to_client(response, send)

    async def relay_client_to_server() -> None:
        with suppress(OSError):
            while data := await received.get():
                await response.write(data)

    await wait_for_any(relay_server_to_client(), relay_client_to_server())
    abort_connection(scope)


async def _relay_to_client(response: Connection, send: Send) -> None:
    async for data in stream_body(response):
        await send({"type": _BODY, "body": data, "more_body": True})
