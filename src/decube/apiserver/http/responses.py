"""The responses that handlers return: complete, chunked, or relayed from an agent."""

from __future__ import annotations

import hashlib
import zlib
from typing import TYPE_CHECKING, Any, Final, NamedTuple, override

import msgspec

from decube.kit.http.negotiation import GZIP_WINDOW_BITS
from decube.kit.offload import estimate_json_cost
from decube.kube.errors import StatusError
from decube.kube.schema import protobuf
from decube.registry.cache.watch_cache import encode_watch_frame
from decube.registry.options import WARNINGS_MAX
from decube.registry.storage.rows import is_encoded_in_api_version, stored_object_to_response_json
from decube.serving.rest.compression import DESCRIBE_EXACT_BYTES

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.serving.rest.asgi import Scope, Send

    Headers = list[tuple[bytes, bytes]]

_JSON: Final = b"application/json"
_PROTOBUF: Final = protobuf.MEDIA_TYPE.encode()
_NOT_MODIFIED: Final = 304
REVALIDATE: Final = "no-cache, private"
"""The `Cache-Control` of a document that can change at any time."""
NO_SHARED_CACHING: Final = (b"cache-control", REVALIDATE.encode())
"""The default of all responses, so that a caching proxy gives no Secret to another user."""
_WARNINGS_CHARACTERS_MAX: Final = 4096
_WARNING_CHARACTERS_MAX: Final = 256
_INDENTED_VALUES_MAX: Final = 50_000
"""Each deeply nested value needs hundreds of spaces."""


class Response:
    """An HTTP response whose whole body is in memory. Never shared: sending it may change it."""

    __slots__ = ("body", "headers", "status")

    def __init__(
        self, status: int, body: bytes, content_type: bytes = _JSON, headers: Headers | None = None
    ) -> None:
        self.status = status
        self.body = body
        length = b"content-length", b"%d" % len(body)
        self.headers = [(b"content-type", content_type), length, NO_SHARED_CACHING]
        if headers:
            self.headers += headers

    def convert_to_protobuf(self) -> None:
        """Re-encode the JSON body as protobuf, if its kind has a protobuf encoding."""
        if self.headers[0][1] != _JSON:
            return
        if (body := protobuf.object_to_protobuf(self.body)) is not None:
            self._replace_body(body, _PROTOBUF)

    def indent(self) -> None:
        """Indent the body, if it is JSON and no header depends on its exact bytes."""
        if any(name in DESCRIBE_EXACT_BYTES for name, _ in self.headers):
            return
        if self.body and self.headers[0][1] == _JSON:
            self._replace_body(indent_json(self.body), _JSON)

    def _replace_body(self, body: bytes, content_type: bytes) -> None:
        self.body = body
        self.headers[:2] = (b"content-type", content_type), (b"content-length", b"%d" % len(body))


class RelayedResponse(Response):
    """A response whose body may be any user's file, as from an extension API server."""

    __slots__ = ()

    @override
    def indent(self) -> None:
        """Leave the body as it is. Its server has seen the same request."""


class ChunkedResponse(NamedTuple):
    """An HTTP response that is streamed in chunks. `is_endless` is true for watches."""

    content: AsyncGenerator[bytes]
    is_endless: bool = False
    warnings: Sequence[str] = ()
    is_protobuf: bool = False


class HijackedResponse(NamedTuple):
    """A response whose `run` callback takes over the connection, like Go's `http.Hijacker`."""

    run: Callable[[Scope, Send], Awaitable[None]]
    is_endless: bool = False
    """Whether a shutdown aborts it at once, instead of waiting for its end."""


def json_response(value: Any, status: int = 200) -> Response:  # noqa: ANN401 - any JSON
    """Return a response with a JSON body."""
    return Response(status, msgspec.json.encode(value))


def gzip_response(body: bytes, content_type: bytes) -> Response:
    """Return a response with the body compressed."""
    body = zlib.compress(body, zlib.Z_BEST_SPEED, GZIP_WINDOW_BITS)
    return Response(200, body, content_type, [(b"content-encoding", b"gzip")])


