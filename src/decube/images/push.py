"""Builds an image and stores it in the cluster, with the credentials of a Kubernetes client.

A push sends the image's configuration, uploads the layers that the server asks for, and sends the
configuration again. Every request can be repeated, so a push continues on another server.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
import zlib
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import quote

import msgspec

from decube.client.http_client import Request
from decube.client.kubernetes.errors import error_from_response
from decube.images.archive import ImageArchive, open_archive
from decube.images.builders import Build, find_builder
from decube.images.references import IMAGES_PATH, validate_name
from decube.images.types import CHUNK_BYTES, PushRequest, PushResponse, UploadResponse
from decube.kit.errors import NotFound, Unavailable, Unimplemented
from decube.kit.http.messages import is_success

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from contextlib import AbstractAsyncContextManager

    from decube.client.kubernetes.client import KubernetesClient

    Progress = Callable[[str, int, int], None]
    """Takes the digest of a layer, how many of its bytes the server has, and its size."""

_CHUNK_TIMEOUT_S: Final = 120.0
_COMMIT_TIMEOUT_S: Final = 900.0
"""Servers copy the new layers to each other meanwhile."""
_ROUNDS_MAX: Final = 6
_RETRY_S: Final = 1.0
_COMPRESSION_LEVEL: Final = 1


class PushedImage(NamedTuple):
    """A stored image. Pods of its namespace name `reference`, which has a digest."""

    reference: str
    platform: str
    layers: int
    layers_sent: int
    bytes_sent: int
    copies: int


class ImageSource(NamedTuple):
    """An image to push. `open_layer` provides the uncompressed layer with a digest."""

    config: dict[str, Any]
    platform: str
    layers: int
    open_layer: Callable[[str], AbstractAsyncContextManager[IO[bytes]]]


async def build_image(  # noqa: PLR0913 - the target, the source and two options
    api: KubernetesClient,
    namespace: str,
    name: str,
    build: Build,
    *,
    builder: str = "",
    progress: Progress | None = None,
) -> PushedImage:
    """Build an image, by default for the server's platform, and push it. Raises `DecubeError`.

    The namespace must exist. The builder writes its output to stderr.
    """
    tag = f"localhost/decube/{namespace}/{validate_name(name)}"
    program = find_builder(builder)
    build = build._replace(platform=build.platform or await server_platform(api))
    with tempfile.TemporaryDirectory(prefix="decube-image-") as directory:
        archive = Path(directory) / "image.tar"
        await asyncio.to_thread(program.build, build, tag, archive)
        return await push_image(api, namespace, name, archive, progress=progress)


async def push_image(  # noqa: PLR0913 - the target, the source and two options
    api: KubernetesClient,
    namespace: str,
    name: str,
    source: Path | str,
    *,
    builder: str = "",
    progress: Progress | None = None,
) -> PushedImage:
    """Push an archive (a `Path`) or an image of the builder (a `str`). Raises `DecubeError`."""
    validate_name(name)
    platform = await server_platform(api)
    with tempfile.TemporaryDirectory(prefix="decube-image-") as directory:
        file = source if isinstance(source, Path) else Path(directory) / "image.tar"
        if isinstance(source, str):
            await asyncio.to_thread(find_builder(builder).export, source, file)
        with open_archive(file, platform) as archive:
            open_layer = partial(_extract_layer, archive)
            image = ImageSource(archive.config, archive.platform, len(archive.layers), open_layer)
            return await _Push(api, namespace, image, progress).run(name)


async def push_source(
    api: KubernetesClient, namespace: str, name: str, image: ImageSource
) -> PushedImage:
    """Push an image that is in no archive. Raises `DecubeError`."""
    return await _Push(api, namespace, image, None).run(name)


@asynccontextmanager
async def _extract_layer(archive: ImageArchive, digest: str) -> AsyncIterator[IO[bytes]]:
    with tempfile.TemporaryFile() as layer:
        await asyncio.to_thread(archive.extract_layer, digest, layer)
        yield layer


async def server_platform(api: KubernetesClient) -> str:
    """Return the platform of the server, like `linux/amd64`."""
    return str((await api.call("GET", "/version"))["platform"])


def images_path(namespace: str) -> str:
    """Return the URL path of a namespace's images, or of all for ""."""
    return IMAGES_PATH + quote(namespace, safe="")


def explain_missing_route(error: NotFound) -> NotFound | Unimplemented:
    """Return a better error if the server does not know the paths of images."""
    if "resource" in error.details:
        return error
    return Unimplemented("this server cannot store images", hint="upgrade it, or use a registry")


class _Push:
    """The transfer of one image."""

    def __init__(
        self,
        api: KubernetesClient,
        namespace: str,
        image: ImageSource,
        progress: Progress | None,
    ) -> None:
        self._api = api
        self._path = images_path(namespace)
        self._image = image
        self._progress = progress or (lambda _digest, _done, _total: None)
        self._layers_sent: set[str] = set()
        self._bytes_sent = 0

    async def run(self, name: str) -> PushedImage:
        image = self._image
        request = Request("POST", self._path, msgspec.json.encode(PushRequest(name, image.config)))
        failure = Unavailable(
            "the requests of the push reach different servers",
            hint="name one server with --address, instead of a load balancer",
        )
        for _ in range(_ROUNDS_MAX):
            try:
                body = await self._send(request, _COMMIT_TIMEOUT_S)
                response = msgspec.json.decode(body, type=PushResponse)
                if response.reference:
                    counts = image.layers, len(self._layers_sent), self._bytes_sent
                    return PushedImage(response.reference, image.platform, *counts, response.copies)
                for digest in response.missing:
                    async with image.open_layer(digest) as layer:
                        await self._upload(digest, layer)
            except NotFound as error:
                raise explain_missing_route(error) from None
            except Unavailable as error:
                failure = error
                await asyncio.sleep(_RETRY_S)
        raise failure

    async def _upload(self, digest: str, layer: IO[bytes]) -> None:
        size, offset = layer.seek(0, os.SEEK_END), 0
        self._layers_sent.add(digest)
        for _ in range(size // CHUNK_BYTES + _ROUNDS_MAX):
            layer.seek(offset)
            chunk = zlib.compress(layer.read(CHUNK_BYTES), _COMPRESSION_LEVEL)
            path = f"{self._path}/layers/{digest}?offset={offset}&size={size}"
            request = Request("PUT", path, chunk, "application/zlib")
            body = await self._send(request, _CHUNK_TIMEOUT_S)
            offset = msgspec.json.decode(body, type=UploadResponse).offset
            self._bytes_sent += len(chunk)
            self._progress(digest, offset, size)
            if offset >= size:
                return

    async def _send(self, request: Request, timeout_s: float) -> bytes:
        response = await self._api.with_timeout(timeout_s).send(request)
        if not is_success(response.status):
            raise error_from_response(response.status, response.body)
        return response.body
