"""Applies a node's image registry configuration, and preloads image archives from a directory.

An archive is imported when it appears or changes. Its images are exempt from garbage collection
while it is there, because no registry may have them. A file in the data directory records the
imports, so that a restart repeats only those whose images are missing.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.agent.node_state.problems import IMAGES_DEGRADED, NodeProblemType
from decube.cri.image_import import import_archive
from decube.cri.registries.puller import ImagePuller
from decube.kit.errors import DecubeError, Invalid, system_reason
from decube.kit.files import FileSignature, file_signature, replace_file
from decube.kit.tasks import wait_at_most
from decube.kit.watched_directory import WatchedDirectory

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.agent.cluster_images import ClusterImagePuller
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.agent.options import AgentOptions
    from decube.client.kubernetes.client import KubernetesClient
    from decube.cri.client import ContainerRuntime
    from decube.kit.clock import Clock

_ARCHIVE_SUFFIXES: Final = (".tar", ".tgz", ".tar.gz", ".tar.bz2", ".tar.xz", ".tar.zst", ".tzst")
_POLL_S: Final = 3.0
_RETRY_S: Final = 60.0
_START_WAIT_S_MAX: Final = 120.0
_NOTICE_S_MAX: Final = 10.0
_NOTICE_POLL_S: Final = 0.05
_REGISTRIES_INVALID: Final = NodeProblemType(IMAGES_DEGRADED, "RegistriesNotApplied")
_IMPORT_FAILED: Final = NodeProblemType(IMAGES_DEGRADED, "ImageImportFailed")
_log = structlog.get_logger("decube.agent")


class _ImportedImageArchive(msgspec.Struct):
    """The image names in an imported archive, and its `stat` data, which reveals later changes."""

    names: list[str]
    signature: FileSignature = None


class ImageRegistryAndArchiveManager:
    """Applies the node's image registry configuration, and imports image archives from disk."""

    def __init__(
        self,
        api: KubernetesClient,
        runtime: ContainerRuntime,
        options: AgentOptions,
        problems: NodeProblemTracker,
        clock: Clock,
    ) -> None:
        self.puller = ImagePuller(runtime, options.registries)
        self._api = api
        self._cluster_puller: ClusterImagePuller | None = None
        self._runtime = runtime
        self._problems = problems
        self._clock = clock
        self._directory = WatchedDirectory(
            options.images, _ARCHIVE_SUFFIXES, clock, missing_ok=True
        )
        self._record_file = options.data / "imported-images.json"
        self._scratch_file = options.data / "importing.tar"
        self._imports = _load_archive_import_checkpoint(self._record_file)
        self._errors: dict[Path, str] = {}
        self._has_imported = asyncio.Event()

    async def pull_cluster_image(self, namespace: str, image: str, *, is_present: bool) -> None:
        """Pull one of the cluster's images for a pod of a namespace. Raises `DecubeError`."""
        from decube.agent import cluster_images  # noqa: PLC0415 - only with such images

        if self._cluster_puller is None:
            self._cluster_puller = cluster_images.ClusterImagePuller(self._api, self._runtime)
        await self._cluster_puller.pull(namespace, image, is_present=is_present)

    def images_exempt_from_gc(self) -> list[str]:
        """Return the images imported from archives, which image garbage collection must keep."""
        return [name for entry in self._imports.values() for name in entry.names]

    async def wait_for_initial_archive_import(self) -> None:
        """Wait up to two minutes for the initial import of the image archives on this node."""
        await wait_at_most(self._has_imported.wait(), _START_WAIT_S_MAX)

    async def watch_registry_config_file(self, on_change: Callable[[], None]) -> None:
        """Apply each change of the image registry configuration file until cancelled.

        The port for the cluster's images closes with this task.
        """
        try:
            await self._apply_registry_config_changes(on_change)
        finally:
            if self._cluster_puller is not None:
                self._cluster_puller.close()
                self._cluster_puller = None

    async def _apply_registry_config_changes(self, on_change: Callable[[], None]) -> None:
        applied = self.puller.applied_version
        while True:
            await self.puller.refresh()
            if self.puller.applied_version not in (None, applied):
                on_change()
            applied = self.puller.applied_version
            if self.puller.problem:
                self._problems.report(_REGISTRIES_INVALID, self.puller.problem)
            else:
                self._problems.clear(_REGISTRIES_INVALID)
            await self._clock.sleep(_POLL_S)

    async def watch_image_archives(self, on_change: Callable[[], None]) -> None:
        """Import new and changed archives, and retry failed ones, until cancelled."""
        retry_at_s = 0.0
        while True:
            is_retry = self._clock.monotonic_s() >= retry_at_s
            try:
                await self._import_changed_archives(on_change, is_retry=is_retry)
            except OSError as error:
                message = f"cannot use {error.filename}: {system_reason(error)}"
                self._problems.report(_IMPORT_FAILED, message)
            else:
                errors = {
                    self._directory.name_of(file): error for file, error in self._errors.items()
                }
                self._problems.report_or_clear_problem_with_details(_IMPORT_FAILED, errors)
            finally:
                self._has_imported.set()
            if is_retry:
                retry_at_s = self._clock.monotonic_s() + _RETRY_S
            await self._clock.sleep(_POLL_S)

    async def _import_changed_archives(
        self, on_change: Callable[[], None], *, is_retry: bool
    ) -> None:
        """Import new and changed image archives into the container runtime. Raises `OSError`.

        With `is_retry`, also retries the archives whose import failed earlier.
        """
        changed, present = await self._directory.poll()
        before = msgspec.json.encode(self._imports)
        names = set(map(self._directory.name_of, present))
        self._imports = {name: entry for name, entry in self._imports.items() if name in names}
        self._errors = {file: error for file, error in self._errors.items() if file in present}
        for file in sorted({*changed, *(self._errors if is_retry else ())}):
            try:
                await self._import_image_archive(file)
            except DecubeError as error:
                self._errors[file] = error.message
            else:
                self._errors.pop(file, None)
                on_change()
        if (record := msgspec.json.encode(self._imports)) != before:
            await asyncio.to_thread(replace_file, self._record_file, record)

    async def _import_image_archive(self, file: Path) -> None:
        """Import an image archive, unless the runtime has its images. Raises `DecubeError`."""
        from decube.cri import image_archives  # noqa: PLC0415 - most nodes have none

        key, signature = self._directory.name_of(file), file_signature(file)
        known = self._imports.get(key)
        if (
            known
            and known.signature == signature
            and not await self._images_missing_from_runtime(known.names)
        ):
            return
        try:
            plain = await asyncio.to_thread(
                image_archives.decompress_archive, file, self._scratch_file
            )
            names = await asyncio.to_thread(image_archives.read_image_names, plain)
            self._imports[key] = _ImportedImageArchive(names)  # Exempts them from GC at once.
            await import_archive(self._runtime.socket, plain)
        finally:
            self._scratch_file.unlink(missing_ok=True)
        await self._wait_until_runtime_has_images(names)
        self._imports[key] = _ImportedImageArchive(names, signature)
        _log.info("an image archive is imported", file=key, images=names)

    async def _wait_until_runtime_has_images(self, names: list[str]) -> None:
        """Wait until the CRI has noticed imported images. Raises `DecubeError`."""
        deadline_s = self._clock.monotonic_s() + _NOTICE_S_MAX
        while missing := await self._images_missing_from_runtime(names):
            if self._clock.monotonic_s() > deadline_s:
                raise Invalid(f"it does not contain {missing[0]} for this machine's architecture")
            await self._clock.sleep(_NOTICE_POLL_S)

    async def _images_missing_from_runtime(self, names: list[str]) -> list[str]:
        return [name for name in names if await self._runtime.images.find(name) is None]


def _load_archive_import_checkpoint(file: Path) -> dict[str, _ImportedImageArchive]:
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode(file.read_bytes(), type=dict[str, _ImportedImageArchive])
    return {}
