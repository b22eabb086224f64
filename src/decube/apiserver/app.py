"""The ASGI application of the Kubernetes API: sends responses, maps errors, and audits."""

from __future__ import annotations

from contextlib import aclosing, nullcontext
from typing import TYPE_CHECKING, Final

import structlog

from decube.apiserver.http.request import ApiRequest
from decube.apiserver.http.responses import (
    NO_SHARED_CACHING,
    ChunkedResponse,
    HijackedResponse,
    RelayedResponse,
    Response,
    encode_watch_error_event,
    error_response,
    warning_headers,
    with_warning_headers,
)
from decube.apiserver.http.websockets import wrap_send_for_websocket_watch
from decube.apiserver.request_metrics import RequestMetrics
from decube.kit.clock import SystemClock
from decube.kit.errors import (
    DecubeError,
    Denied,
    Exhausted,
    Internal,
    Invalid,
    Unauthenticated,
    status_codes_for_error,
)
from decube.kit.offload import offload
from decube.kube.errors import StatusError
from decube.kube.schema.protobuf import MEDIA_TYPE
from decube.serving.open_streams import OpenStreams, Permit, Revocation
from decube.serving.rest.compression import UNCOMPRESSED_BYTES_MAX, with_compression
from decube.serving.rest.streams import Drain, interruptible, until_stream_ends, wait_for_disconnect
from decube.serving.rest.transport.connection import (
    abort_connection,
    hold_memory,
    is_disconnected,
    respond_in_one_write,
)
from decube.store.types import QUOTA

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator

    from prometheus_client import CollectorRegistry

    from decube.apiserver.audit import Auditor, RequestAuditContext
    from decube.apiserver.http.responses import Headers
    from decube.apiserver.router import Router
    from decube.serving.rest.asgi import Receive, Scope, Send


_OK, _INTERNAL = 200, 500
_SLICE_BYTES: Final = UNCOMPRESSED_BYTES_MAX
_PROTOBUF_BYTES_PER_UNIT: Final = 200
"""For `kit.offload`: the conversion releases the GIL, so a thread pays from about 1 ms on."""
_START: Final = "http.response.start"
_BODY: Final = "http.response.body"
_STREAMED: Final = ((b"transfer-encoding", b"chunked"), NO_SHARED_CACHING)
_CHUNKED: Final = ((b"content-type", b"application/json"), *_STREAMED)
_PROTOBUF_WATCH: Final = ((b"content-type", f"{MEDIA_TYPE};stream=watch".encode()), *_STREAMED)
_FULL_STORE_HINT: Final = (
    "delete objects with kubectl: writes continue when there is room. An external etcd also needs "
    "`decube kv compact --physical`, `etcdctl defrag` and `decube kv alarm disarm`"
)
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.kubernetes")


class KubernetesApi:
    """The Kubernetes API as an ASGI application. Ends watches on shutdown or loss of access."""

    def __init__(self, router: Router, auditor: Auditor, drain: Drain) -> None:
        self._router = router
        self._auditor = auditor
        self._drain = drain
        self._metrics = RequestMetrics(_CLOCK)
        caches = router.watch_caches
        caches.on_sweep.append(lambda: self._metrics.drop_series_of_deleted_kinds(caches.catalogue))
        self.streams = OpenStreams(_CLOCK)

    def register_and_serve_metrics(self, registry: CollectorRegistry) -> None:
        """Add the request metrics to a Prometheus registry, and expose it at `/metrics`."""
        self._metrics.register_with(registry)
        self._router.prometheus.registry = registry

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        started_s = _CLOCK.monotonic_s()
        request = ApiRequest(scope, receive)
        audit = self._auditor.begin_request_audit(request, started_s)
        try:
            try:
                response = await self._router.route(request)
            except Exception as error:  # noqa: BLE001 - the root of all requests
                response = _exception_to_status_response(request, error)
            if warnings := request.warnings:
                response = with_warning_headers(response, warnings)
            if not isinstance(response, Response):
                await self._stream_with_audit_and_metrics(request, response, audit, send, started_s)
                if is_disconnected(scope):
                    await wait_for_disconnect(receive)
                return
            added_headers = request.flow_control_headers
            if audit is not None:
                audit.remember_response_for_audit(response)
                added_headers = (audit.header, *added_headers)
            await _encode_as_requested(request, response)
            request.release_seat()
            status, body = response.status, response.body
            headers = [*response.headers, *added_headers]
            if len(body) > UNCOMPRESSED_BYTES_MAX and not isinstance(response, RelayedResponse):
                send = with_compression(scope, send)
            if len(body) > _SLICE_BYTES or not respond_in_one_write(scope, status, headers, body):
                hold_memory(scope, len(body))
                await _send_body_with_backpressure(status, headers, body, send)
            if request.target is not None:
                self._metrics.record_request(request.target, status, started_s)
        finally:
            request.close()
            if audit is not None:
                audit.log_response_complete()

    async def _stream_with_audit_and_metrics(
        self,
        request: ApiRequest,
        response: ChunkedResponse | HijackedResponse,
        audit: RequestAuditContext | None,
        send: Send,
        started_s: float,
    ) -> None:
        """Stream a chunked or hijacked response, and end it if the user's access is revoked."""
        is_long_running = isinstance(response, HijackedResponse) or response.is_endless
        if is_long_running:
            request.release_seat()  # Only a list works while it is sent.
        if request.target is not None:
            running = self._metrics.track_streamed_request(request.target, _OK, started_s)
            request.cleanup_callbacks.enter_context(running)
        revocation = self.streams.add(_permit_of(request))
        request.cleanup_callbacks.callback(revocation.cancel)
        if audit is not None:
            send = audit.wrap_send_for_audit(send, is_long_running=is_long_running)
        if isinstance(response, ChunkedResponse) and response.is_endless:
            send = wrap_send_for_websocket_watch(request, send)
            await self._stream_watch_response(request, response, revocation, send)
        else:
            await _send_chunked_or_hijacked_response(
                response, revocation, self._drain, request, send
            )
        if revocation.done():
            request.failure_reason = revocation.result().message

    async def _stream_watch_response(
        self, request: ApiRequest, watch: ChunkedResponse, revocation: Revocation, send: Send
    ) -> None:
        """Stream watch events until disconnection, loss of access or server shutdown."""
        framing = _PROTOBUF_WATCH if watch.is_protobuf else _CHUNKED
        headers = [*framing, *warning_headers(request.warnings), *request.flow_control_headers]
        await send({"type": _START, "status": _OK, "headers": headers})
        try:
            with until_stream_ends(request.scope, self._drain, revocation):
                async with aclosing(watch.content) as lines:
                    async for line in lines:
                        if line:
                            await send({"type": _BODY, "body": line, "more_body": True})
                        del line  # An idle watch must not hold on to its last event.
        except Exception:  # noqa: BLE001 - the status has been sent
            _log.exception("a watch failed", path=request.path)
        last = b""
        if revocation.done() and request.target is not None:
            error = _access_revoked_error(revocation.result())
            last = encode_watch_error_event(error, is_protobuf=watch.is_protobuf)
        await send({"type": _BODY, "body": last})


