"""The ASGI application of the Kubernetes API: errors become answers, and watches stay open."""

from __future__ import annotations

from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final, cast

import structlog

from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Denied, Exhausted, Invalid, Unauthenticated, mapping_of
from decube.parts.orchestrator.apiserver.answers import (
    Answer,
    Pieces,
    Stream,
    error_event,
    refusal,
    warning_headers,
)
from decube.parts.orchestrator.apiserver.incoming import Incoming
from decube.parts.orchestrator.apiserver.request_metrics import RequestMetrics
from decube.parts.orchestrator.model.errors import StatusError
from decube.serving.open_streams import OpenStreams
from decube.serving.rest.streams import interruptible, until_stream_ends
from decube.serving.rest.transport.connection import (
    abort_connection,
    is_disconnected,
    respond_in_one_write,
)
from decube.store.limits import QUOTA

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable

    from litestar.types import Scope as LitestarScope

    from decube.parts.orchestrator.apiserver.answers import Headers
    from decube.parts.orchestrator.apiserver.auditing import Auditing, RequestAudit
    from decube.parts.orchestrator.apiserver.routes import Routes
    from decube.serving.open_streams import Revocation
    from decube.serving.rest.streams import Drain

    Scope = dict[str, Any]
    Receive = Callable[[], Awaitable[dict[str, Any]]]
    Send = Callable[[dict[str, Any]], Awaitable[None]]

_OK, _INTERNAL = 200, 500
_START: Final = "http.response.start"
_BODY: Final = "http.response.body"
_CHUNKED: Final = ((b"content-type", b"application/json"), (b"transfer-encoding", b"chunked"))
_FULL_STORE_HINT: Final = (
    "delete objects with kubectl, then run `decube kv compact --physical` and "
    "`decube kv alarm disarm`"
)
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.kubernetes")


class KubernetesApi:
    """Serves requests. `drain` ends the watches; `streams` has to run, and ends revoked ones."""

    def __init__(self, routes: Routes, auditing: Auditing, drain: Drain) -> None:
        self._routes = routes
        self._auditing = auditing
        self._drain = drain
        self.metrics = RequestMetrics(_CLOCK)
        self.streams = OpenStreams(_CLOCK)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        began_s = _CLOCK.monotonic_s()
        request = Incoming(scope, receive)
        audit = self._auditing.begin(request, began_s)
        try:
            answer = await self._answer(request, audit)
            if isinstance(answer, Answer):
                await _send_answer(answer, audit.respond(answer), scope, send)
                if request.target is not None:
                    self.metrics.count(request.target, answer.status, began_s)
                return
            if request.target is not None:
                running = self.metrics.running(request.target, _OK, began_s)
                request.at_end.enter_context(running)
            revocation = self.streams.add(self._routes.access.permit_of(request))
            request.at_end.callback(revocation.cancel)
            if isinstance(answer, Pieces) and answer.is_endless:
                await self._send_endless(request, answer.content, revocation, audit.stream(send))
            else:
                observed = audit.stream(send, is_long_running=isinstance(answer, Stream))
                await _send_long(answer, revocation, scope, observed)
            if revocation.done():
                audit.reason = revocation.result().message
            if is_disconnected(cast("LitestarScope", scope)):
                await _left(receive)
        finally:
            request.end()
            audit.end()

    async def _answer(self, request: Incoming, audit: RequestAudit) -> Answer | Pieces | Stream:
        try:
            return await self._routes.answer(request)
        except StatusError as error:
            failure = error
        except DecubeError as error:
            failure = _translated(error)
        except Exception:  # noqa: BLE001 - the root of all requests
            _log.exception("a request failed", path=request.path)
            failure = StatusError("InternalError", "the server could not serve the request")
        audit.reason = failure.message
        return refusal(failure)

    async def _send_endless(
        self, request: Incoming, lines: AsyncGenerator[bytes], revocation: Revocation, send: Send
    ) -> None:
        """Send lines until the client leaves or loses its access, or the server stops."""
        await send({"type": _START, "status": _OK, "headers": [*_CHUNKED]})
        try:
            with until_stream_ends(cast("LitestarScope", request.scope), self._drain, revocation):
                async with aclosing(lines):
                    async for text in lines:
                        if text:
                            await send({"type": _BODY, "body": text, "more_body": True})
                        del text  # an idle watch keeps nothing
        except Exception:  # noqa: BLE001 - the status has been sent
            _log.exception("a watch failed", path=request.path)
        is_revoked_watch = revocation.done() and request.target is not None
        last = error_event(_revoked(revocation.result())) if is_revoked_watch else b""
        await send({"type": _BODY, "body": last})


async def _send_answer(answer: Answer, headers: Headers, scope: Scope, send: Send) -> None:
    status, body = answer.status, answer.body
    if not respond_in_one_write(cast("LitestarScope", scope), status, headers, body):
        await send({"type": _START, "status": status, "headers": headers})
        await send({"type": _BODY, "body": body})


async def _send_long(
    answer: Pieces | Stream, revocation: Revocation, scope: Scope, send: Send
) -> None:
    """Send a large list, or run a stream. If it fails or is revoked, close the connection."""
    is_complete = False
    with interruptible() as end:
        revocation.add_done_callback(lambda _: end())
        if isinstance(answer, Stream):
            await answer.run(scope, send)
            return
        headers = [*_CHUNKED, *warning_headers(answer.warnings)]
        await send({"type": _START, "status": _OK, "headers": headers})
        is_complete = await _send_all(answer.content, scope, send)
    if is_complete:
        await send({"type": _BODY, "body": b""})
    else:
        abort_connection(cast("LitestarScope", scope))


async def _send_all(pieces: AsyncGenerator[bytes], scope: Scope, send: Send) -> bool:
    """Send a long answer. Return whether it is complete."""
    try:
        async with aclosing(pieces):
            async for piece in pieces:
                await send({"type": _BODY, "body": piece, "more_body": True})
                if is_disconnected(cast("LitestarScope", scope)):
                    return True
    except (StatusError, DecubeError) as error:
        _log.warning("a list cannot be completed", path=scope["path"], error=error.message)
        return False
    except Exception:  # noqa: BLE001 - the status has been sent
        _log.exception("a list failed", path=scope["path"])
        return False
    return True


def _translated(error: DecubeError) -> StatusError:
    """Return the refusal for an error of the store."""
    if isinstance(error, Invalid):
        return StatusError("BadRequest", error.message)
    if error.details.get("reason") == QUOTA:
        # Without Retry-After: clients would repeat the request, and waiting does not help.
        return StatusError("InternalError", f"{error.message}: {_FULL_STORE_HINT}")
    if isinstance(error, Exhausted):
        return StatusError("TooManyRequests", error.message, retryAfterSeconds=1)
    code = mapping_of(error).http_status
    return StatusError(
        "InternalError" if code == _INTERNAL else "ServiceUnavailable", error.message
    )


def _revoked(reason: DecubeError) -> StatusError:
    """Return the refusal that ends a watch."""
    if isinstance(reason, Unauthenticated):
        return StatusError("Unauthorized", reason.message)
    if isinstance(reason, Denied):
        return StatusError("Forbidden", reason.message)
    return _translated(reason)


async def _left(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass
