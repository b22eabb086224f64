"""Keeps an image that was prefetched with a namespace's pull Secrets from other namespaces.

Any pod may use an image that is on its node. A prefetch must not widen that to nodes on which the
image has never run. So the pods and jobs of another namespace get it only after a pull of their
own.

The record is a file beside the runtime's images, where the agent writes it and executors read it.
If it cannot be read, any image from a registry may be private.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec

from decube.cri.image_names import stored_name
from decube.images.references import owning_namespaces
from decube.kit.errors import Corrupt, Unavailable, system_reason
from decube.kit.files import replace_file_durably

if TYPE_CHECKING:
    from collections.abc import Callable, Collection
    from pathlib import Path

    from decube.cri.client import ContainerRuntime
    from decube.cri.types import Image

FILE_NAME: Final = "decube-private-images.json"
type _Record = dict[str, set[str]]
"""The namespaces by the id of an image, or by its name while it is being pulled."""


async def may_use_without_pull(runtime: ContainerRuntime, namespace: str, image: Image) -> bool:
    """Answer for a process other than the agent. Raises `DecubeError` if the runtime fails."""
    file = await runtime.images.directory() / FILE_NAME
    try:
        return _allows(await asyncio.to_thread(_read, file), namespace, image)
    except Corrupt:
        return not _may_be_prefetched(image)


class PrivateImages:
    """The agent's record of who may use each such image. All methods raise `DecubeError`."""

    def __init__(self, runtime: ContainerRuntime, on_damage: Callable[[str], None]) -> None:
        self._runtime, self._on_damage, self._lock = runtime, on_damage, asyncio.Lock()
        self._record: _Record | None = None

    async def allows(self, namespace: str, image: Image) -> bool:
        """Return whether a namespace may use an image without a pull."""
        return _allows(await self._load(), namespace, image)

    async def allow(self, namespace: str, image: Image) -> None:
        """Record that a namespace has pulled an image itself."""
        if not _allows(record := await self._load(), namespace, image):
            for key in _keys_of(record, image):
                record[key].add(namespace)
            await self._save(record)

    async def reserve(self, namespace: str, name: str) -> None:
        """Restrict an image that is about to be pulled."""
        record = await self._load()
        record[stored_name(name)] = {namespace}
        await self._save(record)

    async def settle(self, name: str, new: Image | None, present_ids: Collection[str]) -> None:
        """End a reservation. `new` is the pulled image, unless the node had it by another name."""
        record = await self._load()
        namespaces = record.pop(stored_name(name))
        for key in [key for key in record if key not in present_ids and "/" not in key]:
            del record[key]
        if new is not None:
            record[new.id] = namespaces
        await self._save(record)

    async def _load(self) -> _Record:
        async with self._lock:
            if self._record is None:
                file = await self._runtime.images.directory() / FILE_NAME
                try:
                    self._record = await asyncio.to_thread(_read, file)
                except Corrupt as error:
                    # The file stays until the next change, so a restart before it does the same.
                    self._record = await self._restrict_all_images()
                    self._on_damage(
                        f"{error.message}; so each namespace pulls an image once more, unless it "
                        "has a container of it"
                    )
            return self._record

    async def _restrict_all_images(self) -> _Record:
        """Leave each image to those who run it, so that they can restart without a registry."""
        namespaces = {box.id: box.namespace for box in await self._runtime.list_sandboxes({})}
        containers = await self._runtime.list_containers()
        return {
            image.id: {
                namespaces[container.sandbox_id]
                for container in containers
                if container.image_id in (image.id, *image.names)
                and container.sandbox_id in namespaces
            }
            for image in await self._runtime.images.all()
            if _may_be_prefetched(image)
        }

    async def _save(self, record: _Record) -> None:
        async with self._lock:
            file = await self._runtime.images.directory() / FILE_NAME
            try:
                await asyncio.to_thread(replace_file_durably, file, msgspec.json.encode(record))
            except OSError as error:
                raise Unavailable(f"cannot write {file}: {system_reason(error)}") from error


def _read(file: Path) -> _Record:
    try:
        return msgspec.json.decode(file.read_bytes(), type=dict[str, set[str]])
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise Corrupt(f"cannot read {file}: {system_reason(error)}") from error
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Corrupt(f"{file} is damaged: {error}") from error


def _may_be_prefetched(image: Image) -> bool:
    """Exclude the images of archives, which have no digest, and those of the cluster."""
    return any("@" in name for name in image.names) and not owning_namespaces(image.names)


def _allows(record: _Record, namespace: str, image: Image) -> bool:
    return all(namespace in record[key] for key in _keys_of(record, image))


def _keys_of(record: _Record, image: Image) -> set[str]:
    return record.keys() & {image.id, *image.names}
