"""Reads, writes and watches the objects of a Kubernetes API server."""

from __future__ import annotations

import copy
import ssl
import zlib
from contextlib import asynccontextmanager
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, cast
from urllib.parse import urlencode

import msgspec

from decube.client.http_client import HttpClient, Request, Response, split_lines
from decube.client.kubernetes.errors import error_from_response, error_from_status
from decube.client.kubernetes.warning_headers import parse_warnings
from decube.kit.errors import Unavailable
from decube.kit.http.messages import is_success
from decube.kit.http.negotiation import GZIP_WINDOW_BITS

if TYPE_CHECKING:
    import builtins
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping

    from decube.client.destination import ServerAddress
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.client.kubernetes.multiplexer import WatchMultiplexer
    from decube.client.kubernetes.resource import TypedResource
    from decube.kit.http.async_connections import Streams

type WatchEvents[ObjectT] = list[tuple[str, ObjectT]]
"""A batch of watch events, each as its type (`ADDED`, `BOOKMARK`...) and its object."""
_JSON: Final = "application/json"
_MERGE_PATCH: Final = "application/merge-patch+json"
READINESS_PROBE: Final = Request("GET", "/readyz?exclude=NOSPACE")
_PAGE_SIZE: Final = 500
_WATCH_IDLE_TIMEOUT_S: Final = 150.0
"""API servers send a bookmark every minute."""