def indent_json(text: bytes) -> bytes:
    """Indent JSON like kube-apiserver's `PrettySerializer`, unless it has very many values."""
    if estimate_json_cost(text) > _INDENTED_VALUES_MAX:
        return text
    return msgspec.json.format(text, indent=2)


def compute_etag(content: bytes) -> str:
    """Return an `ETag`, without its quotes, that identifies some content."""
    return hashlib.sha256(content).hexdigest()


def etag_conditional_response(
    if_none_match: str, tag: str, cache_control: str, build: Callable[[], Response]
) -> Response:
    """Build a document and add caching headers, or return 304 if the client already has it."""
    etag = f'"{tag}"'
    response = Response(_NOT_MODIFIED, b"") if etag in if_none_match else build()
    response.headers.remove(NO_SHARED_CACHING)
    if response.status == _NOT_MODIFIED:
        response.headers.clear()  # A cache would store them in place of the document's own.
    response.headers += (
        (b"etag", etag.encode()),
        (b"vary", b"Accept, Accept-Encoding"),
        (b"cache-control", cache_control.encode()),
    )
    return response


def written_object_response(
    kind: ResourceKind, obj: Object, stored_json: bytes, status: int = 200
) -> Response:
    """Return the response to a write. It reuses the stored JSON if that needs no conversion."""
    if kind.custom is not None or not is_encoded_in_api_version(kind, stored_json):
        return json_response(obj, status)
    revision = int(obj["metadata"]["resourceVersion"])
    return Response(status, stored_object_to_response_json(kind, stored_json, revision))


def error_response(error: StatusError) -> Response:
    """Return the `Status` response for an error, with `Retry-After` if the error has a delay."""
    response = json_response(error.status(), error.code)
    if (wait_s := error.details.get("retryAfterSeconds")) is not None:
        response.headers.append((b"retry-after", b"%d" % wait_s))
    return response


def encode_watch_event(event_type: str, obj: object, *, is_protobuf: bool) -> bytes:
    """Return a watch event as a JSON line or a protobuf frame."""
    return encode_watch_frame(event_type, msgspec.json.encode(obj), is_protobuf=is_protobuf)


def encode_watch_error_event(error: StatusError, *, is_protobuf: bool = False) -> bytes:
    """Return the `ERROR` event that ends a failed watch."""
    return encode_watch_event("ERROR", error.status(), is_protobuf=is_protobuf)


def add_warning_headers(response: Response, warnings: Iterable[str]) -> Response:
    """Add `Warning` headers to a response, and return it."""
    response.headers += warning_headers(warnings)
    return response


def with_warning_headers(
    response: Response | ChunkedResponse | HijackedResponse, warnings: Sequence[str]
) -> Response | ChunkedResponse | HijackedResponse:
    """Return the response with `Warning` headers added, unless it hijacks the connection."""
    if isinstance(response, ChunkedResponse):
        return response._replace(warnings=[*warnings, *response.warnings])
    return add_warning_headers(response, warnings) if isinstance(response, Response) else response


def warning_headers(warnings: Iterable[str]) -> Headers:
    """Return `Warning` headers. As in Kubernetes, they are truncated if their total is too long."""
    headers: Headers = []
    messages, remaining = list(dict.fromkeys(warnings))[:WARNINGS_MAX], _WARNINGS_CHARACTERS_MAX
    if sum(map(len, messages)) > remaining:
        messages = [message[:_WARNING_CHARACTERS_MAX] for message in messages]
    for warning in messages:
        if remaining <= 0:
            break
        remaining -= len(warning)
        escaped = warning.replace("\\", "\\\\").replace('"', '\\"')
        if not escaped.isprintable():
            escaped = "".join(
                character if character.isprintable() else "?" for character in escaped
            )
        headers.append((b"warning", f'299 - "{escaped}"'.encode()))
    return headers


def success_status() -> Object:
    """Return the `Status` object of a successful request."""
    return {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"}


def path_not_found_error() -> StatusError:
    """Return the error for a URL that the API does not serve."""
    return StatusError("NotFound", "the server could not find the requested resource")
