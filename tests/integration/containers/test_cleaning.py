"""An agent frees a full disk without taking what its pods need."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from unittest.mock import Mock

from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.images import Image

from decube.agent.garbage_collection import ImageAndLogGarbageCollector
from decube.agent.runtime.cri_config import NodeConfig
from decube.cri.client import ContainerRuntime
from decube.kit.clock import ManualClock

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.nodes.containerd import Containerd


def test_unused_images_go_but_not_that_of_all_pods(containerd: Containerd, tmp_path: Path) -> None:
    """Without it, no pod started any more on a machine that cannot reach its registry."""
    containerd.add(Image(("OTHER=1",)), "localhost/other:1")
    containerd.add(Image(("ARCHIVED=1",)), "localhost/archived:1")

    async def free() -> list[str]:
        runtime, clock = ContainerRuntime(containerd.socket), ManualClock()
        cleaning = ImageAndLogGarbageCollector(
            runtime,
            NodeConfig(tmp_path, 2**30, cluster_dns=()),
            clock,
            Mock(),
            lambda: ["localhost/archived:1"],
        )
        try:
            await cleaning.remove_unused_images(2**40)
            names = [name for image in await runtime.images.all() for name in image.names]
            assert "localhost/other:1" in names, "a new image can stay for a while"
            await clock.advance(120)
            await cleaning.remove_unused_images(2**40)
            return [name for image in await runtime.images.all() for name in image.names]
        finally:
            await runtime.close()

    names = asyncio.run(free())
    assert "localhost/other:1" not in names
    assert {IMAGE, "localhost/archived:1"} <= set(names)