def _permit_of(request: ApiRequest) -> Permit:
    """Return the check of a stream. There is no default, which could misjudge a new credential."""
    if request.new_permit is None:
        raise Internal(f"the handler of {request.path} streams without a check of its credential")
    return request.new_permit(request)


def _exception_to_status_response(request: ApiRequest, error: Exception) -> Response:
    """Return the response for the exception that is being handled, and log an unexpected one."""
    if isinstance(error, StatusError):
        failure = error
    elif isinstance(error, DecubeError):
        failure = _to_status_error(error)
    else:
        _log.exception("a request failed", path=request.path)
        failure = StatusError("InternalError", "the server could not serve the request")
    request.failure_reason = failure.message
    return error_response(failure)


async def _encode_as_requested(request: ApiRequest, response: Response) -> None:
    """Convert a response from compact JSON to protobuf or indented JSON, if the client wants it."""
    if request.responds_in_protobuf:
        await offload(len(response.body) // _PROTOBUF_BYTES_PER_UNIT, response.convert_to_protobuf)
    elif request.wants_indented_json:
        response.indent()


async def _send_body_with_backpressure(
    status: int, headers: Headers, body: bytes, send: Send
) -> None:
    await send({"type": _START, "status": status, "headers": headers})
    # `send` waits for a slow client, so the request counts against its user's limits until then.
    for start in range(0, len(body), _SLICE_BYTES):
        await send({"type": _BODY, "body": body[start : start + _SLICE_BYTES], "more_body": True})
    await send({"type": _BODY, "body": b""})


async def _send_chunked_or_hijacked_response(
    response: ChunkedResponse | HijackedResponse,
    revocation: Revocation,
    drain: Drain,
    request: ApiRequest,
    send: Send,
) -> None:
    """Send a chunked or hijacked response. Abort it on an error or when access is revoked."""
    scope, is_complete = request.scope, False
    with interruptible() as end:
        revocation.add_done_callback(lambda _: end())
        if isinstance(response, HijackedResponse):
            with drain.calls(end) if response.is_endless else nullcontext():
                await response.run(scope, send)
            return
        send = with_compression(scope, send)
        headers = [*_CHUNKED, *warning_headers(response.warnings), *request.flow_control_headers]
        await send({"type": _START, "status": _OK, "headers": headers})
        is_complete = await _send_chunked_body(response.content, scope, send)
    if is_complete:
        await send({"type": _BODY, "body": b""})
    else:
        abort_connection(scope)


async def _send_chunked_body(chunks: AsyncGenerator[bytes], scope: Scope, send: Send) -> bool:
    """Send all chunks of a response. Return False if producing them failed."""
    try:
        async with aclosing(chunks):
            async for chunk in chunks:
                hold_memory(scope, len(chunk))
                await send({"type": _BODY, "body": chunk, "more_body": True})
                if is_disconnected(scope):
                    return True
    except (StatusError, DecubeError) as error:
        _log.warning("a list cannot be completed", path=scope["path"], error=error.message)
        return False
    except Exception:  # noqa: BLE001 - the status has been sent
        _log.exception("a list failed", path=scope["path"])
        return False
    return True


def _to_status_error(error: DecubeError) -> StatusError:
    """Convert a `DecubeError`, such as a storage failure, to a Kubernetes `StatusError`."""
    if isinstance(error, Invalid):
        return StatusError("BadRequest", error.message)
    if error.details.get("reason") == QUOTA:
        # Without Retry-After: clients would repeat the request, and waiting does not help.
        return StatusError("InternalError", f"{error.message}: {_FULL_STORE_HINT}")
    if isinstance(error, Exhausted):
        return StatusError("TooManyRequests", error.message, retryAfterSeconds=1)
    code = status_codes_for_error(error).http_status
    return StatusError(
        "InternalError" if code == _INTERNAL else "ServiceUnavailable", error.message
    )


def _access_revoked_error(reason: DecubeError) -> StatusError:
    """Return the error that ends a watch once its user is no longer authenticated or authorized."""
    if isinstance(reason, Unauthenticated):
        return StatusError("Unauthorized", reason.message)
    if isinstance(reason, Denied):
        return StatusError("Forbidden", reason.message)
    return _to_status_error(reason)
