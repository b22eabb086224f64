"""Removes what an attempt of a move has left: the fences of claims, and copies that none uses."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.backups.types import Move
from decube.kit.errors import Conflict, NotFound
from decube.kube.deleted_volumes import UNDELETE_FOR
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.local_volumes import MOVING
from decube.kube.metadata import annotations_of, key_of, name_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.backups.server.context import BackupContext
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import PersistentVolume
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject

_CONFLICTS_MAX: Final = 10


async def clean_up_ended_moves(context: BackupContext) -> None:
    """Clean up after the moves whose leader could not. Raises `DecubeError`."""
    operations = await context.records.operations()
    if ended := {move.id for move in operations if isinstance(move, Move) and not move.is_active}:
        with context.api() as api:
            await clean_up(api, "", lambda mark: mark.partition("/")[0] in ended)


async def clean_up(api: KubernetesClient, namespace: str, is_over: Callable[[str], bool]) -> None:
    """Clean up the objects whose mark `is_over`. Raises `DecubeError`.

    Fences go first. Without its fence, not even a deposed leader can switch a claim to its copy.
    """

    def unmark[AnyObjectT: AnyObject](obj: AnyObjectT) -> Mapping[str, object] | None:
        is_marked = is_over(annotations_of(obj).get(MOVING, ""))
        return {"metadata": {"annotations": {MOVING: None}}} if is_marked else None

    for claim in (await api.list(PERSISTENT_VOLUME_CLAIMS, {}, namespace))[0]:
        if unmark(claim):
            with suppress(NotFound):
                await change(api, PERSISTENT_VOLUME_CLAIMS, *key_of(claim), unmark)
    for volume in (await api.list(PERSISTENT_VOLUMES, {}))[0]:
        if unmark(volume):
            with suppress(NotFound):
                if await _is_named_by_its_claim(api, volume):
                    await change(api, PERSISTENT_VOLUMES, "", name_of(volume), unmark)
                else:  # By its own policy: one with `Retain` may have been in use, and stays.
                    options = {"preconditions": {"uid": uid_of(volume)}}
                    await api.delete(PERSISTENT_VOLUMES, "", name_of(volume), options)


async def change[AnyObjectT: AnyObject](
    api: KubernetesClient,
    kind: ResourceKind[AnyObjectT],
    namespace: str,
    name: str,
    make_patch: Callable[[AnyObjectT], Mapping[str, object] | None],
) -> None:
    """Patch the version of an object that `make_patch` has seen, unless that returns None."""
    for _ in range(_CONFLICTS_MAX):
        current = await api.get(kind, namespace, name)
        if (patch := make_patch(current)) is None:
            return
        version = {"resourceVersion": current["metadata"]["resourceVersion"]}
        metadata = {**patch.get("metadata", {}), **version}  # type: ignore[dict-item]
        with suppress(Conflict):
            await api.patch(kind, namespace, name, {**patch, "metadata": metadata})
            return
    raise Conflict(f"{name} changes too often")


async def delete_with_files(api: KubernetesClient, name: str) -> None:
    """Ask for the erasure of an outdated copy. Its agent keeps the files while it is bound."""
    patch = {
        "metadata": {"annotations": {UNDELETE_FOR: "0s"}},
        "spec": {"persistentVolumeReclaimPolicy": "Delete"},
    }
    volume = await api.patch(PERSISTENT_VOLUMES, "", name, patch)
    await api.delete(PERSISTENT_VOLUMES, "", name, {"preconditions": {"uid": uid_of(volume)}})


async def _is_named_by_its_claim(api: KubernetesClient, volume: PersistentVolume) -> bool:
    reference = volume["spec"].get("claimRef") or {}
    if "uid" in reference or "name" not in reference:
        return True  # It has been bound, so its reclaim policy decides.
    try:
        claim = await api.get(PERSISTENT_VOLUME_CLAIMS, reference["namespace"], reference["name"])
    except NotFound:
        return False
    return claim["spec"].get("volumeName") == name_of(volume)
