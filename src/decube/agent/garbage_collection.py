"""Frees the node's disk: rotates container logs, and garbage collects unused images."""

from __future__ import annotations

import asyncio
import math
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.host_stats import has_inode_pressure, image_gc_bytes_to_free
from decube.agent.runtime.cri_config import POD_UID_LABEL, NodeConfig
from decube.agent.runtime.logs import remove_dangling_log_symlinks, rotated_logs
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from decube.agent.events import NodeEventRecorder
    from decube.cri.client import ContainerRuntime
    from decube.cri.types import Image
    from decube.kit.clock import Clock
    from decube.kube.api import ContainerImage

_INTERVAL_S: Final = 10.0
_DETECT_INTERVAL_S: Final = 60.0
_IMAGE_AGE_S_MIN: Final = 120.0
_FAILURE_EVENT_INTERVAL_S: Final = 300.0
"""Image GC must fail this long for each event: the kubelet reports its second failure in a row."""
_STATUS_INTERVAL_S_MIN: Final = 30.0
"""The images in the Node's status change at most this often, as with the kubelet."""
_STATUS_IMAGES_MAX: Final = 50
_STATUS_NAMES_MAX: Final = 5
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
        events: NodeEventRecorder,
        protected_images: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        """`protected_images` returns the names of images that are never removed."""
        self.status_images: list[ContainerImage] | None = None
        """The Node's `status.images`; None until the images were listed."""
        self._status_at_s = -math.inf
        self._protected_images = protected_images
        self._runtime = runtime
        self._log_root = config.log_root
        self._clock = clock
        self._events = events
        self._detected_at_s = -math.inf
        self._first_detected_s: dict[str, float] = {}
        self._last_used_s: dict[str, float] = {}
        self._prefetched_ids: set[str] = set()

    def report_image(self, image_id: str) -> None:
        """List a prefetched image in `status_images` soon, however small it is."""
        self._prefetched_ids.add(image_id)
        self._detected_at_s = self._status_at_s = -math.inf

    async def run(self) -> None:
        """Rotate logs, and remove images if their filesystem is too full, until cancelled."""
        failing_since_s = self._clock.monotonic_s()
        while True:
            await self._clock.sleep(_INTERVAL_S)
            failure = ""
            try:
                await asyncio.to_thread(remove_dangling_log_symlinks, self._log_root)
                await self._rotate_logs()
                if missing := image_gc_bytes_to_free(await self._runtime.images.directory()):
                    if await self.remove_unused_images(missing):
                        failure = "Failed to free sufficient space by deleting unused images"
                elif self._clock.monotonic_s() - self._detected_at_s >= _DETECT_INTERVAL_S:
                    await self._detect_unused_images()
            except DecubeError as error:
                _log.warning("log rotation or image GC failed", error=error.message)
                failure = error.message
            now_s = self._clock.monotonic_s()
            if not failure:
                failing_since_s = now_s
            elif now_s - failing_since_s >= _FAILURE_EVENT_INTERVAL_S:
                self._events.record_node_event("ImageGCFailed", failure, is_warning=True)
                failing_since_s = now_s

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
                    await self._rotate_log(file, instance.id)

    async def _rotate_log(self, file: Path, container_id: str) -> None:
        rotated = _rotate_log_file(file)
        try:
            await self._runtime.reopen_log(container_id)
        except DecubeError as error:
            _log.warning("cannot rotate a log", file=str(file), error=error.message)
            if not file.exists():  # noqa: ASYNC240 - a local file
                rotated.rename(file)  # It would grow without a limit under its new name.

    async def remove_images_under_disk_pressure(self) -> None:
        """Remove unused images under disk pressure, before any eviction. Raises `DecubeError`."""
        directory = await self._runtime.images.directory()
        # The runtime does not report the inodes of an image, so all unused ones go.
        missing = (
            sys.maxsize if has_inode_pressure(directory) else image_gc_bytes_to_free(directory)
        )
        await self.remove_unused_images(missing, is_urgent=True)

    async def remove_unused_images(self, bytes_to_free: int, *, is_urgent: bool = False) -> int:
        """Remove unused images, least recently used first, like the kubelet's `freeSpace`.

        Unless `is_urgent`, keeps newly detected images, which a starting pod may need. Returns
        the bytes that remain to be freed.
        """
        unused = await self._detect_unused_images()
        detected_s, used_s = self._first_detected_s, self._last_used_s
        unused.sort(key=lambda image: (used_s.get(image.id, -math.inf), detected_s[image.id]))
        for image in unused:
            if bytes_to_free <= 0:
                break
            if (
                not is_urgent
                and self._clock.monotonic_s() - detected_s[image.id] < _IMAGE_AGE_S_MIN
            ):
                continue
            name = (*image.names, image.id)[0]
            _log.info("removing an unused image", image=name)
            try:
                await self._runtime.images.remove(image.id)
            except DecubeError as error:
                _log.warning("cannot remove an image", image=name, error=error.message)
            else:
                bytes_to_free -= image.size_bytes
        return max(0, bytes_to_free)

    async def _detect_unused_images(self) -> list[Image]:
        """Record which images are new or in use, like `detectImages`. Return the removable ones."""
        images = await self._runtime.images.all()
        in_use = {instance.image_id for instance in await self._runtime.list_containers()}
        if sandbox_image := await self._runtime.sandbox_image():
            in_use.add(sandbox_image.id)
        for name in self._protected_images():
            if protected := await self._runtime.images.find(name):
                in_use.add(protected.id)
        now_s = self._detected_at_s = self._clock.monotonic_s()
        ids = {image.id for image in images}
        self._prefetched_ids &= ids
        if now_s - self._status_at_s >= _STATUS_INTERVAL_S_MIN:
            self.status_images = _images_for_status(images, in_use | self._prefetched_ids)
            self._status_at_s = now_s
        used_s = self._last_used_s | dict.fromkeys(in_use, now_s)
        self._first_detected_s = {id_: self._first_detected_s.get(id_, now_s) for id_ in ids}
        self._last_used_s = {id_: used_s[id_] for id_ in ids & used_s.keys()}
        return [image for image in images if image.id not in in_use and not image.is_pinned]


def _images_for_status(images: list[Image], needed_ids: set[str]) -> list[ContainerImage]:
    """Return `status.images` in a stable order, with digests before tags like the kubelet.

    The kubelet lists only the largest. The leader must also find those that applications need.
    """
    ordered = sorted(images, key=lambda image: (-image.size_bytes, image.id))
    needed = [image for image in ordered[_STATUS_IMAGES_MAX:] if image.id in needed_ids]
    return [
        {
            "names": sorted(image.names, key=lambda name: ("@" not in name, name))[
                :_STATUS_NAMES_MAX
            ],
            "sizeBytes": image.size_bytes,
        }
        for image in (*ordered[:_STATUS_IMAGES_MAX], *needed[:_STATUS_IMAGES_MAX])
    ]


def _find_oversized_logs(logs: Path) -> list[Path]:
    large: list[Path] = []
    with suppress(FileNotFoundError):  # A pod was just removed; the next pass gets the rest.
        files = logs.glob("*/*/*.log")
        large.extend(file for file in files if file.stat().st_size > _LOG_BYTES_MAX)
    return large


def _rotate_log_file(file: Path) -> Path:
    """Rename a log to the next numbered suffix, and delete the oldest rotated files."""
    old = rotated_logs(file)
    for rotated in list(old.values())[: max(0, len(old) + 2 - _LOG_FILES_MAX)]:
        rotated.unlink(missing_ok=True)
    return file.rename(file.with_name(f"{file.name}.{max(old, default=0) + 1}"))
