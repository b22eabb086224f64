"""Takes a backup: the volumes on their nodes, the objects and images here, and last the manifest.

An attempt that ends early leaves only snapshots that no manifest names. The next one reuses their
data, and they are deleted with the backup, whose id is their tag.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from decube.backups.protocol import BackupTask
from decube.backups.server.backup_plan import BackupPlan, plan_backup
from decube.backups.server.images import save_images
from decube.backups.server.manifest import Manifest, find_finished, write_manifest
from decube.backups.server.nodes import ProgressByClaim, run_on_nodes
from decube.kit.errors import NotFound
from decube.kit.tasks import run_all
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from decube.kube.metadata import name_of, uid_of
from decube.transfer.copies import manifest_of
from decube.transfer.export import plan_export
from decube.transfer.items import CLAIM, Key
from decube.transfer.reading import read_inventory

if TYPE_CHECKING:
    from decube.backups.server.context import BackupContext
    from decube.backups.types import Backup
    from decube.client.kubernetes.client import KubernetesClient


async def take_backup(context: BackupContext, backup: Backup, progress: ProgressByClaim) -> Backup:
    """Return the finished backup. Raises `DecubeError` if nothing can be restored from it."""
    if finished := await find_finished(context, backup):
        return finished
    namespace, items = backup.namespace, list[dict[str, Any]]()
    with context.api() as api:
        if uid_of(await api.get(NAMESPACES, "", namespace)) != backup.namespace_uid:
            raise NotFound(f"the namespace {namespace} was deleted")
        claims, _ = await api.list(PERSISTENT_VOLUME_CLAIMS, {}, namespace)
        volumes, _ = await api.list(PERSISTENT_VOLUMES, {})
        pods, _ = await api.list(PODS, {}, namespace)
        plan = plan_backup(claims, {name_of(volume): volume for volume in volumes}, pods)
        await run_all(
            _save_volumes(context, backup, plan, progress),
            _read_objects(api, namespace, items, plan),
        )
    images, image_errors = await save_images(context, backup, items)
    plan.errors += image_errors
    results = tuple(plan.volumes.values())
    failed = [volume for volume in results if volume.state in ("Failed", "Skipped")]
    errors = (*plan.errors, *(f"volume {volume.name}: {volume.message}" for volume in failed))
    size_bytes = sum(volume.size_bytes for volume in results)
    backup = replace(
        backup,
        phase="Partial" if errors else "Succeeded",
        errors=errors,
        volumes=results,
        objects=len(items),
        images=len(images.images),
        done_bytes=size_bytes,
        total_bytes=size_bytes,
        finished_at=context.clock.now(),
    )
    manifest = Manifest(backup, items, images)
    return replace(backup, manifest=await write_manifest(context, manifest))


async def _save_volumes(
    context: BackupContext, backup: Backup, plan: BackupPlan, progress: ProgressByClaim
) -> None:
    """Run the plan, and put the results into it."""
    if not (nodes := sorted({*plan.sources, *plan.hooks})):
        return
    repository = context.repository(backup.namespace, "volumes", context.server)
    async with context.open(repository, "append") as (session, access):
        tasks = {
            node: BackupTask(
                access, backup.namespace, backup.id, plan.sources[node], plan.hooks[node]
            )
            for node in nodes
        }
        reports = await session.run(run_on_nodes(context, tasks, progress, is_all_or_nothing=False))
    stored = await repository.list("snapshots")
    for node, report in reports.items():
        plan.errors += report.errors
        for volume in report.volumes:
            planned = plan.volumes.get(volume.name)
            is_plausible = volume.state == "Failed" or volume.snapshot in stored
            if planned is not None and planned.node == node and is_plausible:
                own = {"node": node, "storage_class": planned.storage_class}
                plan.volumes[volume.name] = replace(volume, **own)


async def _read_objects(
    api: KubernetesClient, namespace: str, items: list[dict[str, Any]], plan: BackupPlan
) -> None:
    """Add the objects of a namespace, and the cluster-scoped ones that they need."""
    inventory = await read_inventory(api, [namespace])
    plan.errors += [f"cannot read {note.subject}: {note.reason}" for note in inventory.gaps()]
    originals = {item.key: item for item in inventory.items}
    export = plan_export(inventory, [namespace])
    # A deleted claim stays while its pod runs. An export omits it, but its files need it.
    claims = {Key(CLAIM, namespace, s.claim) for own in plan.sources.values() for s in own}
    omitted = [manifest_of(originals[key], ()) for key in sorted(claims & export.excluded.keys())]
    for manifest in (*export.manifests, *omitted):
        # Helm and `decube deploy` could not change fields that the restore would own instead.
        managers = [
            entry for entry in originals[manifest.key].managers if "subresource" not in entry
        ]
        metadata = {**manifest.obj["metadata"], "managedFields": managers}
        items.append({**manifest.obj, "metadata": metadata})
