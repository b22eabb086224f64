"""The Kubernetes runtime's client: requests within one namespace, and following pod logs."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlencode

from decube.client.http_client import Request, Response
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.client.kubernetes.pod_streams import LogCursor
from decube.kit.errors import Conflict, DecubeError, Denied, Invalid, NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

CONNECT_S_MAX: Final = 30.0
CALL_S_MAX: Final = 60.0
STREAM_S_MAX: Final = 60.0
"""The time until a silent stream is opened again, because its connection may be dead."""
_ERRORS_BY_STATUS: Final[Mapping[int, type[DecubeError]]] = {
    400: Invalid,
    401: Denied,
    403: Denied,
    404: NotFound,
    409: Conflict,
    422: Invalid,
    429: Unavailable,
}


class NamespaceClient:
    """A Kubernetes client for one namespace. Methods raise `DecubeError` with the API's message."""

    def __init__(self, kubeconfig: str, context: str, namespace: str) -> None:
        """Load the credentials. An empty `kubeconfig` means the pod's service account."""
        try:
            config = load_client_config(kubeconfig, context, purpose="executor")
        except Invalid as error:
            raise Unavailable(
                f"cannot use the credentials for Kubernetes: {error.message}",
                hint="give a file with --kubeconfig, and one of its contexts with --context",
            ) from error
        destination = config.destination._replace(connect_timeout_s=CONNECT_S_MAX)
        config = config._replace(destination=destination)
        self._client = KubernetesClient(config, timeout_s=CALL_S_MAX)
        self.namespace = namespace or config.namespace

    async def close(self) -> None:
        """Close all connections."""
        self._client.close()

    def path(self, resource: str, name: str = "") -> str:
        """Return the URL path of a resource's collection, or of one object in it."""
        group = "apis/batch/v1" if resource == "jobs" else "api/v1"
        return f"/{group}/namespaces/{self.namespace}/{resource}" + (f"/{name}" if name else "")

    async def request(
        self, method: str, path: str, body: object = None, **query: str
    ) -> dict[str, Any]:
        """Send a request, and return the decoded response."""
        media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        content = b"" if body is None else json.dumps(body).encode()
        request = Request(method, _append_query_string(path, query), content, media_type)
        try:
            response = await self._client.send(request)
        except (Unavailable, OSError) as error:
            raise Unavailable(f"the cluster does not respond: {error}") from error
        _raise_for_status(response)
        decoded: dict[str, Any] = json.loads(response.body)
        return decoded

    @asynccontextmanager
    async def stream(self, path: str, **query: str) -> AsyncIterator[AsyncIterator[bytes]]:
        """Open a stream of bytes, which can end at any time with `Unavailable`."""
        request = Request("GET", _append_query_string(path, query))
        try:
            async with self._client.stream(request, STREAM_S_MAX) as (response, chunks):
                if response.status < HTTPStatus.BAD_REQUEST:
                    yield chunks
        except (Unavailable, OSError) as error:
            raise Unavailable(f"a stream of the cluster has ended: {error}") from error
        _raise_for_status(response)


def _append_query_string(path: str, query: Mapping[str, str]) -> str:
    return f"{path}?{urlencode(query)}" if query else path


def _raise_for_status(response: Response) -> None:
    """Raise the error that a response of the Kubernetes API server reports, if any."""
    if response.status >= HTTPStatus.BAD_REQUEST:
        try:
            message = str(json.loads(response.body)["message"])
        except ValueError, KeyError, TypeError:
            message = f"the cluster responded with status {response.status}"
        raise _ERRORS_BY_STATUS.get(response.status, Unavailable)(message)


class PodLogFollower:
    """Follows a container's log, and resumes by timestamp after a lost connection.

    `problem` says why the last `read` ended early; it is "" if the end of the log was reached.
    """

    def __init__(self, cluster: NamespaceClient, path: str, container: str) -> None:
        self._cluster = cluster
        self._path = f"{path}/log"
        self._query = {"container": container, "follow": "true", "timestamps": "true"}
        self._cursor = LogCursor(keeps_timestamps=False)
        self.problem = ""

    async def read(self) -> AsyncIterator[bytes]:
        """Yield new output until the container has exited or the connection is lost."""
        self.problem = ""
        since = {"sinceTime": self._cursor.since_time} if self._cursor.timestamp else {}
        try:
            async with self._cluster.stream(self._path, **self._query, **since) as chunks:
                async for chunk in self._cursor.skip_delivered(chunks):
                    if chunk:
                        yield chunk
        except Unavailable as error:
            self.problem = error.message
        except NotFound, Invalid:  # the pod was deleted, or its container did not start
            return
