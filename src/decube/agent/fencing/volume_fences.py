"""Finds the fences that a pod needs for its volumes, and records them for the next agent."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.volumes.sources import volumes_in_use
from decube.kube.fencing.marks import needs_fence
from decube.kube.fencing.protocol import volume_fence, volume_of_fence
from decube.kube.metadata import name_of
from decube.kube.pods import pvc_name_of_pod_volume

if TYPE_CHECKING:
    from decube.agent.volumes.local import LocalPathVolumeManager
    from decube.agent.volumes.manager import VolumeManager
    from decube.kube.api import PersistentVolume, Pod

_MARKS: Final = "fenced-volumes"
"""In a pod's directory, with an empty file for each volume that its sandbox has rules for."""


class VolumeFences:
    """Reads what the agent already watches or has cached."""

    def __init__(self, volumes: VolumeManager, local: LocalPathVolumeManager) -> None:
        self._volumes, self._local = volumes, local

    @property
    def is_any_needed(self) -> bool:
        """Whether a volume of this node is known to need a fence."""
        return any(map(needs_fence, self._local.watched_volumes.values()))

    def is_unneeded(self, fence: str) -> bool:
        """Return whether a fence is of a volume that has ceased to be replicated."""
        volume = self._local.watched_volumes.get(("", volume_of_fence(fence)))
        return volume is not None and not needs_fence(volume)

    async def find_needs(self, pod: Pod) -> dict[str, bool]:
        """Return whether the fence of each of a pod's volumes is needed. Raises `DecubeError`."""
        bound = [await self._volumes.get_bound_persistent_volume(pod, c) for c in _claims_of(pod)]
        latest = map(self._latest_version, bound)
        return {volume_fence(name_of(volume)): needs_fence(volume) for volume in latest}

    def marked(self, pod: Pod) -> set[str]:
        """Return the fences of the last `mark`."""
        if _claims_of(pod):
            directory = self._volumes.pod_directory(pod) / _MARKS
            with suppress(FileNotFoundError):
                return {volume_fence(file.name) for file in directory.iterdir()}
        return set()

    def mark(self, pod: Pod, fences: set[str]) -> None:
        """Record the fences that a pod's sandbox has rules for."""
        directory, marked = self._volumes.pod_directory(pod) / _MARKS, self.marked(pod)
        with suppress(OSError):  # On a full disk, the annotations of the volumes must do.
            for volume in filter(None, map(volume_of_fence, fences - marked)):
                directory.mkdir(exist_ok=True)
                (directory / volume).touch()
            for volume in map(volume_of_fence, marked - fences):
                (directory / volume).unlink(missing_ok=True)

    def _latest_version(self, volume: PersistentVolume) -> PersistentVolume:
        watched = self._local.watched_volumes.get(("", name_of(volume)), volume)
        return max(volume, watched, key=lambda item: int(item["metadata"]["resourceVersion"]))


def _claims_of(pod: Pod) -> list[str]:
    claims = (pvc_name_of_pod_volume(pod, volume) for volume in volumes_in_use(pod))
    return list(filter(None, claims))
