"""Pulls the image of a pod that asks only for that, so that a later pod starts without a download.

It uses no space that the image garbage collector would free again. Such an image has never been
used, so it is also the first that the collector removes.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.agent.host_stats import bytes_before_image_gc
from decube.agent.runtime.state import ContainerStartError
from decube.images.references import is_cluster_image
from decube.kit.disk_reserve import NoSpace, claim_space
from decube.kit.errors import DecubeError
from decube.kube.metadata import annotations_of, namespace_of
from decube.kube.placement.pods import IMAGE_BYTES, NOT_PULLED

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.runtime.images import ImageManager
    from decube.cri.client import ContainerRuntime
    from decube.images.private import PrivateImages
    from decube.kube.api import Pod, PodStatus

_UNKNOWN_BYTES: Final = 500 * 2**20
_UNPACKED_FACTOR: Final = 4
"""The runtime reports the compressed layers, and keeps them beside their files."""


class ImagePrefetcher:
    """Serves prefetch pods, one at a time."""

    def __init__(
        self, runtime: ContainerRuntime, images: ImageManager, private: PrivateImages
    ) -> None:
        self.on_present: Callable[[str], None] = lambda _: None
        """Gets the id of each image that was asked for."""
        self._runtime, self._images, self._private = runtime, images, private
        self._lock = asyncio.Lock()

    async def serve(self, pod: Pod, node_name: str) -> PodStatus:
        """Pull a pod's image, and return its final status. A failure is no failure of the pod."""
        try:
            async with self._lock:
                await self._ensure_image(pod)
        except ContainerStartError as error:
            failure = error.waiting.message
        except DecubeError as error:
            failure = error.message
        else:
            return {"phase": "Succeeded"}
        return {"phase": "Succeeded", "reason": NOT_PULLED, "message": f"{node_name}: {failure}"}

    async def _ensure_image(self, pod: Pod) -> None:
        name = pod["spec"]["containers"][0]["image"]
        if await self._runtime.images.find(name) is None:
            directory, size_bytes = await self._runtime.images.directory(), _expected_bytes(pod)
            if size_bytes > bytes_before_image_gc(directory):
                raise NoSpace("its disk is too full to keep an image that it does not need yet")
            async with claim_space(directory, "the image", size_bytes) as claim:
                await claim.guard(self._pull(pod, name))
        if (image := await self._runtime.images.find(name)) is not None:
            self.on_present(image.id)

    async def _pull(self, pod: Pod, name: str) -> None:
        container = pod["spec"]["containers"][0]
        if is_cluster_image(name) or not pod["spec"].get("imagePullSecrets"):
            await self._images.ensure_image_exists(pod, container)
            return
        earlier_ids = {image.id for image in await self._runtime.images.all()}
        await self._private.reserve(namespace_of(pod), name)
        try:
            await self._images.ensure_image_exists(pod, container)
        finally:
            image = await self._runtime.images.find(name)
            new = None if image is None or image.id in earlier_ids else image
            await self._private.settle(name, new, earlier_ids)


def _expected_bytes(pod: Pod) -> int:
    text = annotations_of(pod).get(IMAGE_BYTES, "")[:18]
    return _UNPACKED_FACTOR * ((int(text) if text.isdecimal() else 0) or _UNKNOWN_BYTES)
