"""Reads what `decube deploy` must know about an image, and only a node can find out."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from decube.cri.image_names import repository_of
from decube.kube.docker.images import HealthCheck, ImageReport

if TYPE_CHECKING:
    from decube.cri.client import ContainerRuntime

_BLOBS: Final = "io.containerd.content.v1.content/blobs"
_CONFIG_BYTES_MAX: Final = 1 << 20
_REPORTED_BYTES_MAX: Final = 16_384


class _Settings(msgspec.Struct):
    health_check: HealthCheck | None = msgspec.field(default=None, name="Healthcheck")


class _ImageConfig(msgspec.Struct):
    config: _Settings | None = None


async def report_image(runtime: ContainerRuntime, name: str) -> ImageReport | None:
    """Return the report on an image, None if it is not present. Raises `DecubeError`."""
    if (image := await runtime.images.find(name)) is None:
        return None
    prefix = f"{repository_of(name)}@"
    digests = (other.removeprefix(prefix) for other in image.names if other.startswith(prefix))
    digest, settings = min(digests, default=""), None
    # The CRI omits a `HEALTHCHECK`. But an image's id is the digest of its configuration.
    if root := (await runtime.config()).get("containerdRootDir"):
        settings = await asyncio.to_thread(_read_settings, Path(root, _BLOBS, *image.id.split(":")))
    check = None if settings is None else settings.health_check or HealthCheck()
    entrypoint, command = await runtime.images.entrypoint_and_command(name)
    return ImageReport(name, image.id, digest, check, command, entrypoint)


def _read_settings(file: Path) -> _Settings | None:
    try:
        with file.open("rb") as blob:
            config = msgspec.json.decode(blob.read(_CONFIG_BYTES_MAX), type=_ImageConfig).config
    except OSError, ValueError, RecursionError:
        return None
    settings = config or _Settings()
    return settings if len(msgspec.json.encode(settings)) <= _REPORTED_BYTES_MAX else None
