"""Takes the snapshots of disk images in one short pause of the pods that write to them."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.agent.backups.freezer import find_freezer, open_freezer
from decube.backups.writers import claims_written_by
from decube.kit.errors import Unavailable
from decube.kit.tasks import delay_cancellation
from decube.kube.metadata import namespace_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping
    from pathlib import Path

    from decube.agent.backups.instant import NodePods
    from decube.agent.disk_images.store import DiskImageStore

_PAUSE_S_MAX: Final = 10.0
_THREAD_S_MAX: Final = 3600.0


async def take_in_pause(
    images: DiskImageStore,
    pods: NodePods,
    namespace: str,
    claims: Collection[str],
    snapshots: Mapping[str, str],
) -> bool:
    """Take `snapshots`, which are by volume: all or none. Raises `DecubeError` and `OSError`.

    Returns False if the pause has reached its limit meanwhile. Each snapshot then still has all
    that was written before the pause, but is only as consistent as after a power cut.
    """
    await in_thread(images.flush, list(snapshots))
    async with pods.pauses.pausing(namespace):
        files = freezers_of_writers(pods, namespace, claims)
        async with open_freezer(files, _PAUSE_S_MAX, pods.freezes) as freezer:
            if not await freezer.freeze():
                raise Unavailable(
                    f"its pods did not pause within {_PAUSE_S_MAX:g} s, as when their disk is slow"
                )
            await in_thread(images.take_snapshots, dict(snapshots))
            return await freezer.thaw()


def freezers_of_writers(pods: NodePods, namespace: str, claims: Collection[str]) -> list[Path]:
    """Return the files that freeze the pods that write to one of the claims."""
    own = (pod for pod in pods.list_pods() if namespace_of(pod) == namespace)
    writers = (pod for pod in own if claims_written_by(pod).intersection(claims))
    return [file for pod in writers if (file := find_freezer(uid_of(pod)))]


async def in_thread[T](function: Callable[..., T], *arguments: object) -> T:
    """Run a function in a thread, which a cancellation waits for."""
    return await delay_cancellation(asyncio.to_thread(function, *arguments), _THREAD_S_MAX)
