"""The outermost ASGI layer, which every request passes before the router.

It handles:

* the request id: a well-formed `X-Request-ID` of the client, or else a new one
* header parsing, and validation of `Host`
* authentication, while access control is on, and the audit entry
* CORS, preconditions of a GET, and `OPTIONS *`
* compression of large JSON responses
* metrics: requests by method, route and status, and their duration, except for watches
"""

from __future__ import annotations

import re
from functools import cache
from typing import TYPE_CHECKING, Final

from prometheus_client import Counter, Histogram

from decube.access.web_sessions import SESSION_START
from decube.kit.errors import DecubeError, Denied
from decube.kit.net.addresses import Address, strip_port
from decube.model.names import quoted
from decube.serving.rest.access import RestAccess
from decube.serving.rest.compression import UNCOMPRESSED_BYTES_MAX, with_compression
from decube.serving.rest.cors import Cors
from decube.serving.rest.error_responses import error_response
from decube.serving.rest.errors import REQUEST_ID_KEY, HttpError
from decube.serving.rest.headers import HEADERS_KEY, join_repeated
from decube.serving.rest.preconditions import IF_MATCH, IF_NONE_MATCH, ConditionalRead
from decube.serving.rest.responses import JSON, STREAMED, Headers, Response
from decube.serving.rest.sessions import SESSIONS_PATH, set_session
from decube.serving.rest.transport.connection import with_peer_identity
from decube.serving.rest.websocket import (
    StreamSocket,
    check_origin,
    is_websocket,
    move_headers_from_subprotocols,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from prometheus_client import CollectorRegistry

    from decube.serving.rest.asgi import ASGIApp, Message, Receive, Scope, Send
    from decube.serving.rest.dependencies import RestDependencies, RestOptions

_REQUEST_ID: Final = re.compile(rb"[A-Za-z0-9._~+/=-]{1,128}")
_ALL_METHODS: Final = (b"allow", b"GET, HEAD, POST, PUT, DELETE, OPTIONS")
_NO_CONTENT: Final = 204
_INTERNAL_ERROR: Final = 500
_ACCEPTED_MAX: Final = 256
_BAD_REQUEST, _MISDIRECTED_REQUEST = 400, 421
_HOST: Final = re.compile(rb"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._~!$&'()*+;=%-]*)(:[0-9]*)?")
_METHODS = frozenset({"GET", "POST", "PUT", "DELETE", "OPTIONS", "HEAD", "PATCH"})
_BUCKETS_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
_NO_ROUTE = "none"


class RestMiddleware:
    """The ASGI application of the listener. It wraps the router and the mounted applications."""

    def __init__(
        self,
        app: ASGIApp,
        mounts: Mapping[str, ASGIApp],
        dependencies: RestDependencies,
    ) -> None:
        options = dependencies.options
        self._app = app
        self._mounts = mounts
        self._web_sessions = dependencies.web_sessions
        self._clock = dependencies.clock
        self._ids = dependencies.ids
        self._hosts = HostValidator(options)
        self._cors = Cors(options.cors_origins, options.cors_headers)
        self._metrics = RestMetrics(dependencies.metrics)
        self._token_header = options.token_header
        self._guard = dependencies.guard
        self._access = RestAccess(dependencies.guard)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        if scope["method"] == "HEAD":
            # Handled like GET. The server omits the body. A watch ends where its stream would
            # start.
            scope = {**scope, "method": "GET"}
            receive = _disconnected
        started_s = self._clock.monotonic_s()
        lines = list(scope["headers"])
        headers = dict(lines)
        request_id = headers.get(b"x-request-id", b"")
        if not _REQUEST_ID.fullmatch(request_id):
            request_id = self._ids.request_id().encode()
        scope["state"][REQUEST_ID_KEY] = request_id.decode()
        cors = self._cors.headers_for(headers.get(b"origin"))
        recorder = _ResponseRecorder(
            send, ((b"x-request-id", request_id), *cors), self._access, scope
        )
        send = recorder.send
        try:
            if len(headers) != len(lines):
                headers = join_repeated(lines)
            if token := headers.get(self._token_header):
                headers.setdefault(b"authorization", b"Bearer " + token)
            scope["state"][HEADERS_KEY] = headers
            self._hosts.validate(headers.get(b"host"), scope["http_version"])
            self._reject_if_published_and_open(headers)
            scope = recorder.scope = await self._resolve_web_session(scope, headers)
            recorder.use_websocket_if_requested()
            if (mounted := self._find_mounted_app(scope)) is not None:
                recorder.is_mounted = True
                await mounted(scope, receive, recorder.send_from_mount)
                return
            await self._access.authenticate(scope, headers)
            app = self._app
            if scope["method"] == "OPTIONS":
                app = self._options_response(scope["path"], headers) or app
            elif scope["method"] == "GET" and (IF_NONE_MATCH in headers or IF_MATCH in headers):
                send = ConditionalRead(scope, receive, send).send
            await app(scope, receive, send)
        except (HttpError, DecubeError) as error:
            # Raised above, before the response: the application handles its own errors.
            response = error_response(error, request_id.decode())
            await response(scope, receive, recorder.send)
        finally:
            # A mounted application has its own metrics and audit entries.
            if not recorder.is_mounted:
                duration_s = self._clock.monotonic_s() - started_s
                observed_s = None if recorder.is_stream else duration_s
                self._metrics.count(scope, recorder.status, observed_s)
                self._access.record(scope, recorder.status, duration_s, recorder.body)

    def _reject_if_published_and_open(self, headers: Mapping[bytes, bytes]) -> None:
        """Traefik sets this header, and learns only seconds later that access control is off."""
        if b"decube-published" in headers and not self._guard.is_on:
            raise Denied("the web page is published only while access control is on")

    async def _resolve_web_session(self, scope: Scope, headers: dict[bytes, bytes]) -> Scope:
        """Replace a web session token by the credential with which the user signed in."""
        if is_websocket(scope):
            check_origin(headers.get(b"origin"), headers.get(b"host", b""), self._cors)
            move_headers_from_subprotocols(headers)
            scope = {**scope, "headers": list(headers.items())}
        if not headers.get(b"authorization", b"").startswith(SESSION_START):
            return scope
        token = headers.pop(b"authorization")
        is_sign_out = (scope["method"], scope["path"]) == ("DELETE", SESSIONS_PATH)
        credential = await self._web_sessions.find(token, is_sign_out=is_sign_out)
        set_session(scope, self._web_sessions, token, credential)
        if credential.authorization:
            headers[b"authorization"] = credential.authorization
        return {**with_peer_identity(scope, credential.facts), "headers": list(headers.items())}

    def _find_mounted_app(self, scope: Scope) -> ASGIApp | None:
        """Return the application mounted at the path's prefix, and move that to `root_path`."""
        prefix = "/" + scope["path"][1:].partition("/")[0]
        app = self._mounts.get(prefix)
        if app is None:
            return None
        scope["root_path"] = prefix
        scope["path"] = scope["path"].removeprefix(prefix)
        scope["raw_path"] = scope["raw_path"].removeprefix(prefix.encode())
        return app

    def _options_response(self, path: str, headers: Mapping[bytes, bytes]) -> Response | None:
        """Return the response to a preflight or `OPTIONS *`, or None. Raises `HttpError`."""
        response = self._cors.preflight(headers)
        if response is None and path == "*":
            return Response(_NO_CONTENT, b"", (_ALL_METHODS,))
        return response


async def _disconnected() -> Message:
    return {"type": "http.disconnect"}


def _is_large_json(headers: Headers) -> bool:
    return JSON in headers and int(dict(headers).get(b"content-length", 0)) > UNCOMPRESSED_BYTES_MAX


class _ResponseRecorder:
    """Wraps `send`: adds the common headers, and records status and body for the audit log.

    A stream gets an audit entry at its start too. Once its user loses access, it sends only one
    last line with the reason.
    """

    __slots__ = (
        "_access",
        "_headers",
        "_is_revoked",
        "_send",
        "body",
        "is_mounted",
        "is_stream",
        "scope",
        "status",
    )

    def __init__(self, send: Send, headers: Headers, access: RestAccess, scope: Scope) -> None:
        self._send = send
        self._headers = headers
        self._access = access
        self.scope = scope
        self.is_mounted = False
        self._is_revoked = False
        self.status = _INTERNAL_ERROR
        self.body = b""
        self.is_stream = False

    def use_websocket_if_requested(self) -> None:
        """Send the response as WebSocket messages, if the client requests `decube.stream`."""
        if StreamSocket.is_requested(self.scope):
            self._send = StreamSocket(self.scope, self._send).send

    async def send(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            self.status = message["status"]
            headers = message["headers"]
            self.is_stream = STREAMED in headers
            message["headers"] = [*headers, *self._headers]
            if self.is_stream:
                self._access.record(self.scope, self.status, stage="response-started")
            elif _is_large_json(headers):
                self._send = with_compression(self.scope, self._send)
        elif message["type"] == "http.response.body":
            if not self.is_stream:
                self.body = b"" if message.get("more_body") else message["body"]
            if message.get("more_body"):
                # Downloads are checked too. A revoked stream sends an empty chunk for this check.
                await self._recheck_access()
        await self._send(message)

    async def send_from_mount(self, message: Message) -> None:
        """Send a message of a mounted application, with the headers of all responses."""
        if message["type"] == "http.response.start":
            message["headers"] = [*message["headers"], *self._headers]
        await self._send(message)

    async def _recheck_access(self) -> None:
        if self._is_revoked:
            return
        try:
            await self._access.recheck(self.scope)
        except DecubeError:
            self._is_revoked = True
            raise


class HostValidator:
    """Validates the `Host` header, and caches accepted values.

    HTTP/1.1 requires exactly one (RFC 9112, 3.2). On a loopback listener it must also be a loopback
    name, against DNS rebinding: a web page can let its own name resolve to 127.0.0.1, so that the
    browser treats this API as the page's origin, but `Host` still has the page's name. Other
    listeners accept all hosts, because only the operator knows their names.
    """

    def __init__(self, options: RestOptions) -> None:
        self._is_loopback = options.listen.is_loopback
        self._names = {
            "localhost",
            options.listen.host.lower(),
            *map(str.lower, options.allowed_hosts),
        }
        self._accepted: set[bytes] = set()

    def validate(self, host: bytes | None, http_version: str) -> None:
        """Raise `HttpError` for a missing, malformed or foreign host."""
        if host in self._accepted:
            return
        if host is None:
            if http_version == "1.0":
                return
            raise HttpError(_BAD_REQUEST, "invalid", "header host is missing", field="host")
        decoded = host.decode("latin-1")
        if not _HOST.fullmatch(host):
            message = f"header host {quoted(decoded)} is not a host with an optional port"
            raise HttpError(_BAD_REQUEST, "invalid", message, field="host")
        if self._is_loopback and host and not self._is_loopback_name(strip_port(decoded).lower()):
            raise HttpError(
                _MISDIRECTED_REQUEST,
                "wrong_host",
                f"host {quoted(decoded)} is not a name of this API: a listener on loopback accepts "
                "localhost, loopback addresses and the names in api.rest.allowed_hosts",
            )
        if len(self._accepted) < _ACCEPTED_MAX:
            self._accepted.add(host)

    def _is_loopback_name(self, name: str) -> bool:
        return name in self._names or name.endswith(".localhost") or Address(name, 0).is_loopback


class RestMetrics:
    """Request counts and durations."""

    def __init__(self, registry: CollectorRegistry) -> None:
        labels = ("status", "method", "route")
        requests = Counter("decube_http_requests", "Completed requests", labels, registry=registry)
        durations = Histogram(
            "decube_http_request_duration_seconds",
            "Time from a request's headers to the end of its response, watches left out",
            ("method", "route"),
            buckets=_BUCKETS_S,
            registry=registry,
        )
        self._requests, self._durations = cache(requests.labels), cache(durations.labels)

    def count(self, scope: Scope, status: int, duration_s: float | None) -> None:
        """Count one request, and its duration if there is one."""
        method = scope["method"]
        # The router adds the template of the route, like "/api/v1/pods/{name}".
        route = scope.get("path_template") or _NO_ROUTE
        self._requests(status, method if method in _METHODS else "other", route).inc()
        if duration_s is not None and method in _METHODS:
            self._durations(method, route).observe(duration_s)
