"""One extension API server: its availability, its discovery and OpenAPI, and a client for it.

Discovery and OpenAPI are served from what a background task has last read, so that a server that
hangs delays only the requests for its own resources.
"""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qs, quote, urlencode, urlsplit

import msgspec
import structlog

from decube.access.users import ADMINISTRATORS, User, groups_of_user
from decube.apiserver.aggregation.client import (
    ExtensionServerClient,
    ExtensionServerRequest,
    read_body,
)
from decube.kit.errors import Unavailable
from decube.kit.http.messages import is_success
from decube.kit.tasks import wait_for_any
from decube.kube.conditions import is_condition_true
from decube.kube.errors import CODES, Reason, StatusError
from decube.kube.kinds import ResourceKind
from decube.kube.metadata import name_of
from decube.registry.cache.aggregated_objects import AGGREGATED_KEY_PREFIX
from decube.registry.strategies.apiregistration import ApiPriority

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Mapping

    from decube.kit.clock import Clock
    from decube.kit.http.async_connections import Connection
    from decube.kube.api import APIService

_AGGREGATOR: Final = User(
    name="system:kube-aggregator", groups=groups_of_user([ADMINISTRATORS]), method="certificate"
)
_CONTROLLERS: Final = msgspec.structs.replace(_AGGREGATOR, name="system:kube-controller-manager")
_JSON: Final = "application/json"
_DISCOVERY_S_MAX: Final = 5.0
_REQUEST_S_MAX: Final = 15.0
_REFRESH_S: Final = 60.0
_RETRY_S: Final = 2.0
_BODY_BYTES_MAX: Final = 32 << 20
_REASONS: Final[Mapping[int, Reason]] = {code: reason for reason, code in CODES.items()}
_log = structlog.get_logger("decube.kubernetes")


class ApiResource(msgspec.Struct, frozen=True, rename="camel"):
    """An entry of an `APIResourceList`. A subresource has a name such as `flunders/status`."""

    name: str
    kind: str = ""
    namespaced: bool = False
    singular_name: str = ""
    group: str = ""
    version: str = ""
    verbs: tuple[str, ...] | None = None
    short_names: tuple[str, ...] | None = None
    categories: tuple[str, ...] | None = None


class _ApiResourceList(msgspec.Struct):
    resources: tuple[ApiResource, ...] | None = None


class _OpenApiV3DocumentUrl(msgspec.Struct):
    url: str = msgspec.field(name="serverRelativeURL")

    @property
    def hash(self) -> str:
        return quote(parse_qs(urlsplit(self.url).query).get("hash", [""])[0], safe="")


class _OpenApiV3Index(msgspec.Struct):
    paths: dict[str, _OpenApiV3DocumentUrl] = {}


class _OpenApiV2Document(msgspec.Struct):
    paths: dict[str, dict[str, msgspec.Raw]] = {}
    definitions: dict[str, dict[str, msgspec.Raw]] = {}
    parameters: dict[str, dict[str, msgspec.Raw]] = {}


class _StatusResponseBody(msgspec.Struct):
    message: str = ""
    details: dict[str, Any] = {}


