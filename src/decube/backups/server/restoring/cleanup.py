"""Removes scratch copies, and gives idle copies to the schedule once they run.

The leader does both from what exists, so neither depends on how an operation has ended.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.backups import annotations as names
from decube.backups.types import Restore, Verification
from decube.kit.errors import NotFound
from decube.kube.deleted_volumes import UNDELETE_FOR
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUMES, PODS
from decube.kube.metadata import annotations_of, name_of
from decube.kube.namespaces import SCRATCH_PREFIX, is_scratch_namespace
from decube.kube.pods import is_scheduled
from decube.object_transfer.start import find_held

if TYPE_CHECKING:
    from decube.backups.server.context import BackupContext
    from decube.client.kubernetes.client import KubernetesClient

_REMOVAL_S_MAX: Final = 120.0
_POLL_S: Final = 0.5
_ERASE: Final = {
    "metadata": {"annotations": {UNDELETE_FOR: "0s"}},
    "spec": {"persistentVolumeReclaimPolicy": "Delete"},
}


def scratch_name(verification: Verification) -> str:
    """Return the namespace of a verification's current attempt."""
    seed = f"{verification.namespace}/{verification.id}/{verification.attempts}"
    return SCRATCH_PREFIX + hashlib.sha256(seed.encode()).hexdigest()[:16]


async def clean_up_copies(context: BackupContext) -> bool:
    """Do what is due, and return whether something is left for later. Raises `DecubeError`."""
    with context.api() as api:
        namespaces, _ = await api.list(NAMESPACES, {})
        marked = {name_of(namespace): annotations_of(namespace) for namespace in namespaces}
        scratch = [n for n in marked if is_scratch_namespace(n) and names.VERIFICATION in marked[n]]
        idle = [name for name in marked if names.IDLE_COPY in marked[name]]
        if not (scratch or idle):
            return False
        # An operation's row is older than its namespace, so this read cannot miss it.
        active = [found for found in await context.records.operations() if found.is_active]
        busy = {scratch_name(found) for found in active if isinstance(found, Verification)}
        busy |= {found.target for found in active if isinstance(found, Restore)}
        for name in set(scratch) - busy:
            await _delete(context, api, name)
        for name in set(idle) - busy:
            pods, _ = await api.list(PODS, {}, name)
            if any(map(is_scheduled, pods)) or not await find_held(api, name):
                marks = dict.fromkeys((names.IDLE_COPY, names.EXCLUDE))
                await api.patch(NAMESPACES, "", name, {"metadata": {"annotations": marks}})
    return True


async def remove_scratch_copy(context: BackupContext, api: KubernetesClient, name: str) -> bool:
    """Delete a scratch copy, and return whether it has gone in time. Raises `DecubeError`."""
    await _delete(context, api, name)
    clock = context.clock
    deadline_s = clock.monotonic_s() + _REMOVAL_S_MAX
    while clock.monotonic_s() < deadline_s:
        namespaces, _ = await api.list(NAMESPACES, {"fieldSelector": f"metadata.name={name}"})
        if not namespaces and not await _volumes_of(api, name):
            return True
        await clock.sleep(_POLL_S)
    return False


async def _delete(context: BackupContext, api: KubernetesClient, namespace: str) -> None:
    """Delete the namespace last, as it is what tells the next leader that something is left."""
    images = context.images()
    for image in await images.records.all():
        if image.record.namespace == namespace and not image.record.is_removed:
            # After a change in between, it is collected like any unused image.
            await images.records.update(image, is_removed=True)
            images.removed.set()
    for volume in await _volumes_of(api, namespace):  # Their class may retain them.
        with suppress(NotFound):
            await api.patch(PERSISTENT_VOLUMES, "", volume, _ERASE)
    with suppress(NotFound):
        await api.delete(NAMESPACES, "", namespace)


async def _volumes_of(api: KubernetesClient, namespace: str) -> list[str]:
    return [
        name_of(volume)
        for volume in (await api.list(PERSISTENT_VOLUMES, {}))[0]
        if (volume["spec"].get("claimRef") or {}).get("namespace") == namespace
    ]
