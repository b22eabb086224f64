"""A prefetch leaves room on the disk, and gives no other namespace a private image."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any
from unittest.mock import AsyncMock, Mock

import pytest

from decube.agent import host_stats
from decube.agent.runtime.prefetch import ImagePrefetcher
from decube.cri.types import Image
from decube.images.private import FILE_NAME, PrivateImages
from decube.jobs.executor.runtimes.containerd import ContainerdPod
from decube.kit.errors import Internal, Unavailable
from decube.kube.placement.pods import IMAGE_BYTES, NOT_PULLED

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.api import Pod

NAME = "registry.test/shop:1"
DIGEST = "registry.test/shop@sha256:a"
IMAGE = Image(id="sha256:1", names=(NAME, DIGEST), size_bytes=1, user="", is_pinned=False)
UNTAGGED = Image(id="sha256:1", names=(), size_bytes=1, user="", is_pinned=False)


def runtime_in(directory: Path) -> AsyncMock:
    runtime = AsyncMock()
    runtime.images.directory.return_value, runtime.images.find.return_value = directory, IMAGE
    return runtime


def restarted(directory: Path) -> PrivateImages:
    return PrivateImages(runtime_in(directory), Mock())


async def test_another_namespace_needs_a_pull_of_its_own_also_after_a_restart(
    tmp_path: Path,
) -> None:
    private = restarted(tmp_path)
    await private.reserve("shop", NAME)
    assert not await restarted(tmp_path).allows("blog", IMAGE)
    await private.settle(NAME, IMAGE, ())
    private = restarted(tmp_path)
    assert [await private.allows(name, UNTAGGED) for name in ("shop", "blog")] == [True, False]
    await private.allow("blog", IMAGE)
    assert await restarted(tmp_path).allows("blog", IMAGE)


async def test_an_image_that_was_there_before_stays_open(tmp_path: Path) -> None:
    private = restarted(tmp_path)
    await private.reserve("shop", NAME)
    await private.settle(NAME, None, {IMAGE.id})
    assert await private.allows("blog", IMAGE)


@pytest.mark.parametrize("content", [b"", b'{"sha256:1": ["sh', b"[]", b'{"\xff": []}'])
async def test_a_damaged_record_leaves_an_image_only_to_those_who_run_it(
    tmp_path: Path, content: bytes
) -> None:
    """Damage counted as an empty record, which opened each private image to all namespaces."""
    (tmp_path / FILE_NAME).write_bytes(content)
    imported = replace(IMAGE, id="sha256:2", names=("docker.io/library/imported:1",))
    runtime, on_damage = runtime_in(tmp_path), Mock()
    runtime.images.all.return_value = [IMAGE, imported]
    runtime.list_sandboxes.return_value = [Mock(id="sandbox", namespace="shop")]
    runtime.list_containers.return_value = [Mock(sandbox_id="sandbox", image_id=IMAGE.id)]
    private = PrivateImages(runtime, on_damage)
    assert [await private.allows(name, IMAGE) for name in ("shop", "blog")] == [True, False]
    assert await private.allows("blog", imported)
    on_damage.assert_called_once()
    await private.allow("wiki", IMAGE)
    assert not await restarted(tmp_path).allows("blog", IMAGE)


async def test_a_job_needs_a_pull_of_its_own(tmp_path: Path) -> None:
    """A container executor ran any prefetched private image of its machine."""
    puller = AsyncMock(problem="")
    puller.pull.side_effect = Unavailable("401 Unauthorized")
    backend = Mock(runtime=runtime_in(tmp_path), puller=puller)

    async def prepare(namespace: str) -> None:
        request: Any = {"id": "run", "image": NAME, "namespace": namespace}
        await ContainerdPod(backend, request, tmp_path).prepare(Mock())

    await prepare("blog")
    await restarted(tmp_path).reserve("shop", NAME)
    await prepare("shop")
    with pytest.raises(Internal, match="cannot pull"):
        await prepare("blog")
    (tmp_path / FILE_NAME).write_bytes(b"{")
    with pytest.raises(Internal, match="cannot pull"):
        await prepare("blog")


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
