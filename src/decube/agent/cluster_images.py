"""Lets containerd pull the cluster's images, by the OCI distribution protocol on loopback.

The agent passes each request on to an API server with its own credentials, and so with failover.
Each pull has a password of its own, which opens one image until the pull ends: other users of the
machine's containerd get nothing. The port opens with the first pull.
"""

from __future__ import annotations

import asyncio
import base64
import secrets
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.client.http_client import Request as ApiRequest
from decube.client.kubernetes.errors import TRANSIENT_ERRORS, error_from_response
from decube.cri.registries.hosts import find_hosts_directory, sync_hosts_files
from decube.cri.types import RegistryAuth
from decube.images.references import IMAGES_PATH, REGISTRY, find_references
from decube.images.types import MANIFEST_MEDIA_TYPE, ImageRecord
from decube.kit.errors import DecubeError, Denied, Invalid, Unavailable, system_reason
from decube.kit.http.messages import is_success
from decube.kit.http.server import API_LIMITS, HttpServer, Request, Response

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator

    from decube.client.kubernetes.client import KubernetesClient
    from decube.cri.client import ContainerRuntime

_USER: Final = "agent"
_CHALLENGE: Final = Response(
    HTTPStatus.UNAUTHORIZED, headers=(("WWW-Authenticate", f'Basic realm="{REGISTRY}"'),)
)
_RECORD_TIMEOUT_S: Final = 5.0
_IDLE_TIMEOUT_S: Final = 60.0
_log = structlog.get_logger("decube.agent")


class ClusterImagePuller:
    """Pulls the cluster's images for pods."""

    def __init__(self, api: KubernetesClient, runtime: ContainerRuntime) -> None:
        self._api = api
        self._runtime = runtime
        self._server = HttpServer(self._handle, API_LIMITS._replace(connections_max=512))
        self._port = 0
        self._lock = asyncio.Lock()
        self._pulls: dict[str, ImageRecord] = {}
        """By the `Authorization` header that containerd sends."""

    def close(self) -> None:
        """Close the port."""
        self._server.close()

    async def pull(self, namespace: str, image: str, *, is_present: bool) -> None:
        """Pull an image of a pod's namespace. Raises `DecubeError`.

        The server also confirms an image that is present, since an earlier namespace with this name
        may have left it. While no server responds, it is used as it is.
        """
        references = find_references(image.encode())
        if not references:
            raise Invalid("it has no digest: use the reference that `decube images push` prints")
        owner, digest = references.pop()
        if owner != namespace:
            raise Denied(f"only pods of the namespace {owner} may use it")
        try:
            api = self._api.with_timeout(_RECORD_TIMEOUT_S)
            fields = await api.call("GET", f"{IMAGES_PATH}{namespace}/{digest}")
        except TRANSIENT_ERRORS:
            if is_present:
                return
            raise
        if not is_present:
            await self._pull(image, msgspec.convert(fields, ImageRecord))

    async def _pull(self, image: str, record: ImageRecord) -> None:
        await self._announce_port()
        password = secrets.token_urlsafe()
        header = "Basic " + base64.b64encode(f"{_USER}:{password}".encode()).decode()
        self._pulls[header] = record
        try:
            await self._runtime.images.pull(image, RegistryAuth(username=_USER, password=password))
        finally:
            del self._pulls[header]

    async def _announce_port(self) -> None:
        if (await self._runtime.version()).startswith("decube-simulated "):
            return
        async with self._lock:
            directory = await find_hosts_directory(self._runtime)
            try:
                self._port = self._port or await self._server.listen("127.0.0.1", 0)
            except OSError as error:
                raise Unavailable(f"cannot listen on loopback: {system_reason(error)}") from error
            url = f"http://127.0.0.1:{self._port}"
            # With `server`, containerd never falls back to looking the name up.
            files = {REGISTRY: f'server = "{url}"\n[host."{url}"]\n'}
            await asyncio.to_thread(sync_hosts_files, directory, files, Path(IMAGES_PATH))

    async def _handle(self, request: Request) -> Response:
        """Serve `/v2/NAME/manifests/DIGEST` and `/v2/NAME/blobs/DIGEST`."""
        record = self._pulls.get(request.headers.get("authorization", ""))
        if record is None:
            return _CHALLENGE
        digest = request.path.rpartition("/")[2]
        if digest not in record.blobs or request.method not in ("GET", "HEAD"):
            return Response(HTTPStatus.NOT_FOUND)
        return Response(
            media_type=MANIFEST_MEDIA_TYPE
            if digest == record.digest
            else "application/octet-stream",
            headers=(("Docker-Content-Digest", digest),),
            stream=(record.blobs[digest], self._download(record, digest)),
        )

    async def _download(self, record: ImageRecord, digest: str) -> AsyncGenerator[bytes]:
        """Yield a blob. After a failure it ends early, which fails the pull."""
        request = ApiRequest("GET", f"{IMAGES_PATH}{record.namespace}/{record.digest}/{digest}")
        try:
            async with self._api.stream(request, _IDLE_TIMEOUT_S) as (response, chunks):
                if not is_success(response.status):
                    raise error_from_response(response.status, response.body)
                async for chunk in chunks:
                    yield chunk
        except DecubeError as error:
            _log.warning("cannot download a blob", digest=digest, error=error.message)
