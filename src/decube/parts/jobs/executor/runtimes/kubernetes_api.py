"""Requests to the API of a Kubernetes cluster, with the credentials of a kubeconfig or a pod."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final

import httpx2
from lightkube import KubeConfig
from lightkube.config.client_adapter import AsyncClient, ConnectionParams
from lightkube.core.exceptions import ConfigError, LoadResourceError

from decube.kit.errors import (
    Conflict,
    DecubeError,
    Denied,
    Invalid,
    NotFound,
    Unavailable,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

CALL_S_MAX: Final = 30.0
STREAM_S_MAX: Final = 60.0
"""The time until a silent stream is opened again, because its connection may be dead."""
_KINDS: Final[Mapping[int, type[DecubeError]]] = {
    400: Invalid,
    401: Denied,
    403: Denied,
    404: NotFound,
    409: Conflict,
    422: Invalid,
    429: Unavailable,
}


class Cluster:
    """One namespace of a cluster. All methods raise `DecubeError` with the cluster's reason."""

    def __init__(self, kubeconfig: str, context: str, namespace: str) -> None:
        """Read the credentials: an empty `kubeconfig` means those of the pod of this process."""
        try:
            found = (
                KubeConfig.from_file(kubeconfig)
                if kubeconfig
                else KubeConfig.from_service_account()
            ).get(context or None)
            if found is None:
                raise Unavailable(f"{kubeconfig} has no current context", hint="choose a --context")
            timeout = httpx2.Timeout(CALL_S_MAX, read=STREAM_S_MAX)
            self._client = AsyncClient(found, ConnectionParams(timeout=timeout))
        except (ConfigError, LoadResourceError, OSError, KeyError, ValueError) as error:
            raise Unavailable(
                f"cannot use the credentials for Kubernetes: {error}",
                hint="give a file with --kubeconfig, and one of its contexts with --context",
            ) from error
        self.namespace = namespace or found.namespace

    async def close(self) -> None:
        """End all connections."""
        await self._client.aclose()

    def path(self, kind: str, name: str = "") -> str:
        """Return the path of an object or of all of a kind."""
        group = "apis/batch/v1" if kind == "jobs" else "api/v1"
        return f"/{group}/namespaces/{self.namespace}/{kind}" + (f"/{name}" if name else "")

    async def request(
        self, method: str, path: str, body: object = None, **query: str
    ) -> dict[str, Any]:
        """Send a request, and return the object in the answer."""
        kind = "merge-patch+json" if method == "PATCH" else "json"
        content = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": f"application/{kind}"}
        try:
            answer = await self._client.request(
                method, path, content=content, params=query, headers=headers
            )
        except (httpx2.HTTPError, ConfigError, OSError) as error:
            raise Unavailable(f"the cluster does not answer: {_words(error)}") from error
        _check(answer.status_code, answer.content)
        found: dict[str, Any] = answer.json()
        return found

    @asynccontextmanager
    async def stream(self, path: str, **query: str) -> AsyncIterator[AsyncIterator[bytes]]:
        """Open a stream of bytes, which can end at any time with `Unavailable`."""
        try:
            async with self._client.stream("GET", path, params=query) as answer:
                if answer.is_error:
                    _check(answer.status_code, await answer.aread())
                yield answer.aiter_bytes()
        except (httpx2.HTTPError, ConfigError, OSError) as error:
            raise Unavailable(f"a stream of the cluster has ended: {_words(error)}") from error


def _check(status: int, content: bytes) -> None:
    """Raise the error in an answer."""
    if status >= httpx2.codes.BAD_REQUEST:
        try:
            message = str(json.loads(content)["message"])
        except (ValueError, KeyError, TypeError):
            message = f"the cluster answered with status {status}"
        raise _KINDS.get(status, Unavailable)(message)


def _words(error: Exception) -> str:
    return str(error) or type(error).__name__