class KubernetesClient:
    """A client of one API server. All requests raise `DecubeError`."""

    def __init__(
        self,
        config: ClientConfig,
        *,
        timeout_s: float = 30.0,
        repeats_writes: bool = True,
        on_warning: Callable[[str], None] | None = None,
    ) -> None:
        """`on_warning` gets each warning of the server about a write."""
        self.multiplexer: WatchMultiplexer | None = None
        """If set, informers use it instead of their own lists and watches where they can."""
        self._on_warning = on_warning
        self._http = HttpClient(config.destination, repeats_writes=repeats_writes)
        self._credentials = config.credentials
        self._token = "" if config.credentials else config.token
        self._headers = config.headers
        self._timeout_s = timeout_s

    def with_timeout(self, timeout_s: float) -> KubernetesClient:
        """Return a client with another timeout that shares this one's connections."""
        client = copy.copy(self)
        client._timeout_s = timeout_s  # noqa: SLF001 - the same class
        return client

    def reconnection_jitter_s(self) -> float:
        """Return a random delay that spreads the reconnections of a large cluster's agents."""
        return 0.0 if self.multiplexer is None else self.multiplexer.reconnection_jitter_s()

    def poll_interval_s(self, usual_s: float) -> float:
        """Return the interval of a periodic request, which is longer in a large cluster."""
        return usual_s if self.multiplexer is None else self.multiplexer.poll_interval_s(usual_s)

    async def select_ready_server(self) -> None:
        """Of several servers, prefer one that is ready: one without a majority also connects."""
        await self._http.select_server(READINESS_PROBE, timeout_s=self._timeout_s)

    async def probe_readiness(self) -> int:
        """Return the status of `/readyz`. After a failure, the next request tries another server.

        Raises `Unavailable` if the only server is not trusted, as waiting does not change that.
        """
        try:
            status = (await self.send(READINESS_PROBE)).status
        except Unavailable as error:
            is_untrusted = isinstance(error.__cause__, ssl.SSLCertVerificationError)
            if is_untrusted and not self._http.can_fail_over:
                raise
            return HTTPStatus.SERVICE_UNAVAILABLE
        if status != HTTPStatus.OK:
            await self.select_ready_server()
        return status

    async def read_user_name(self) -> str:
        """Return whom the server takes this client for."""
        review = {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}
        path = f"/apis/{review['apiVersion']}/selfsubjectreviews"
        return str((await self.call("POST", path, review))["status"]["userInfo"]["username"])

    async def get[ObjectT](
        self, resource: TypedResource[ObjectT], namespace: str, name: str
    ) -> ObjectT:
        """Return an object. `namespace` is "" for a cluster-scoped kind."""
        return cast("ObjectT", await self.call("GET", resource.path(namespace, name)))

    async def create[ObjectT](
        self, resource: TypedResource[ObjectT], namespace: str, body: Mapping[str, object]
    ) -> ObjectT:
        """Create an object, and return it as stored."""
        return cast("ObjectT", await self.call("POST", resource.path(namespace), body))

    async def update[ObjectT](
        self,
        resource: TypedResource[ObjectT],
        namespace: str,
        name: str,
        body: Mapping[str, object],
        subresource: str = "",
    ) -> ObjectT:
        """Replace an object or its `status`, and return the object as stored."""
        path = resource.path(namespace, name, subresource)
        return cast("ObjectT", await self.call("PUT", path, body))

    async def patch[ObjectT](
        self,
        resource: TypedResource[ObjectT],
        namespace: str,
        name: str,
        patch: Mapping[str, object],
        subresource: str = "",
    ) -> ObjectT:
        """Apply a JSON merge patch, in which None removes a field, and return the object."""
        path = resource.path(namespace, name, subresource)
        return cast("ObjectT", await self.call("PATCH", path, patch, media_type=_MERGE_PATCH))

    async def delete(
        self,
        resource: TypedResource,
        namespace: str,
        name: str,
        options: Mapping[str, object] | None = None,
    ) -> None:
        """Delete an object. `options` are `DeleteOptions`."""
        await self.call("DELETE", resource.path(namespace, name), options)

    async def list[ObjectT](
        self, resource: TypedResource[ObjectT], query: Mapping[str, str], namespace: str = ""
    ) -> tuple[builtins.list[ObjectT], str]:
        """Return the objects of all pages of a list, and its `resourceVersion`."""
        objects: builtins.list[ObjectT] = []
        async for page in self.pages(resource.path(namespace), query):
            objects += page["items"] or []
        return objects, page["metadata"].get("resourceVersion", "")

    async def pages(
        self,
        path: str,
        query: Mapping[str, str],
        accept: str = _JSON,
        on_warning: Callable[[str], None] = lambda _message: None,
    ) -> AsyncGenerator[dict[str, Any]]:
        """Yield the pages of a list, following its `continue` tokens."""
        parameters = {**query, "limit": str(_PAGE_SIZE)}
        while True:
            request = Request("GET", f"{path}?{urlencode(parameters)}", b"", _JSON, accept)
            page = _decode_response(response := await self.send(request))
            for message in parse_warnings(response.warnings):
                on_warning(message)
            _set_type_meta_of_items(page)
            yield page
            if not (token := page["metadata"].get("continue")):
                return
            parameters["continue"] = token

    async def watch[ObjectT](
        self,
        resource: TypedResource[ObjectT],
        query: Mapping[str, str],
        version: str,
        namespace: str = "",
        accept: str = _JSON,
    ) -> AsyncGenerator[WatchEvents[ObjectT]]:
        """Yield the watch events after a `resourceVersion`, until the server closes the watch.

        The first batch is empty. Raises `Compacted` if the version is too old (410 Gone).
        """
        options = {"watch": "true", "allowWatchBookmarks": "true", "resourceVersion": version}
        path = f"{resource.path(namespace)}?{urlencode({**query, **options})}"
        request = Request("GET", path, accept=accept)
        async with self.stream(request, _WATCH_IDLE_TIMEOUT_S) as (response, chunks):
            if not is_success(response.status):
                raise error_from_response(response.status, response.body)
            yield []
            async for lines in split_lines(chunks):
                events = [msgspec.json.decode(line) for line in lines]
                for event in events:
                    if event["type"] == "ERROR":
                        raise error_from_status(event["object"])
                yield [(event["type"], event["object"]) for event in events]

    async def call(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        media_type: str = _JSON,
        accept: str = _JSON,
    ) -> Any:  # noqa: ANN401 - decoded JSON
        """Send a request to any path, and return the decoded response."""
        content = b"" if body is None else msgspec.json.encode(body)
        return _decode_response(await self.send(Request(method, path, content, media_type, accept)))

    async def post_report(
        self, path: str, content: bytes, server: ServerAddress | None = None
    ) -> None:
        """Post an agent's report, which is JSON.

        In a large cluster it is compressed, and gives way to the streams after a restart.
        """
        request = Request("POST", path, content)
        if self.multiplexer is not None and self.multiplexer.is_cluster_large:
            if self.multiplexer.is_interrupted:
                raise Unavailable("the stream of watches is interrupted")
            compressed = zlib.compress(content, wbits=GZIP_WINDOW_BITS)
            request = request._replace(body=compressed, headers=(("content-encoding", "gzip"),))
        response = await self.send(request, server)
        if not is_success(response.status):
            raise error_from_response(response.status, response.body)

    async def send(self, request: Request, server: ServerAddress | None = None) -> Response:
        """Send a request with the client's credentials, and return the raw response.

        With `server`, it goes only to that one of the failover list.
        """
        send = partial(
            self._http.send if server is None else partial(self._http.send_to, server),
            token=self._token,
            timeout_s=self._timeout_s,
        )
        sent = await self._add_credentials(request)
        response = await send(sent)
        if self._drop_rejected_credentials(sent, response):
            response = await send(await self._add_credentials(request))
        if self._on_warning is not None and request.method != "GET":
            for message in parse_warnings(response.warnings):
                self._on_warning(message)
        return response

    @asynccontextmanager
    async def stream(
        self, request: Request, idle_timeout_s: float
    ) -> AsyncGenerator[tuple[Response, AsyncIterator[bytes]]]:
        """Open a streaming response with the client's credentials, such as a watch or a log."""
        stream = partial(self._http.stream_bytes, token=self._token, idle_timeout_s=idle_timeout_s)
        sent = await self._add_credentials(request)
        async with stream(sent) as (response, chunks):
            if not self._drop_rejected_credentials(sent, response):
                yield response, chunks
                return
        async with stream(await self._add_credentials(request)) as retried:
            yield retried

    @asynccontextmanager
    async def upgrade(self, request: Request) -> AsyncGenerator[Streams]:
        """Switch a new connection to another protocol, as `exec` and port forwarding do."""
        upgrade = partial(self._http.upgrade, token=self._token, timeout_s=self._timeout_s)
        for _ in range(2):
            sent = await self._add_credentials(request)
            async with upgrade(sent) as (response, streams):
                if streams is not None:
                    yield streams
                    return
            if not self._drop_rejected_credentials(sent, response):
                break
        raise error_from_response(response.status, response.body)

    def close(self) -> None:
        """Close the idle connections."""
        self._http.close()

    async def _add_credentials(self, request: Request) -> Request:
        """Add the headers of impersonation, and the `Authorization` of the credential source."""
        if self._headers:
            request = request._replace(headers=(*request.headers, *self._headers))
        if self._credentials is None:
            return request
        return request._replace(authorization=await self._credentials.authorization())

    def _drop_rejected_credentials(self, sent: Request, response: Response) -> bool:
        """Forget the source's credentials after a 401, and return whether to retry."""
        if self._credentials is None or response.status != HTTPStatus.UNAUTHORIZED:
            return False
        self._credentials.invalidate(sent.authorization)
        return True


def _decode_response(response: Response) -> Any:  # noqa: ANN401 - decoded JSON
    if not is_success(response.status):
        raise error_from_response(response.status, response.body)
    return msgspec.json.decode(response.body)


def _set_type_meta_of_items(page: dict[str, Any]) -> None:
    """Give the items of a list the `kind` and `apiVersion` that API servers leave out."""
    for item in page.get("items") or ():
        if "kind" not in item and "kind" in page:
            item |= {"kind": page["kind"].removesuffix("List"), "apiVersion": page["apiVersion"]}
