"""Runs a restore: the namespace, then its volumes and images, and only then the other objects.

Each step looks at what exists, so the next leader can repeat an attempt.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from msgspec.structs import replace

from decube.backups.server.images import ImageRestorer
from decube.backups.server.manifest import SavedImages, read_manifest
from decube.backups.server.restore_objects import ObjectWriter, in_namespace, is_allowed
from decube.backups.server.restore_volumes import VolumeRestorer
from decube.backups.types import Backup, Restore, Volume
from decube.images.references import REGISTRY
from decube.kit.errors import Conflict, Denied, NotFound
from decube.kube.kinds import NAMESPACES
from decube.kube.metadata import uid_of
from decube.transfer.items import CLAIM

if TYPE_CHECKING:
    from decube.backups.server.context import BackupContext
    from decube.backups.server.manifest import Manifest
    from decube.backups.server.nodes import ProgressByClaim
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_ROUTES: Final = ("Ingress", "HTTPRoute", "IngressRoute")
_FOR_ONE_NAMESPACE: Final = (
    *("ClusterRoleBinding", "PersistentVolume", "APIService"),
    *("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"),
)
"""Cluster-scoped objects that name the original namespace."""


async def run_restore(
    context: BackupContext, restore: Restore, progress: ProgressByClaim
) -> Restore:
    """Return the finished restore. Raises `DecubeError`, and then has created no workload."""
    request, source = restore.request, restore.namespace
    backup = await context.records.get(source, request.backup)
    if not isinstance(backup, Backup) or not backup.is_restorable:
        raise NotFound(f"the backup {request.backup} is gone")
    with context.api() as admin, context.api(_impersonation(restore)) as user:
        await _require_access_to_volumes(user, restore)
        repository = context.repository(source, "objects", backup.server)
        manifest = await read_manifest(context, repository, backup.manifest)
        items, notes = await _select_objects(admin, restore, manifest)
        claims = {obj["metadata"]["name"]: obj for obj in items if obj["kind"] == CLAIM}
        volumes = VolumeRestorer(context, restore, admin, user)
        saved = _saved_volumes(backup, restore, claims)
        await volumes.plan(saved)
        writer = ObjectWriter(admin, user, source, overwrite=request.overwrite)
        await _write_cluster_scoped(writer, restore.target, items)
        target_uid = uid_of(await admin.get(NAMESPACES, "", restore.target))
        await _resume_schedule(context, backup, restore.target, target_uid)
        await volumes.run(backup, claims, progress)
        results = tuple(volumes.results.values())
        await context.records.update(restore, volumes=results)
        await _link_volumes(context, restore, target_uid, results)
        saved_images = None if request.volume else manifest.images
        images = ImageRestorer(context, backup, saved_images or SavedImages(), restore.target)
        image_errors = await images.run(user, target_uid)
        names = {volume.name for volume in saved}
        for obj in () if request.volume else items:
            is_restored = obj["kind"] == CLAIM and obj["metadata"]["name"] in names
            if "namespace" in obj["metadata"] and not is_restored:
                await writer.write(images.with_new_references(obj))
    errors = [f"volume {kept.name}: {kept.message}" for kept in results if kept.state == "Kept"]
    errors += [] if request.volume else [f"the backup lacks: {gap}" for gap in backup.errors]
    errors += image_errors + writer.errors
    return replace(
        restore,
        phase="Partial" if errors else "Succeeded",
        errors=tuple(errors),
        notes=(*restore.notes, *notes),
        volumes=results,
        created=writer.counts["created"],
        replaced=writer.counts["replaced"],
        kept=writer.counts["kept"],
    )


async def _write_cluster_scoped(writer: ObjectWriter, target: str, items: list[Object]) -> None:
    """Write the namespace first. A backup of `default` lacks it, as each cluster has that."""
    blank = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": target}}
    await writer.write(next((obj for obj in items if obj["kind"] == "Namespace"), blank))
    if writer.errors:
        raise Conflict(writer.errors[0])
    for obj in items:
        if "namespace" not in obj["metadata"] and obj["kind"] != "Namespace":
            await writer.write(obj)


async def _resume_schedule(context: BackupContext, backup: Backup, target: str, uid: str) -> None:
    """Give a deleted namespace that comes back its own schedule again."""
    schedule = (await context.records.schedules()).get(target)
    if schedule is not None and schedule.namespace_uid == backup.namespace_uid != uid:
        await context.records.put_schedule(replace(schedule, namespace_uid=uid), schedule)


async def _link_volumes(
    context: BackupContext, restore: Restore, uid: str, results: tuple[Volume, ...]
) -> None:
    """Let a later namespace of the same name recover the volumes that it has got from a backup.

    The link is for whole volumes, so it shows a new owner of the name nothing that it lacks.
    """
    request = restore.request
    names = {volume.name for volume in results if volume.state == "Restored"}
    if not names or restore.target != restore.namespace or request.paths or request.to_volume:
        return
    for backup in await context.records.backups(restore.namespace):
        # The link of an earlier restore ends, since its files are replaced.
        link = uid if backup.id == request.backup and backup.namespace_uid != uid else ""
        volumes = tuple(
            replace(volume, restored_into=link) if volume.name in names else volume
            for volume in backup.volumes
        )
        if volumes != backup.volumes:
            with suppress(NotFound):
                await context.records.update(backup, lambda _: True, volumes=volumes)


def _impersonation(restore: Restore) -> list[tuple[str, str]]:
    headers = [("impersonate-user", restore.user)]
    headers += [("impersonate-group", group) for group in restore.groups]
    for key, values in restore.extra:
        headers += [(f"impersonate-extra-{quote(key, safe='')}", value) for value in values]
    return headers


async def _require_access_to_volumes(user: KubernetesClient, restore: Restore) -> None:
    """Whoever may create pods can read and write all volumes of the namespace already."""
    for namespace in dict.fromkeys((restore.namespace, restore.target)):
        if not await is_allowed(user, "create", "pods", namespace):
            raise Denied(f"a restore needs the permission to create pods in {namespace}")


def _saved_volumes(backup: Backup, restore: Restore, claims: dict[str, Object]) -> list[Volume]:
    saved = [
        volume
        for volume in backup.volumes
        if volume.state == "Saved" and restore.request.volume in ("", volume.name)
    ]
    present = [volume for volume in saved if volume.name in claims]
    if restore.request.volume and not present:
        raise NotFound(f"the claim {restore.request.volume} was deleted during this backup")
    return present


async def _select_objects(
    admin: KubernetesClient, restore: Restore, manifest: Manifest
) -> tuple[list[Object], list[str]]:
    """Return the objects for the target namespace, and what the user must know about them."""
    source, target, notes = restore.namespace, restore.target, []
    items = manifest.items
    if restore.request.volume:
        items = [obj for obj in items if obj["kind"] in ("Namespace", CLAIM)]
    left_out: tuple[str, ...] = ()
    if source != target:
        left_out = _FOR_ONE_NAMESPACE
        with suppress(NotFound):
            await admin.get(NAMESPACES, "", source)
            left_out = (*_FOR_ONE_NAMESPACE, *_ROUTES)
    for obj in items:
        if obj["kind"] in left_out:
            subject = f"{obj['kind'].lower()} {obj['metadata']['name']}"
            notes.append(f"{subject} is left out: it belongs to the original namespace")
    if manifest.images is None and f"{REGISTRY}/" in str(items):
        notes.append(f"this backup has no images: push those of {REGISTRY} that are missing")
    selected = [obj for obj in items if obj["kind"] not in left_out]
    return [in_namespace(obj, source, target) for obj in selected], notes
