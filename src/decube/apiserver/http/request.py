"""An HTTP request to the Kubernetes API: its headers, query and body, and its per-request state."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl

from decube.apiserver.http.content import prefers_protobuf_partial_object_metadata
from decube.apiserver.http.request_info import ResourceRequest, parse_query
from decube.kit.http.decompression import ExpandsTooMuchError, decompress
from decube.kit.text import GO_TRUE_SPELLINGS
from decube.kube.errors import StatusError, bad_request
from decube.kube.schema.protobuf import MEDIA_TYPE
from decube.serving.rest.transport.connection import requested_upgrade

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Mapping

    from decube.access.users import User
    from decube.registry.options import WriteOptions
    from decube.serving.open_streams import Permit
    from decube.serving.rest.asgi import Receive, Scope


_BODY_BYTES_MAX: Final = 3 * 1024 * 1024
_PROTOBUF_MEDIA_TYPES: Final = (MEDIA_TYPE.encode(), f"{MEDIA_TYPE};stream=watch".encode())
_OPAQUE_SUBRESOURCES: Final = ("log", "proxy")
_DEPRECATION_WARNINGS: Final = {
    "componentstatuses": "v1 ComponentStatus is deprecated in v1.19+",
    "endpoints": "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice",
}


class ApiRequest:
    """An HTTP request to the Kubernetes API, with the results of authentication and routing."""

    def __init__(self, scope: Scope, receive: Receive) -> None:
        self.scope = scope
        self.method: str = scope["method"]
        self.path = scope["raw_path"].decode("latin-1").partition("?")[0]
        self.query = parse_query(scope["query_string"])
        self.upgrade = requested_upgrade(scope)
        """The protocol to which the client wants to switch, such as `websocket`, or ""."""
        self.is_websocket = self.upgrade.lower() == "websocket"
        self.user: User | None = None
        """The effective user, set by authentication."""
        self.impersonator: User | None = None
        """The authenticated user, if it impersonates `user`."""
        self.object_name = ""
        """The name of the object for the audit log, if the path lacks it."""
        self.audited_details = ""
        """The `reason` in the audit log, unless the request fails."""
        self.target: ResourceRequest | None = None
        """The resource and verb, set after authentication. None for a non-resource URL."""
        self.audited_target: ResourceRequest | None = None
        """The object and verb for the audit log, if one of DeCube's own paths acts on an object."""
        self.required_targets: tuple[ResourceRequest, ...] = ()
        """What one of DeCube's own paths has authorized, to check it again while a stream runs."""
        self.flow_control_headers: tuple[tuple[bytes, bytes], ...] = ()
        """The response headers that name its FlowSchema and priority level."""
        self.seat_releaser: Callable[[], None] | None = None
        """Set while the request occupies a seat of its priority level."""
        self.new_permit: Callable[[ApiRequest], Permit] | None = None
        """Set by whoever has accepted its credential, to check that again while a stream runs."""
        self.reauthorize_parts: Callable[[], None] | None = None
        """Set by a stream of several watches, to end those that the user may no longer have."""
        self.write_options: WriteOptions | None = None
        self.content = b""
        """The body of a write, once it was read."""
        self.failure_reason = ""
        """Why the request failed, for the audit log."""
        # Holds only the last value of a repeated header.
        self._headers_by_name = dict(scope["headers"])
        self._cleanup: ExitStack | None = None
        self.receive = receive

    @property
    def cleanup_callbacks(self) -> ExitStack:
        """The callbacks to run once the response is sent. Lazy, since most requests have none."""
        if self._cleanup is None:
            self._cleanup = ExitStack()
        return self._cleanup

    def release_seat(self) -> None:
        """Release the request's API Priority and Fairness seat, if it holds one."""
        if (release := self.seat_releaser) is not None:
            self.seat_releaser = None
            release()

    def close(self) -> None:
        """Release the request's seat and run its cleanup callbacks, after its response."""
        if self.seat_releaser is not None:
            self.release_seat()
        if self._cleanup is not None:
            self._cleanup.close()

    @property
    def server_address(self) -> str:
        """The address at which the client reached the server."""
        if (server := self.scope["server"]) is None:
            return ""
        host, port = server
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    @property
    def path_with_url_prefix(self) -> str:
        """The full URL path, with any prefix that the API is served under, like `/kubernetes`."""
        return f"{self.scope.get('root_path', '')}{self.path}"

    @property
    def responds_in_protobuf(self) -> bool:
        """Whether `Accept` prefers protobuf, and the requested resource supports it."""
        if (target := self.target) is None or self.upgrade:
            return False
        preferred = self._headers_by_name.get(b"accept", b"").partition(b",")[0].strip()
        if preferred in _PROTOBUF_MEDIA_TYPES:
            return target.kind.custom is None and target.subresource not in _OPAQUE_SUBRESOURCES
        # The metadata of a single object is always JSON, which a metadata client also accepts.
        is_collection_read = target.verb in ("list", "watch") and not target.subresource
        return is_collection_read and prefers_protobuf_partial_object_metadata(
            self.header(b"accept")
        )

    @property
    def wants_indented_json(self) -> bool:
        """Whether a person reads the response, like `isPrettyPrint`. Browsers indent themselves."""
        if pretty := self.query.get("pretty"):
            return pretty in GO_TRUE_SPELLINGS  # Stricter than `get_bool`.
        user_agent: bytes = self._headers_by_name.get(b"user-agent", b"")
        return user_agent.startswith((b"curl", b"Wget"))

    def replace_headers(self, headers: Mapping[bytes, bytes]) -> None:
        """Set headers, replacing all their previous values."""
        kept = [field for field in self.scope["headers"] if field[0] not in headers]
        self.scope["headers"] = [*kept, *headers.items()]
        self._headers_by_name.update(headers)

    def header(self, name: bytes) -> str:
        """Return the value of a header, with repeated ones joined by commas, or ""."""
        if len(self._headers_by_name) < len(self.scope["headers"]):
            return ", ".join(self.header_values(name))
        value: bytes = self._headers_by_name.get(name, b"")
        return value.decode("latin-1")

    def has_any_header(self, names: frozenset[bytes]) -> bool:
        """Return whether the request has any of the named headers."""
        return not names.isdisjoint(self._headers_by_name)

    def header_values(self, name: bytes) -> list[str]:
        """Return all values of a header field."""
        return [value.decode("latin-1") for field, value in self.scope["headers"] if field == name]

    def query_values(self, name: str) -> list[str]:
        """Return all values of a query parameter that can be repeated."""
        pairs = parse_qsl(self.scope["query_string"].decode("latin-1"), keep_blank_values=True)
        return [value for field, value in pairs if field == name]

    @property
    def user_name(self) -> str:
        """The name of the effective user, "" before authentication."""
        return self.user.name if self.user is not None else ""

    @property
    def warnings(self) -> list[str]:
        """The messages for the `Warning` headers of the response, including an error response."""
        of_write = [] if self.write_options is None else self.write_options.warnings
        if self.target is None:
            return of_write
        kind = self.target.kind
        deprecation = (
            _DEPRECATION_WARNINGS.get(kind.group_resource)
            if kind.custom is None
            else kind.custom.deprecation_warning
        )
        return [deprecation, *of_write] if deprecation else of_write

    async def body_chunks(self) -> AsyncIterator[bytes]:
        """Yield the body as it arrives. Raises `StatusError` if it is cut off."""
        while (message := await self.receive())["type"] == "http.request":
            yield message.get("body", b"")
            if not message.get("more_body"):
                return
        raise bad_request("the request ended before its body")

    async def read_body(self, bytes_max: int = _BODY_BYTES_MAX) -> bytes:
        """Read the whole body. Raises `StatusError` if it is cut off or is too large."""
        content = bytearray()
        while True:
            message = await self.receive()
            if message["type"] != "http.request":
                # Without its body, a DELETE would lose `dryRun` and its preconditions.
                raise bad_request("the request ended before its body")
            chunk: bytes = message.get("body", b"")
            if len(content) + len(chunk) > bytes_max:
                detail = f"the body has more than {bytes_max} bytes"
                raise StatusError("RequestEntityTooLarge", detail)
            if not message.get("more_body"):
                return bytes(content) + chunk if content else chunk
            content += chunk

    async def read_decompressed_body(self, bytes_max: int = _BODY_BYTES_MAX) -> bytes:
        """Like `read_body`, for a body that may have `Content-Encoding: gzip`, as agents send."""
        body = await self.read_body(bytes_max)
        if self.header(b"content-encoding").lower() != "gzip":
            return body
        try:
            return decompress(body, bytes_max)
        except ExpandsTooMuchError as error:
            raise StatusError("RequestEntityTooLarge", f"the body {error}") from error
        except ValueError as error:
            raise bad_request(f"the body {error}") from error
