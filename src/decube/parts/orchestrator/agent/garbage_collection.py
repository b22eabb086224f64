"""Frees the node's disk: rotates container logs, and garbage collects unused images."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError
from decube.parts.orchestrator.agent.host_stats import image_gc_bytes_to_free, lacks_inodes
from decube.parts.orchestrator.agent.runtime.cri_config import POD_UID_LABEL, NodeConfig

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from decube.containers.client import ContainerRuntime
    from decube.containers.types import Image
    from decube.kit.clock import Clock

_INTERVAL_S: Final = 10.0
_LOG_BYTES_MAX: Final = 10 * 2**20
_LOG_FILES_MAX: Final = 5
_log = structlog.get_logger("decube.agent")


class ImageAndLogGarbageCollector:
    """Rotates container logs and removes unused images, like the kubelet."""

    def __init__(
        self,
        runtime: ContainerRuntime,
        config: NodeConfig,
        clock: Clock,
        protected_images: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        """`protected_images` returns the names of images that are never removed."""
        self._protected_images = protected_images
        self._runtime = runtime
        self._log_root = config.log_root
        self._clock = clock
        self._last_used_s: dict[str, float] = {}

    async def run(self) -> None:
        """Rotate logs, and remove images if their filesystem is too full, until cancelled."""
        while True:
            await self._clock.sleep(_INTERVAL_S)
            try:
                await self._rotate_logs()
                if missing := image_gc_bytes_to_free(await self._runtime.images.directory()):
                    await self.remove_unused_images(missing)
            except DecubeError as error:
                _log.warning("log rotation or image GC failed", error=error.message)

    async def _rotate_logs(self) -> None:
        """Rotate the logs of running containers that exceed 10 MiB."""
        large = await asyncio.to_thread(_find_oversized_logs, self._log_root)
        if not large:
            return
        for instance in await self._runtime.list_containers():
            uid = instance.labels.get(POD_UID_LABEL)
            if instance.state != "running" or not uid:
                continue
            for file in large:
                is_its_log = (
                    file.stem == str(instance.attempt) and file.parent.name == instance.name
                )
                if is_its_log and file.parent.parent.name.endswith(f"_{uid}"):
                    _rotate_log_file(file)
                    await self._runtime.reopen_log(instance.id)

    async def remove_images_under_disk_pressure(self) -> None:
        """Remove unused images under disk pressure, before any eviction. Raises `DecubeError`."""
        directory = await self._runtime.images.directory()
        # The runtime does not report the inodes of an image, so all unused ones go.
        missing = sys.maxsize if lacks_inodes(directory) else image_gc_bytes_to_free(directory)
        await self.remove_unused_images(missing, is_urgent=True)

    async def remove_unused_images(self, bytes_to_free: int, *, is_urgent: bool = False) -> None:
        """Remove unused images, least recently used first, like the kubelet's `freeSpace`.

        Unless `is_urgent`, keeps newly detected images, which a starting pod may need.
        """
        images, now_s = await self._runtime.images.all(), self._clock.monotonic_s()
        candidates = {image.id for image in images} if is_urgent else set(self._last_used_s)
        in_use = {instance.image_id for instance in await self._runtime.list_containers()}
        if sandbox_image := await self._runtime.sandbox_image():
            in_use.add(sandbox_image.id)
        for name in self._protected_images():
            if protected := await self._runtime.images.find(name):
                in_use.add(protected.id)
        for image in images:
            if image.id in in_use or image.id not in self._last_used_s:
                self._last_used_s[image.id] = now_s
        unused = [
            image for image in images if image.id in candidates - in_use and not image.is_pinned
        ]
        for image in images_to_remove(unused, self._last_used_s, bytes_to_free):
            _log.info("removing an unused image", image=(*image.names, image.id)[0])
            await self._runtime.images.remove(image.id)
            self._last_used_s.pop(image.id, None)


def images_to_remove(
    images: list[Image], last_used_s: dict[str, float], bytes_to_free: int
) -> list[Image]:
    """Return the least recently used images whose sizes add up to `bytes_to_free`."""
    selected = []
    for image in sorted(images, key=lambda candidate: last_used_s.get(candidate.id, 0.0)):
        if bytes_to_free <= 0:
            break
        selected.append(image)
        bytes_to_free -= image.size_bytes
    return selected


def _find_oversized_logs(logs: Path) -> list[Path]:
    large: list[Path] = []
    with suppress(FileNotFoundError):  # A pod was just removed; the next pass gets the rest.
        files = logs.glob("*/*/*.log")
        large.extend(file for file in files if file.stat().st_size > _LOG_BYTES_MAX)
    return large


def _rotate_log_file(file: Path) -> None:
    """Rename a log to the next numbered suffix, and delete the oldest rotated files."""
    old = sorted(file.parent.glob(f"{file.name}.*"), key=lambda rotated: int(rotated.suffix[1:]))
    last = int(old[-1].suffix[1:]) if old else 0
    file.rename(file.with_name(f"{file.name}.{last + 1}"))
    for rotated in old[: max(0, len(old) + 2 - _LOG_FILES_MAX)]:
        rotated.unlink(missing_ok=True)
