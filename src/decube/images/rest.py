"""The routes of the cluster's images, as the resource `images.decube`."""

from __future__ import annotations

from contextlib import aclosing, contextmanager
from typing import TYPE_CHECKING, Annotated, Final

from decube.access.permissions import GROUP
from decube.images.references import DIGEST, IMAGES_PATH
from decube.images.server import service
from decube.images.types import ImageList, ImageRecord, PushRequest, PushResponse, UploadResponse
from decube.kit.disk_reserve import NoSpace
from decube.kit.errors import DecubeError, NotFound, TooLarge
from decube.kube.errors import StatusError, bad_request, not_found
from decube.kube.kinds import NAMESPACES, ResourceKind
from decube.serving.rest.asgi import ASGIApp, Receive, Scope, Send
from decube.serving.rest.cluster_routes import Namespace, RouteCaller
from decube.serving.rest.openapi.schemas import BINARY
from decube.serving.rest.parameters import Path, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import OCTET_STREAM, Empty
from decube.serving.rest.routing import delete, get, post, put
from decube.serving.rest.transport.connection import abort_connection, is_disconnected

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from decube.images.server.records import StoredImage

_IMAGES: Final[ResourceKind] = ResourceKind(
    group=GROUP, version="v1", resource="images", kind="Image", is_namespaced=True, verbs=()
)
_PATH: Final = IMAGES_PATH + "{namespace}"
_CREATE: Final = needs("create", "images", namespace="path")
_GET: Final = needs("get", "images", namespace="path", name="image")
_NO_SHARED_CACHING: Final = (b"cache-control", b"no-cache, private")

_Digest = Annotated[str, Path(pattern=DIGEST, example="sha256:" + "0" * 64)]


class ImageRoutes:
    """The handlers of `decube images`, and of the agents that pull images."""

    def __init__(
        self,
        images: Callable[[], service.ImageService],
        find_namespace_uid: Callable[[str], Awaitable[str]],
    ) -> None:
        self._service = images
        """Starts the service and its maintenance at the first call, so only after authorization."""
        self._find_namespace_uid = find_namespace_uid

    @get(IMAGES_PATH, needs("list", "images"))
    async def list_all_images(self) -> ImageList:
        """List the images of all namespaces, also of deleted ones."""
        _, uids = await self._find_stored_images()
        return ImageList(await self._service().list("", uids))

    @delete(IMAGES_PATH, needs("deletecollection", "images"), errors=(409,))
    async def delete_orphaned_images(self) -> ImageList:
        """Delete the images of deleted namespaces, and return them."""
        images, uids = await self._find_stored_images()
        summaries = await self._service().list("", uids)
        for image in images:
            if image.record.namespace_uid not in uids:
                await self._service().records.update(image, is_removed=True)
        self._service().removed.set()
        return ImageList([row for row in summaries if row.status == "Orphaned"])

    @get(_PATH, needs("list", "images", namespace="path"), errors=(404,))
    async def list_images(self, namespace: Namespace) -> ImageList:
        """List the images of a namespace."""
        uid = (await self._existing(namespace)).uid
        return ImageList(await self._service().list(uid, (uid,)))

    @post(
        _PATH,
        _CREATE,
        errors=(404, 409),
        body_bytes_max=1 << 20,
        seat="until-handler",  # It mostly waits for other servers.
        example={"name": "web", "config": {"rootfs": {"type": "layers", "diff_ids": []}}},
    )
    async def push_image(
        self, caller: RouteCaller, namespace: Namespace, body: PushRequest
    ) -> PushResponse:
        """Store an image, or return which of its layers to upload first."""
        caller.set_subject(body.name)
        with _errors_about_image(""):
            return await self._service().push(await self._existing(namespace), body)

    @put(_PATH + "/layers/{layer}", _CREATE, errors=(404, 409, 413), binary_body=True)
    async def upload_layer_chunk(
        self,
        namespace: Namespace,
        layer: _Digest,
        offset: Annotated[int, Query("Where the chunk starts.", required=True, example="0")],
        size: Annotated[int, Query("The bytes of the whole layer.", required=True, example="1")],
        body: bytes,
    ) -> UploadResponse:
        """Store a chunk of a layer, which is compressed with zlib."""
        existing = await self._existing(namespace)
        if offset >= size:
            raise bad_request("offset must be less than size")
        with _errors_about_image(""):
            return UploadResponse(await self._service().upload(existing, layer, offset, size, body))

    @get(_PATH + "/{image}", _GET, errors=(404,))
    async def get_image(self, namespace: Namespace, image: _Digest) -> ImageRecord:
        """Return the record of an image."""
        with _errors_about_image(image):
            return (await self._service().get(await self._existing(namespace), image)).record

    @delete(
        _PATH + "/{image}",
        needs("delete", "images", namespace="path", name="image"),
        errors=(404, 409),
    )
    async def delete_image(self, namespace: Namespace, image: _Digest) -> Empty:
        """Delete an image that nothing uses."""
        with _errors_about_image(image):
            await self._service().remove(await self._existing(namespace), image)
        return Empty()

    @get(
        _PATH + "/{image}/{blob}",
        _GET,
        errors=(404,),
        response={"application/octet-stream": BINARY},
    )
    async def download_blob(self, namespace: Namespace, image: _Digest, blob: _Digest) -> ASGIApp:
        """Return the manifest, the configuration or a layer of an image."""
        existing = await self._existing(namespace)
        with _errors_about_image(image):
            record = (await self._service().get(existing, image)).record
        if blob not in record.blobs:
            raise not_found(_IMAGES, blob)
        return self._download(existing.uid, blob, record.blobs[blob])

    async def _existing(self, namespace: str) -> service.Namespace:
        if not (uid := await self._find_namespace_uid(namespace)):
            raise not_found(NAMESPACES, namespace)
        return service.Namespace(namespace, uid)

    async def _find_stored_images(self) -> tuple[list[StoredImage], set[str]]:
        """Return all images, and the uids that their namespaces have now."""
        stored = await self._service().records.all()
        images = [image for image in stored if not image.record.is_removed]
        names = {image.record.namespace for image in images}
        return images, {await self._find_namespace_uid(name) for name in names}

    def _download(self, uid: str, digest: str, size: int) -> ASGIApp:
        async def run(scope: Scope, _: Receive, send: Send) -> None:
            headers = [OCTET_STREAM, _NO_SHARED_CACHING, (b"content-length", b"%d" % size)]
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            try:
                async with aclosing(self._service().copies.stream(uid, digest, size)) as chunks:
                    async for chunk in chunks:
                        await send({"type": "http.response.body", "body": chunk, "more_body": True})
                        if is_disconnected(scope):
                            return
            except DecubeError:
                abort_connection(scope)
            else:
                await send({"type": "http.response.body", "body": b""})

        return run


@contextmanager
def _errors_about_image(digest: str) -> Iterator[None]:
    try:
        yield
    except NotFound as error:
        raise not_found(_IMAGES, digest) from error
    except (TooLarge, NoSpace) as error:  # Clients would repeat a 429.
        raise StatusError("RequestEntityTooLarge", error.message) from error
