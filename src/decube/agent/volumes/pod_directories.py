"""The directories of pods on the node, and their removal without leaving a mount behind.

    pods/UID/volumes/NAME                        an emptyDir, projected, NFS or device volume
    pods/UID/hosts                               /etc/hosts
    pods/UID/messages/CONTAINER.ATTEMPT          a termination message
    pods/UID/allocation.json                     the resources that the pod has been allocated
    pods/UID/devices.json                        its devices and prepared claims
    volume-subpaths/UID/CONTAINER/INDEX          the bind mount of a `subPath`

The mount table is the only record of what is mounted, so any agent can clean up after any other.
Bind mounts are outside of `pods`, because after a downgrade, an agent that does not know them would
delete the files of a persistent volume with the pod's directory.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.agent.mounts import unmount_all_below
from decube.agent.tree_removal import remove_tree
from decube.kit.errors import Internal, system_reason
from decube.kit.tasks import run_in_network_thread

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

_PODS: Final = "pods"
_SUB_PATHS: Final = "volume-subpaths"
_ROOTS: Final = (_SUB_PATHS, _PODS)
"""The directories with a subdirectory for each pod, in the order of their removal."""


class PodDirectoryStore:
    """Locates, modifies and removes pod directories. Removal waits for running file operations."""

    def __init__(self, data_directory: Path) -> None:
        self._data = data_directory
        self._operations: dict[asyncio.Task[object], str] = {}
        """The changes in progress, with the uid of their pod."""
        for root in (data_directory / name for name in _ROOTS):
            root.mkdir(parents=True, exist_ok=True)
            root.chmod(0o700)  # Other users of the host must not read Secrets.

    def list_pod_uids(self) -> set[str]:
        """Return the uids of the pods that have a directory."""
        return {path.name for path in list_pod_directories(self._data)}

    def pod_path(self, uid: str) -> Path:
        """Return the directory of a pod."""
        return self._data / _PODS / uid

    def volume_path(self, uid: str, name: str) -> Path:
        """Return the directory of a pod's `emptyDir`, projected or NFS volume."""
        return self.pod_path(uid) / "volumes" / name

    def sub_path_mount_point(self, uid: str, container: str, index: int) -> Path:
        """Return where the `subPath` of one of a container's `volumeMounts` is bind-mounted."""
        return self._data / _SUB_PATHS / uid / container / str(index)

    async def run_file_operation_in_thread[T](self, uid: str, change: Callable[[], T]) -> T:
        """Run a blocking operation on a pod's files or mounts in a thread. Raises `Internal`.

        The operation outlives a cancellation, and `unmount_pod_volumes` waits for it. It has a
        thread of its own, because it blocks for as long as an NFS server is unreachable.
        """
        operation = asyncio.create_task(run_in_network_thread(change), name="pod-directory")
        self._operations[operation] = uid
        operation.add_done_callback(self._on_file_operation_done)
        try:
            return await asyncio.shield(operation)
        except OSError as error:
            raise Internal(f"{error.filename}: {system_reason(error)}") from error

    def _on_file_operation_done(self, operation: asyncio.Task[object]) -> None:
        del self._operations[operation]
        if not operation.cancelled():
            operation.exception()  # Its caller may be gone, and asyncio would log the error.

    async def unmount_pod_volumes(self, uid: str) -> None:
        """Unmount everything in a pod's directories. Raises `Internal`."""
        if pending := [task for task, owner in self._operations.items() if owner == uid]:
            await asyncio.wait(pending)
        await self._apply_to_pod_data_and_sub_path_dirs(uid, unmount_all_below)

    async def remove(self, uid: str) -> None:
        """Remove a pod's directories. Raises `Internal`."""
        await self._apply_to_pod_data_and_sub_path_dirs(uid, remove_pod_directory)

    async def _apply_to_pod_data_and_sub_path_dirs(
        self, uid: str, change: Callable[[Path], None]
    ) -> None:
        for root in _ROOTS:
            await self.run_file_operation_in_thread(uid, partial(change, self._data / root / uid))


def list_pod_directories(data_directory: Path) -> list[Path]:
    """Return the `subPath` and data directories of all pods, in a safe order for deletion."""
    return [path for root in _ROOTS for path in (data_directory / root).glob("*")]


def remove_pod_directory(directory: Path) -> None:
    """Remove a pod's directory, but no file of a filesystem mounted in it. Raises `OSError`."""
    unmount_all_below(directory)
    remove_tree(directory, ignore_errors=True)
