"""A prefetch leaves room on the disk, and gives no other namespace a private image."""

from __future__ import annotations

from typing import TYPE_CHECKING
from unittest.mock import AsyncMock, Mock

from decube.agent import host_stats
from decube.agent.runtime.prefetch import ImagePrefetcher
from decube.agent.runtime.private_images import PrivateImages
from decube.cri.types import Image
from decube.kube.placement.pods import IMAGE_BYTES, NOT_PULLED

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.api import Pod

NAME = "registry.test/shop:1"
IMAGE = Image(id="sha256:1", names=(NAME,), size_bytes=1, user="", is_pinned=False)
UNTAGGED = Image(id="sha256:1", names=(), size_bytes=1, user="", is_pinned=False)


async def test_another_namespace_needs_a_pull_of_its_own_also_after_a_restart(
    tmp_path: Path,
) -> None:
    file = tmp_path / "private.json"
    private = PrivateImages(file)
    await private.reserve("shop", NAME)
    assert not PrivateImages(file).allows("blog", IMAGE)
    await private.settle(NAME, IMAGE, ())
    private = PrivateImages(file)
    assert (private.allows("shop", UNTAGGED), private.allows("blog", UNTAGGED)) == (True, False)
    await private.allow("blog", IMAGE)
    assert PrivateImages(file).allows("blog", IMAGE)


async def test_an_image_that_was_there_before_stays_open(tmp_path: Path) -> None:
    private = PrivateImages(tmp_path / "private.json")
    await private.reserve("shop", NAME)
    await private.settle(NAME, None, {IMAGE.id})
    assert private.allows("blog", IMAGE)


async def test_nothing_is_pulled_that_the_garbage_collector_would_remove(tmp_path: Path) -> None:
    runtime, images = AsyncMock(), AsyncMock()
    runtime.images.find.return_value, runtime.images.directory.return_value = None, tmp_path
    size_bytes = max(host_stats.bytes_before_image_gc(tmp_path), 1) // 2
    pod: Pod = {
        "metadata": {"annotations": {IMAGE_BYTES: str(size_bytes)}},
        "spec": {"containers": [{"name": "main", "image": NAME}]},
    }
    status = await ImagePrefetcher(runtime, images, Mock()).serve(pod, "m2")
    assert (status["reason"], "its disk is too full" in status["message"]) == (NOT_PULLED, True)
    images.ensure_image_exists.assert_not_called()
