"""Gives a restarted container the files that it had, if its pod has `RESTARTS_IN_PLACE`.

Docker starts the same container again, whereas the CRI can only create a new one. So the new
instance and the one that has the files exchange their writable layers, in one atomic step. That
layer has a mark, by which it is found again if the agent dies before the new instance starts.
"""

from __future__ import annotations

import asyncio
import errno
import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.tree_removal import remove_tree
from decube.cri.container_files import find_root_mount
from decube.kit.errors import Unavailable, Unimplemented, system_reason
from decube.kit.process.libc import exchange_paths

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from decube.cri.client import ContainerRuntime
    from decube.cri.types import ContainerInstance
    from decube.kube.api import Container, Pod

_MARK: Final = "trusted.decube.files"
_SHARED_MEMORY: Final = "/dev/shm"  # noqa: S108 - in the container
_UNSUPPORTED: Final = (errno.EOPNOTSUPP, errno.EINVAL, errno.EXDEV, errno.EPERM, errno.ENOENT)
"""No retry helps with these, so the container would never run again."""


async def restore_files(
    runtime: ContainerRuntime, new_id: str, instances: Sequence[ContainerInstance]
) -> None:
    """Move the files of a container's earlier instances of the same image to the new one.

    Raises `Unimplemented` if this node cannot move them, and `DecubeError`.
    """
    if (new := next((instance for instance in instances if instance.id == new_id), None)) is None:
        raise Unavailable("the new container was removed before its start")
    layers = [
        (instance, await _find_writable_layer(runtime, instance.id))
        for instance in sorted(instances, key=lambda instance: -instance.attempt)
        if instance.id != new.id and (instance.name, instance.image_id) == (new.name, new.image_id)
    ]
    try:
        marked = [layer for _, layer in layers if _MARK in os.listxattr(layer)]
        used = [layer for instance, layer in layers if instance.state == "exited"]
        if layer := next(iter(marked + used), None):
            os.setxattr(layer, _MARK, b"")
            exchange_paths(layer, await _find_writable_layer(runtime, new.id))
    except OSError as error:
        kind = Unimplemented if error.errno in _UNSUPPORTED else Unavailable
        raise kind(f"cannot exchange the writable layers: {system_reason(error)}") from error


async def empty_memory(
    runtime: ContainerRuntime, new_id: str, sandbox_id: str, volumes: Iterable[Path]
) -> None:
    """Empty `volumes` and `/dev/shm`, which Docker mounts anew, so that no stale lock stays."""
    shared = (await runtime.container_files(new_id)).mounts.get(_SHARED_MEMORY)
    # It can also be a volume, or the node's.
    of_sandbox = [shared] if shared and sandbox_id in shared.parts else []
    for directory in (*volumes, *of_sandbox):
        await asyncio.to_thread(_empty_directory, directory)


def writable_memory_volumes(pod: Pod, container: Container) -> set[str]:
    """Return the volumes in memory that a container mounts whole and for writing."""
    in_memory = {
        volume["name"]
        for volume in pod["spec"].get("volumes", ())
        if volume.get("emptyDir", {}).get("medium") == "Memory"
    }
    return in_memory & {
        mount["name"]
        for mount in container.get("volumeMounts", ())
        if not (mount.get("readOnly") or mount.get("subPath") or mount.get("subPathExpr"))
    }


async def _find_writable_layer(runtime: ContainerRuntime, container_id: str) -> Path:
    root = await find_root_mount(runtime.socket, await runtime.container_files(container_id))
    if root.filesystem == "bind":
        return Path(root.source)
    for option in root.options:
        if option.startswith("upperdir="):
            return Path(option.removeprefix("upperdir="))
    raise Unimplemented(f"the agent cannot move the files of {root.filesystem}")


def _empty_directory(directory: Path) -> None:
    with suppress(OSError):  # What stays is no reason to keep the container down.
        for path in directory.iterdir():
            if path.is_dir(follow_symlinks=False):
                remove_tree(path, ignore_errors=True)
            else:
                path.unlink()
