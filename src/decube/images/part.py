"""Adds the cluster's images to a server. Their code is loaded only once there is an image."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.presence import path_exists
from decube.kit.tasks import wait_at_most
from decube.model.reserved_keys import IMAGES_PREFIX
from decube.serving.part import ClusterRoutes, Part, Task
from decube.serving.problem_source import ProblemSource
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.images.server.maintenance import ImageMaintenance
    from decube.images.server.service import ImageCluster, ImageService
    from decube.model.problems import Problem
    from decube.store.protocol import Store

_POLL_S: Final = 10.0
_COUNT_IMAGES: Final = RangeRequest(range=KeyRange.prefix(IMAGES_PREFIX), count_only=True)


@dataclass(frozen=True, kw_only=True)
class ImagesNeeds:
    """What images need of their server. `cluster` is called on first use."""

    settings: Settings
    store: Store
    data_directory: Path
    cluster: Callable[[], ImageCluster]
    find_namespace_uid: Callable[[str], Awaitable[str]]
    is_leader: Callable[[], bool]
    wait_until_ready: Callable[[], Awaitable[None]]


class ImagesPart(Part):
    """The images' routes, their maintenance and their problems."""

    def __init__(self, needs: ImagesNeeds) -> None:
        self._needs = needs
        self._store = needs.store
        self._data_directory = needs.data_directory
        self._clock = SystemClock()
        self._is_used = asyncio.Event()

    @cached_property
    def service(self) -> ImageService:
        """The service, which is created on first use."""
        from decube.images.server import service  # noqa: PLC0415 - only with images

        self._is_used.set()
        settings = self._needs.settings.orchestrator
        limits = service.ImageLimits(
            settings.image_bytes_max,
            settings.image_quota_bytes,
            settings.image_cluster_quota_bytes,
            settings.image_retention.seconds,
        )
        return service.ImageService(
            self._needs.cluster(), self._data_directory, limits, self._clock
        )

    @cached_property
    def _maintenance(self) -> ImageMaintenance:
        from decube.images.server import maintenance  # noqa: PLC0415 - only with images

        return maintenance.ImageMaintenance(self.service, self._clock)

    def cluster_routes(self) -> Sequence[ClusterRoutes]:
        """Return the routes that push, list and pull images."""
        return (ClusterRoutes(("images",), self._load_routes),)

    def _load_routes(self) -> object:
        from decube.images import rest  # noqa: PLC0415 - only with images

        return rest.ImageRoutes(lambda: self.service, self._needs.find_namespace_uid)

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
        await self._needs.wait_until_ready()
        while not self._is_used.is_set() and not await self._has_images():
            await wait_at_most(self._is_used.wait(), _POLL_S)
        await self._maintenance.run(self._needs.is_leader)

    async def _find_problems(self) -> list[Problem]:
        if not await self._has_images():
            return []
        return await self._maintenance.find_problems(self._needs.settings.node.id)

    async def _has_images(self) -> bool:
        if path_exists(self._data_directory / "images"):
            return True
        try:
            return (await self._store.range(_COUNT_IMAGES)).count > 0
        except DecubeError:
            return False  # The store's failure has its own reports.
