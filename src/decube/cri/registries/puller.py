"""Pulls images with the settings of `registries.yaml`, and follows changes of that file.

Credentials travel in each request to the runtime, which sends them only to their host. So they are
in no other file, and need nothing of containerd's configuration.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from decube.cri.image_names import registry_of
from decube.cri.registries.hosts import (
    find_hosts_directory,
    render_hosts_files,
    sync_hosts_files,
)
from decube.cri.registries.settings import RegistrySettings
from decube.kit.errors import DecubeError, Invalid
from decube.kit.files import FileSignature, file_signature
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.cri.client import ContainerRuntime
    from decube.cri.types import RegistryAuth


class ImagePuller:
    """Pulls images for an agent or an executor. An invalid file leaves the last valid settings."""

    def __init__(self, runtime: ContainerRuntime, file: Path) -> None:
        self.problem = ""
        """Why the file is not in effect, or ""."""
        self.applied_version: tuple[FileSignature] | None = None
        """Identifies the content, or the absence, of the file while it is in effect."""
        self._runtime = runtime
        self._file = file
        self._settings = RegistrySettings()
        self._lock = asyncio.Lock()

    async def pull(self, image: str, preferred: Sequence[RegistryAuth] = ()) -> None:
        """Pull an image with the first credentials that work. Raises `DecubeError`.

        `preferred` credentials, such as those of a pod, are tried before those of the file.
        """
        await self.refresh()
        auths = [*preferred, *self._settings.credentials_for(registry_of(image))]
        for auth in auths[:-1]:
            with suppress(DecubeError):
                return await self._runtime.images.pull(image, auth)
        return await self._runtime.images.pull(image, auths[-1] if auths else None)

    async def refresh(self) -> None:
        """Apply the file if it has changed, or if the last attempt failed; see `problem`."""
        async with self._lock:
            version = (file_signature(self._file),)
            if version == self.applied_version:
                return
            try:
                self._settings = await asyncio.to_thread(_read_settings, self._file)
                await self._write_hosts_files()
            except Invalid as error:
                self.applied_version, self.problem = None, error.message
            except DecubeError:
                self.applied_version = None  # The runtime is down, which its other users report.
            else:
                self.applied_version, self.problem = version, ""

    async def _write_hosts_files(self) -> None:
        files = render_hosts_files(self._settings)
        try:
            directory = await find_hosts_directory(self._runtime)
            await asyncio.to_thread(sync_hosts_files, directory, files, self._file)
        except Invalid:
            if files:  # Otherwise the runtime needs no such directory.
                raise


def _read_settings(file: Path) -> RegistrySettings:
    """Read the file. Most nodes have none, and then save the memory of the YAML parser."""
    with suppress(OSError):  # The reader reports it.
        if not path_exists(file):
            return RegistrySettings()
    from decube.cri.registries.settings_file import read_registry_settings  # noqa: PLC0415

    return read_registry_settings(file)
