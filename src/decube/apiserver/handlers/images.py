"""Serves the cluster's images below `/decube/v1/images/`, as the resource `images.decube`.

GET    [NAMESPACE]                           list
DELETE                                       deletecollection: those of deleted namespaces
POST   NAMESPACE                             create: a `PushRequest`
PUT    NAMESPACE/layers/DIGEST?offset&size   create: a chunk of a layer, compressed with zlib
GET    NAMESPACE/DIGEST[/BLOB]               get: the record, or a blob of this image
DELETE NAMESPACE/DIGEST                      delete
"""

from __future__ import annotations

import re
from contextlib import aclosing
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.permissions import GROUP
from decube.apiserver.http.request_info import ResourceRequest
from decube.apiserver.http.responses import (
    NO_SHARED_CACHING,
    HijackedResponse,
    Response,
    json_response,
    path_not_found_error,
)
from decube.images.references import DIGEST, IMAGES_PATH
from decube.images.server.service import Namespace
from decube.images.types import ImageList, PushRequest, UploadResponse
from decube.kit.errors import Conflict, DecubeError, NotFound, TooLarge
from decube.kube.errors import StatusError, bad_request, not_found
from decube.kube.kinds import NAMESPACES, ResourceKind
from decube.serving.rest.transport.connection import abort_connection, is_disconnected

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request import ApiRequest
    from decube.images.server.service import ImageService
    from decube.registry.cache.listers import ObjectLister
    from decube.serving.rest.asgi import Scope, Send

_IMAGES: Final[ResourceKind] = ResourceKind(
    group=GROUP, version="v1", resource="images", kind="Image", is_namespaced=True, verbs=()
)
_PATH: Final = re.compile(
    rf"(?:(?P<namespace>[a-z0-9-]{{1,63}})"
    rf"(?:/layers/(?P<layer>{DIGEST})|/(?P<image>{DIGEST})(?:/(?P<blob>{DIGEST}))?)?)?"
)
_VERBS: Final = {
    ("GET", ""): "list",
    ("DELETE", ""): "deletecollection",
    ("GET", "namespace"): "list",
    ("POST", "namespace"): "create",
    ("PUT", "layer"): "create",
    ("GET", "image"): "get",
    ("DELETE", "image"): "delete",
    ("GET", "blob"): "get",
}
"""By the method, and the last part that the path has."""
_CONFIG_BYTES_MAX: Final = 1 << 20


class ImageHandler:
    """Authorizes the requests for images, and passes them to the service."""

    def __init__(
        self,
        service: Callable[[], ImageService],
        access: ApiServerAccessControl,
        listers: ObjectLister,
    ) -> None:
        self._service = service
        """Starts the service and its maintenance at the first call, so only after authorization."""
        self._access = access
        self._listers = listers

    async def handle(self, user: User, request: ApiRequest) -> Response | HijackedResponse:
        """Respond to a request. Raises `StatusError` and `DecubeError`."""
        path = _PATH.fullmatch(request.path.removeprefix(IMAGES_PATH))
        if path is None or not (verb := _VERBS.get((request.method, path.lastgroup or ""))):
            raise path_not_found_error()
        target = ResourceRequest(_IMAGES, verb, path["namespace"] or "", path["image"] or "")
        request.audited_target = target
        self._access.authorize(user, target)
        try:
            if not target.namespace:
                return await self._handle_all_namespaces(verb)
            return await self._handle_namespace(request, target, path)
        except NotFound as error:
            raise not_found(_IMAGES, target.name) from error
        except Conflict as error:
            raise StatusError("Conflict", error.message) from error
        except TooLarge as error:
            raise StatusError("RequestEntityTooLarge", error.message) from error

    async def _handle_namespace(
        self, request: ApiRequest, target: ResourceRequest, path: re.Match[str]
    ) -> Response | HijackedResponse:
        service, uid = self._service(), await self._uid_of(target.namespace)
        if not uid:
            raise not_found(NAMESPACES, target.namespace)
        namespace = Namespace(target.namespace, uid)
        if target.verb == "list":
            return json_response(ImageList(await service.list(uid, (uid,))))
        if target.verb == "delete":
            await service.remove(namespace, target.name)
            return json_response({})
        if target.verb == "get":
            record = (await service.get(namespace, target.name)).record
            if (blob := path["blob"]) and blob not in record.blobs:
                raise not_found(_IMAGES, blob)
            return self._download(uid, blob, record.blobs[blob]) if blob else json_response(record)
        if layer := path["layer"]:
            offset, size = _byte_count(request, "offset"), _byte_count(request, "size")
            if offset >= size:
                raise bad_request("offset must be less than size")
            present = await service.upload(
                namespace, layer, offset, size, await request.read_body()
            )
            return json_response(UploadResponse(present))
        try:
            push = msgspec.json.decode(await request.read_body(_CONFIG_BYTES_MAX), type=PushRequest)
        except (ValueError, RecursionError) as error:
            raise bad_request(f"this is not the push of an image: {error}") from error
        request.release_seat()  # It mostly waits for other servers.
        return json_response(await service.push(namespace, push))

    async def _handle_all_namespaces(self, verb: str) -> Response:
        service = self._service()
        images = [image for image in await service.records.all() if not image.record.is_removed]
        uids = {await self._uid_of(name) for name in {image.record.namespace for image in images}}
        summaries = await service.list("", uids)
        if verb == "list":
            return json_response(ImageList(summaries))
        for image in images:
            if image.record.namespace_uid not in uids:
                await service.records.update(image, is_removed=True)
        service.removed.set()
        return json_response(ImageList([row for row in summaries if row.status == "Orphaned"]))

    async def _uid_of(self, name: str) -> str:
        namespace = await self._listers.get_from_store(NAMESPACES, "", name)
        return "" if namespace is None else namespace["metadata"]["uid"]

    def _download(self, uid: str, digest: str, size: int) -> HijackedResponse:
        async def run(scope: Scope, send: Send) -> None:
            headers = [(b"content-type", b"application/octet-stream"), NO_SHARED_CACHING]
            headers.append((b"content-length", b"%d" % size))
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

        return HijackedResponse(run)


def _byte_count(request: ApiRequest, name: str) -> int:
    if not re.fullmatch(r"[0-9]{1,15}", text := request.query.get(name, "")):
        raise bad_request(f"{name} must be a number of bytes")
    return int(text)
