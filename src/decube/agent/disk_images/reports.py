"""What an agent reports of a disk image, in the annotations of its PersistentVolume."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from decube.kube.metadata import annotations_of, name_of
from decube.kube.volume_kinds import ENFORCED_LIMIT, NEARLY_FULL, NO_LIMIT, limit_bytes_of

if TYPE_CHECKING:
    from decube.agent.disk_images.store import DiskImageStore
    from decube.kube.api import PersistentVolume

_FREE_PART_TO_WARN, _FREE_PART_TO_CLEAR = 0.10, 0.15
"""They differ, so that a volume near the line does not write to the store all the time."""


def report_on(images: DiskImageStore, volume: PersistentVolume) -> dict[str, str]:
    """Return the annotations of a mounted image that has its size. Raises `OSError`."""
    if (limit_bytes := limit_bytes_of(volume)) is None:
        return {ENFORCED_LIMIT: NO_LIMIT}
    disk = os.statvfs(images.mount_point(name_of(volume)))
    was_nearly_full = annotations_of(volume).get(NEARLY_FULL) == "true"
    free_part_min = _FREE_PART_TO_CLEAR if was_nearly_full else _FREE_PART_TO_WARN
    size_bytes = min(limit_bytes, disk.f_blocks * disk.f_frsize)
    is_nearly_full = disk.f_bavail * disk.f_frsize < free_part_min * size_bytes
    return {
        ENFORCED_LIMIT: str(volume["spec"]["capacity"]["storage"]),
        NEARLY_FULL: str(is_nearly_full).lower(),
    }
