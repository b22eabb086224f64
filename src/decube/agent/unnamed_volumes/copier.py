"""Puts the files of a project into the volumes of a pod, before each start of its container."""

from __future__ import annotations

import base64
import hashlib
import threading
from contextlib import closing, suppress
from functools import partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakValueDictionary

import msgspec

from decube.agent.host_stats import disk_usage
from decube.agent.references import PodConfigError
from decube.agent.unnamed_volumes import merging
from decube.agent.unnamed_volumes.sources import Source
from decube.agent.volumes.sources import is_volume_read_only
from decube.cri.container_files import find_root_mount
from decube.kit.disk_reserve import require_space
from decube.kit.errors import DecubeError
from decube.kit.text import join_abbreviated
from decube.kube.metadata import annotations_of, namespace_of, uid_of
from decube.kube.unnamed_volumes.copies import CONTENT, Copy, copies_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.agent.unnamed_volumes.node import NodeComponents
    from decube.cri.container_files import ContainerFiles
    from decube.kube.api import Pod, Volume

_NAMES_SHOWN_MAX: Final = 5


class _Started(NamedTuple):
    pod: Pod
    container_id: str
    sources: frozenset[tuple[Path, str]]
    """The volume and the source of each of its copies."""


class Copier:
    """Copies for the pods of a node. All methods raise `DecubeError`."""

    def __init__(self, node: NodeComponents) -> None:
        self._node = node
        self._locks = WeakValueDictionary[Path, threading.Lock]()
        self._started: dict[str, _Started] = {}

    async def create_mount_points(self, pod: Pod) -> None:
        """Create the files that a container mounts one by one."""
        for copy in copies_of(annotations_of(pod)):
            if any(entry.key and not entry.path for entry in copy.entries):
                volume, path = await self._directory(pod, copy), PurePosixPath(CONTENT, copy.path)
                create = partial(merging.ensure_file, volume, path)
                await self._node.volumes.run_file_operation(pod, create)

    async def copy(self, pod: Pod, container_id: str) -> None:
        """Give the volumes of a created container the files of its version."""
        sources = await self._merge_all(pod, container_id)
        self._started[uid_of(pod)] = _Started(pod, container_id, sources)

    async def _merge_all(self, pod: Pod, container_id: str) -> frozenset[tuple[Path, str]]:
        files, sources = await self._node.runtime.container_files(container_id), set()
        for copy in copies_of(annotations_of(pod)):
            volume = await self._directory(pod, copy)
            await self._merge(pod, copy, volume, files)
            sources.add((volume, copy.source))
        return frozenset(sources)

    async def after_end(self, uid: str) -> None:
        """Give the pod that remains its own version again, as after a rollout that has failed."""
        if (ended := self._started.pop(uid, None)) is None:
            return
        if others := [item for item in self._started.values() if item.sources & ended.sources]:
            newest = max(others, key=lambda item: item.pod["metadata"]["creationTimestamp"])
            with suppress(DecubeError):  # It is ending too, or copies at its next start.
                await self._merge_all(newest.pod, newest.container_id)

    def forget(self, uid: str) -> None:
        """Forget a pod that is gone."""
        self._started.pop(uid, None)

    async def _merge(self, pod: Pod, copy: Copy, volume: Path, files: ContainerFiles) -> None:
        run, path = self._node.volumes.run_file_operation, PurePosixPath(CONTENT, copy.path)
        uid, gid = files.user
        owner = (uid if copy.uid is None else copy.uid, gid if copy.gid is None else copy.gid)
        secret = _volume(pod, copy.secret).get("secret", {}).get("secretName", "")
        origin = files.image if copy.image_path else secret
        version = hashlib.sha256(msgspec.json.encode([copy, origin, owner])).hexdigest()
        # So a restart needs no API server.
        if await run(pod, partial(merging.has_version, volume, copy.source, version)):
            return
        lock = self._locks.setdefault(volume, threading.Lock())

        def merge(items: Iterable[merging.Item]) -> merging.Conflicts:
            with lock:
                return merging.merge(volume, copy.source, version, items, owner)

        if copy.image_path:
            root = await find_root_mount(self._node.runtime.socket, files)
            top = self._node.volumes.pod_directory(pod) / "root"
            source = Source(top, copy.image_path, root)
            conflicts = await run(pod, partial(_merge_image, source, volume, path, merge))
        else:
            conflicts = await run(pod, partial(merge, await self._items(pod, copy, secret)))
        self._report(pod, copy, conflicts)

    async def _items(self, pod: Pod, copy: Copy, secret: str) -> list[merging.Item]:
        data: dict[str, str] = {}
        if secret:
            stored = await self._node.references.get_secret(namespace_of(pod), {"name": secret})
            data = stored.get("data") or {}
        items = []
        for entry in copy.entries:
            path = PurePosixPath(CONTENT, copy.path, entry.path)
            if not entry.key:
                items.append(merging.Item(path, entry.mode))
            elif entry.key in data:
                content, is_setting = base64.b64decode(data[entry.key]), entry.is_configuration
                items += [merging.file_item(path, entry.mode, content, is_configuration=is_setting)]
            else:
                raise PodConfigError(f"the secret {secret} has no key {entry.key}")
        return items

    async def _directory(self, pod: Pod, copy: Copy) -> Path:
        volume = _volume(pod, copy.volume)
        # The agent must not write where the pod may only read, as in a `hostPath`.
        if volume.keys().isdisjoint({"emptyDir", "persistentVolumeClaim"}) or (
            is_volume_read_only(volume)
        ):
            raise PodConfigError(f"the volume {copy.volume} cannot get the files of a project")
        return await self._node.volumes.resolve_volume_host_path(pod, volume)

    def _report(self, pod: Pod, copy: Copy, conflicts: merging.Conflicts) -> None:
        claim = _volume(pod, copy.volume).get("persistentVolumeClaim", {}).get("claimName", "")
        for paths, reason, outcome in (
            (conflicts.kept, "FilesNotUpdated", "stays"),
            (conflicts.replaced, "FilesReplaced", f"is now in {merging.REPLACED}/"),
        ):
            if paths:
                names = join_abbreviated([ascii(str(path)) for path in paths], _NAMES_SHOWN_MAX)
                message = (
                    f"Both the project and the service have changed {names} in the volume "
                    f"{claim or copy.volume}. The service's version {outcome}."
                )
                self._node.events.record_pod_event(pod, reason, message, is_warning=True)


def _merge_image(
    source: Source,
    volume: Path,
    path: PurePosixPath,
    merge: Callable[[Iterable[merging.Item]], merging.Conflicts],
) -> merging.Conflicts:
    with source.opened() as directory:
        if directory is None:
            return merge(())
        require_space(volume, f"the copy of {source.path}", *disk_usage(directory))
        # Its open files would keep the mount busy after an error.
        with closing(merging.items_below(directory, path)) as items:
            return merge(items)


def _volume(pod: Pod, name: str) -> Volume:
    volumes = (volume for volume in pod["spec"].get("volumes", ()) if volume["name"] == name)
    absent: Volume = {"name": name}
    return next(volumes, absent)
