"""Limits the space that logs and images take on a node."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError
from decube.parts.orchestrator.agent.host_stats import missing_bytes
from decube.parts.orchestrator.agent.runtime.cri_config import POD_UID_LABEL

if TYPE_CHECKING:
    from pathlib import Path

    from decube.containers.client import ContainerRuntime
    from decube.containers.types import Image
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.runtime.cri_config import Facts

_CHECK_S: Final = 10.0
_LOG_BYTES_MAX: Final = 10 * 2**20
_LOGS_MAX: Final = 5
_log = structlog.get_logger("decube.agent")


class Cleaning:
    """Rotates logs, and removes images that no container uses."""

    def __init__(self, runtime: ContainerRuntime, facts: Facts, clock: Clock) -> None:
        self._runtime = runtime
        self._logs = facts.logs
        self._clock = clock
        self._used_s: dict[str, float] = {}

    async def run(self) -> None:
        """Clean until cancelled."""
        while True:
            await self._clock.sleep(_CHECK_S)
            try:
                await self._rotate_logs()
                if missing := missing_bytes(await self._runtime.images.directory()):
                    await self.free(missing)
            except DecubeError as error:
                _log.warning("this node cannot be cleaned", error=error.message)

    async def _rotate_logs(self) -> None:
        """Begin a new file for each long log of a running container."""
        large = await asyncio.to_thread(_large_logs, self._logs)
        if not large:
            return
        for run in await self._runtime.list_containers():
            uid = run.labels.get(POD_UID_LABEL)
            if run.state != "running" or not uid:
                continue
            for file in large:
                is_own = file.stem == str(run.attempt) and file.parent.name == run.name
                if is_own and file.parent.parent.name.endswith(f"_{uid}"):
                    _rotate(file)
                    await self._runtime.reopen_log(run.id)

    async def make_room(self) -> None:
        """Remove unused images before pods have to go. Raises `DecubeError`."""
        missing = missing_bytes(await self._runtime.images.directory())
        await self.free(missing, is_urgent=True)

    async def free(self, wanted_bytes: int, *, is_urgent: bool = False) -> None:
        """Remove unused images until so much is free, first those that were used longest ago.

        Unless it is urgent, an image has to be seen twice: a pod may start soon with a new one.
        """
        images, now_s = await self._runtime.images.all(), self._clock.monotonic_s()
        known = {image.id for image in images} if is_urgent else set(self._used_s)
        in_use = {run.image_id for run in await self._runtime.list_containers()}
        if of_pods := await self._runtime.sandbox_image():
            in_use.add(of_pods.id)
        for image in images:
            if image.id in in_use or image.id not in self._used_s:
                self._used_s[image.id] = now_s
        unused = [one for one in images if one.id in known - in_use and not one.is_pinned]
        for image in chosen(unused, self._used_s, wanted_bytes):
            _log.info("an unused image is removed", image=(*image.names, image.id)[0])
            await self._runtime.images.remove(image.id)
            self._used_s.pop(image.id, None)


def chosen(images: list[Image], used_s: dict[str, float], wanted_bytes: int) -> list[Image]:
    """Return the images that have to go, first those that were used longest ago."""
    found = []
    for image in sorted(images, key=lambda one: used_s.get(one.id, 0.0)):
        if wanted_bytes <= 0:
            break
        found.append(image)
        wanted_bytes -= image.size_bytes
    return found


def _large_logs(logs: Path) -> list[Path]:
    found: list[Path] = []
    with suppress(FileNotFoundError):  # a pod was just removed: the others have their turn later
        files = logs.glob("*/*/*.log")
        found.extend(file for file in files if file.stat().st_size > _LOG_BYTES_MAX)
    return found


def _rotate(file: Path) -> None:
    """Give a log another name, and remove the oldest ones."""
    old = sorted(file.parent.glob(f"{file.name}.*"), key=lambda one: int(one.suffix[1:]))
    last = int(old[-1].suffix[1:]) if old else 0
    file.rename(file.with_name(f"{file.name}.{last + 1}"))
    for one in old[: max(0, len(old) + 2 - _LOGS_MAX)]:
        one.unlink(missing_ok=True)