class ExtensionServer:
    """The extension API server behind one APIService, with its discovery and OpenAPI data."""

    def __init__(
        self, api_service: APIService, client: ExtensionServerClient, clock: Clock
    ) -> None:
        self.name = name_of(api_service)
        self.group = api_service["spec"].get("group", "")
        self.version = api_service["spec"].get("version", "")
        self.api_version = f"{self.group}/{self.version}"
        self.client = client
        self.priority = ApiPriority(0, 0)
        self.is_available = False
        self.resources: tuple[ApiResource, ...] | None = None
        """What discovery has last listed. None until it has succeeded once."""
        self.openapi_v2 = b""
        """The OpenAPI v2 document as JSON, with only the paths of this group version."""
        self.openapi_v3_hash: str | None = None
        """None if the server has no OpenAPI v3 document for this group version."""
        self._clock = clock
        self._has_discovery_failed = True
        self._openapi_v2_etag = ""
        self._became_available = asyncio.Event()

    @property
    def is_discovery_current(self) -> bool:
        """Whether the server is available, and the last attempt to list its resources succeeded."""
        return self.is_available and not self._has_discovery_failed

    def update_from_api_service(self, api_service: APIService) -> None:
        """Update the priority and availability from a changed APIService."""
        spec, conditions = api_service["spec"], api_service.get("status", {}).get("conditions")
        self.priority = ApiPriority(
            spec.get("groupPriorityMinimum", 0), spec.get("versionPriority", 0)
        )
        was_available = self.is_available
        self.is_available = is_condition_true(conditions, "Available")
        if self.is_available and not was_available:
            self._became_available.set()

    def kinds_supporting_verbs(self, *verbs: str) -> list[ResourceKind]:
        """Return the last discovered kinds that support all of these verbs."""
        return [
            ResourceKind(
                group=self.group,
                version=self.version,
                resource=resource.name,
                kind=resource.kind,
                is_namespaced=resource.namespaced,
                verbs=resource.verbs,
                key_prefix=f"{AGGREGATED_KEY_PREFIX}{self.group}/{resource.name}/",
            )
            for resource in self.resources or ()
            if "/" not in resource.name and resource.verbs and set(verbs) <= set(resource.verbs)
        ]

    def group_version_path(self, *segments: str, **query: str) -> str:
        """Return the URL path `/apis/GROUP/VERSION/SEGMENTS?QUERY`, leaving out empty values."""
        # Users choose these names, and Go reads `%2F` as the start of a subresource.
        if any(segment in (".", "..") or "/" in segment for segment in segments):
            raise StatusError("BadRequest", "a name may not be '.' or '..', or contain '/'")
        encoded = (quote(segment, safe="*") for segment in (self.group, self.version, *segments))
        path = "/".join(("/apis", *filter(None, encoded)))
        parameters = urlencode({name: value for name, value in query.items() if value})
        return f"{path}?{parameters}" if parameters else path

    def object_path(self, resource: str, namespace: str, *rest: str, **query: str) -> str:
        """Return the URL path of a collection or an object. The namespace "" means all."""
        return self.group_version_path(
            "namespaces" if namespace else "", namespace, resource, *rest, **query
        )

    async def request_json[T](
        self, method: str, path: str, result: type[T], body: object = None, *, accept: str = _JSON
    ) -> T:
        """Send a request as `system:kube-controller-manager`, and decode the JSON response.

        The body of a PATCH is a JSON merge patch. Raises `StatusError`.
        """
        media_type = "application/merge-patch+json" if method == "PATCH" else _JSON
        headers = [("accept", accept), ("content-type", media_type)]
        content = b"" if body is None else msgspec.json.encode(body)
        request = ExtensionServerRequest(_CONTROLLERS, method, path, headers, content)
        async with self._open_successful_response(request) as response:
            document = await read_body(response, _BODY_BYTES_MAX, _REQUEST_S_MAX)
            return msgspec.json.decode(document, type=result)

    def watch(self, path: str, accept: str) -> AbstractAsyncContextManager[Connection]:
        """Open a watch as `system:kube-controller-manager`. Failures raise `StatusError`."""
        headers = [("accept", accept)]
        return self._open_successful_response(
            ExtensionServerRequest(_CONTROLLERS, "GET", path, headers, is_long_running=True)
        )

    async def refresh_discovery(self) -> None:
        """Read the server's list of resources. Raises `Unavailable`."""
        try:
            status, _, body = await self._fetch_json_document(self.group_version_path())
            if not is_success(status):
                raise Unavailable(f"bad status from {self.url}: {status}")  # noqa: TRY301
            self.resources = _decode_json_response(body, _ApiResourceList).resources or ()
        except Unavailable:
            self._has_discovery_failed = True
            self.client.close_idle_connections(0)
            raise
        self._has_discovery_failed = False

    @property
    def url(self) -> str:
        """The URL of the extension server's discovery document, for error messages."""
        target = self.client.target
        return f"https://{target.host}:{target.port}/apis/{self.api_version}"

    async def run(self) -> None:
        """Refresh the discovery and OpenAPI documents while the server is available."""
        while True:
            self._became_available.clear()
            self.client.close_idle_connections()
            if self.is_available:
                try:
                    await self.refresh_discovery()
                    await self._refresh_openapi_v3()
                    await self._refresh_openapi_v2()
                except Unavailable as error:
                    _log.debug("cannot read a document", api_service=self.name, error=error.message)
            is_failing = self.is_available and self._has_discovery_failed
            pause = self._clock.sleep(_RETRY_S if is_failing else _REFRESH_S)
            await wait_for_any(self._became_available.wait(), pause)

    async def _refresh_openapi_v3(self) -> None:
        status, _, body = await self._fetch_json_document("/openapi/v3")
        if status == HTTPStatus.NOT_FOUND:
            self.openapi_v3_hash = None
        elif is_success(status):
            link = _decode_json_response(body, _OpenApiV3Index).paths.get(
                f"apis/{self.api_version}"
            )
            self.openapi_v3_hash = None if link is None else link.hash

    async def _refresh_openapi_v2(self) -> None:
        status, etag, body = await self._fetch_json_document("/openapi/v2", self._openapi_v2_etag)
        if status == HTTPStatus.NOT_FOUND:
            self.openapi_v2, self._openapi_v2_etag = b"", ""
        elif is_success(status):
            document, prefix = (
                _decode_json_response(body, _OpenApiV2Document),
                f"{self.group_version_path()}/",
            )
            document.paths = {
                path: item for path, item in document.paths.items() if path.startswith(prefix)
            }
            encoded, self._openapi_v2_etag = msgspec.json.encode(document), etag
            if encoded != self.openapi_v2:
                self.openapi_v2 = encoded

    async def _fetch_json_document(self, path: str, etag: str = "") -> tuple[int, str, bytes]:
        """Return the status, `ETag` and body of a JSON document. Raises `Unavailable`."""
        headers = [("accept", _JSON), *([("if-none-match", etag)] if etag else [])]
        request = ExtensionServerRequest(_AGGREGATOR, "GET", path, headers)
        response = await self.client.send(request, _DISCOVERY_S_MAX)
        try:
            body = await read_body(response, _BODY_BYTES_MAX, _REQUEST_S_MAX)
            return response.status, response.header("etag"), body
        finally:
            self.client.release(response)

    @asynccontextmanager
    async def _open_successful_response(
        self, request: ExtensionServerRequest
    ) -> AsyncGenerator[Connection]:
        if not self.is_available:
            message = "the server is currently unable to handle the request"
            raise StatusError("ServiceUnavailable", f"{message}: {self.name} is not available")
        try:
            response = await self.client.send(request, _REQUEST_S_MAX)
            try:
                if not is_success(response.status):
                    body = await read_body(response, _BODY_BYTES_MAX, _REQUEST_S_MAX)
                    raise _status_error_from_response(response.status, body)
                yield response
            finally:
                self.client.release(response)
        except (Unavailable, TimeoutError, msgspec.DecodeError, UnicodeDecodeError) as error:
            cause = str(error) or "context deadline exceeded"
            raise StatusError("ServiceUnavailable", f"{self.name}: {cause}") from error


def _decode_json_response[T](body: bytes, document_type: type[T]) -> T:
    try:
        return msgspec.json.decode(body, type=document_type)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Unavailable(f"the response cannot be decoded: {error}") from error


def _status_error_from_response(code: int, body: bytes) -> StatusError:
    """Convert an extension API server's HTTP error response to a `StatusError`."""
    status = _StatusResponseBody()
    with suppress(msgspec.DecodeError, UnicodeDecodeError):
        status = msgspec.json.decode(body, type=_StatusResponseBody)
    message = status.message or f"the server responded with the status code {code}"
    reason = _REASONS.get(code, "InternalError")
    return StatusError(reason, message, name=status.details.get("name"))
