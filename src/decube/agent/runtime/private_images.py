"""Keeps an image that was prefetched with a namespace's pull Secrets from other namespaces.

Any pod may use an image that is on its node. A prefetch must not widen that to nodes on which the
image has never run. So the pods of another namespace get it only after a pull of their own.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec
import structlog

from decube.cri.image_names import stored_name
from decube.kit.errors import Unavailable, system_reason
from decube.kit.files import replace_file_durably

if TYPE_CHECKING:
    from collections.abc import Collection
    from pathlib import Path

    from decube.cri.types import Image

_log = structlog.get_logger("decube.agent")


class PrivateImages:
    """The namespaces that may use each such image. All changes raise `Unavailable`."""

    def __init__(self, file: Path) -> None:
        self._file, self._lock = file, asyncio.Lock()
        self._namespaces: dict[str, set[str]] = {}
        """By the id of an image, or by its name while it is being pulled."""
        try:
            self._namespaces = msgspec.json.decode(file.read_bytes(), type=dict[str, set[str]])
        except FileNotFoundError:
            pass
        except (OSError, msgspec.DecodeError) as error:
            _log.warning("cannot read who may use prefetched images", error=str(error))

    def allows(self, namespace: str, image: Image) -> bool:
        """Return whether a namespace may use an image without a pull."""
        return all(namespace in self._namespaces[key] for key in self._keys_of(image))

    async def allow(self, namespace: str, image: Image) -> None:
        """Record that a namespace has pulled an image itself."""
        if not self.allows(namespace, image):
            for key in self._keys_of(image):
                self._namespaces[key].add(namespace)
            await self._save()

    async def reserve(self, namespace: str, name: str) -> None:
        """Restrict an image that is about to be pulled."""
        self._namespaces[stored_name(name)] = {namespace}
        await self._save()

    async def settle(self, name: str, new: Image | None, present_ids: Collection[str]) -> None:
        """End a reservation. `new` is the pulled image, unless the node had it by another name."""
        namespaces = self._namespaces.pop(stored_name(name))
        self._namespaces = {
            key: allowed
            for key, allowed in self._namespaces.items()
            if key in present_ids or "/" in key
        }
        if new is not None:
            self._namespaces[new.id] = namespaces
        await self._save()

    def _keys_of(self, image: Image) -> set[str]:
        return self._namespaces.keys() & {image.id, *image.names} if self._namespaces else set()

    async def _save(self) -> None:
        async with self._lock:
            content = msgspec.json.encode(self._namespaces)
            try:
                await asyncio.to_thread(replace_file_durably, self._file, content)
            except OSError as error:
                raise Unavailable(f"cannot write {self._file}: {system_reason(error)}") from error
