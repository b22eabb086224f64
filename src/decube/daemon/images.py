"""Adds the cluster's images to a server. Their code is loaded only once there is an image."""

from __future__ import annotations

import asyncio
from functools import cached_property
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.tasks import wait_at_most
from decube.model.reserved_keys import IMAGES_PREFIX
from decube.serving.part import Part, Task
from decube.serving.problem_source import ProblemSource
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.daemon.node_state import NodeState
    from decube.images.server.maintenance import ImageMaintenance
    from decube.images.server.service import ImageService
    from decube.model.problems import Problem
    from decube.orchestrator.part import KubernetesControlPlanePart
    from decube.store.protocol import Store

_POLL_S: Final = 10.0
_COUNT_IMAGES: Final = RangeRequest(range=KeyRange.prefix(IMAGES_PREFIX), count_only=True)


class ImagesPart(Part):
    """The images' service for the Kubernetes port, their maintenance and their problems."""

    def __init__(
        self,
        node: NodeState,
        store: Store,
        data_directory: Path,
        control_plane: KubernetesControlPlanePart,
    ) -> None:
        self._node = node
        self._store = store
        self._data_directory = data_directory
        self._control_plane = control_plane
        self._clock = SystemClock()
        self._is_used = asyncio.Event()
        control_plane.serve_images(lambda: self.service)

    @cached_property
    def service(self) -> ImageService:
        """The service, which is created on first use."""
        from decube.images.server import service  # noqa: PLC0415 - only with images

        self._is_used.set()
        node, control_plane = self._node, self._control_plane
        settings = node.settings.orchestrator
        cluster = service.ImageCluster(
            self._store,
            lambda: node.peer_directories(),  # noqa: PLW0108 - the attribute is replaced
            control_plane.servers.refresh_cached_server_list,
            control_plane.served_kinds,
        )
        limits = service.ImageLimits(
            settings.image_bytes_max,
            settings.image_quota_bytes,
            settings.image_cluster_quota_bytes,
            settings.image_retention.seconds,
        )
        return service.ImageService(cluster, self._data_directory, limits, self._clock)

    @cached_property
    def _maintenance(self) -> ImageMaintenance:
        from decube.images.server import maintenance  # noqa: PLC0415 - only with images

        return maintenance.ImageMaintenance(self.service, self._clock)

    def background_tasks(self) -> Sequence[Task]:
        """Return the task that repairs and collects images."""
        return (Task("images", self._maintain),)

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the source `images`."""
        source = ProblemSource(
            name="images",
            find=self._find_problems,
            permission=Permission("list", "images"),
            admits=lambda user: user.name != ANONYMOUS.name,
            interval_s=_POLL_S,
            is_namespaced=True,
            needs_roles=True,
            is_local=True,
        )
        return (source,)

    async def _maintain(self) -> None:
        await self._control_plane.wait_until_ready()
        while not self._is_used.is_set() and not await self._has_images():
            await wait_at_most(self._is_used.wait(), _POLL_S)
        await self._maintenance.run(lambda: self._node.leadership.is_leader)

    async def _find_problems(self) -> list[Problem]:
        if not await self._has_images():
            return []
        return await self._maintenance.find_problems(self._node.settings.node.id)

    async def _has_images(self) -> bool:
        if (self._data_directory / "images").exists():
            return True
        try:
            return (await self._store.range(_COUNT_IMAGES)).count > 0
        except DecubeError:
            return False  # The store's failure has its own reports.
