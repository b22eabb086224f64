"""Takes a backup: the volumes on their nodes, the objects and images here, and last the manifest.

An attempt that ends early leaves only snapshots that no manifest names. The next one reuses their
data, and they are deleted with the backup, whose id is their tag.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from decube.backups.protocol import BackupTask
from decube.backups.server.backup_plan import BackupPlan, plan_backup
from decube.backups.server.image_volumes import find_unsaved_files
from decube.backups.server.images import save_images
from decube.backups.server.manifest import Manifest, find_finished, write_manifest
from decube.backups.server.nodes import ProgressByClaim, run_on_nodes
from decube.backups.server.probe_holds import nodes_with_probes
from decube.backups.types import Volume
from decube.kit.errors import NotFound
from decube.kit.tasks import run_all
from decube.kube.databases.instances import PRIMARY, ROLE_LABEL, is_instance, is_primary
from decube.kube.databases.replicated import (
    STATUS_ANNOTATION,
    is_replicated_database,
    status_to_save,
)
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from decube.kube.metadata import name_of, uid_of
from decube.object_transfer.copies import manifest_of
from decube.object_transfer.export import plan_saved_objects
from decube.object_transfer.items import CLAIM, Key
from decube.object_transfer.reading import read_inventory

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.backups.server.context import BackupContext
    from decube.backups.server.repository import Repository
    from decube.backups.types import Backup
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import PersistentVolumeClaim, Pod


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
            _save_volumes(context, backup, plan, pods, progress),
            _read_objects(api, namespace, items, plan),
        )
        await _fail_former_primaries(api, namespace, claims, plan)
        plan.errors += (unsaved := await find_unsaved_files(api, namespace, pods, context.clock))
        plan.unsupported += unsaved
    images, image_errors = await save_images(context, backup, items)
    plan.errors += image_errors
    results = tuple(plan.volumes.values())
    failed = [volume for volume in results if volume.state in ("Failed", "Skipped")]
    errors = (*plan.errors, *map(_error_of, failed))
    skipped = (_error_of(volume) for volume in failed if volume.state == "Skipped")
    size_bytes = sum(volume.size_bytes for volume in results)
    backup = replace(
        backup,
        phase="Partial" if errors else "Succeeded",
        errors=errors,
        unsupported=(*plan.unsupported, *skipped),
        volumes=results,
        objects=len(items),
        images=len(images.images) + len(images.spare),
        done_bytes=size_bytes,
        total_bytes=size_bytes,
        finished_at=context.clock.now(),
    )
    manifest = Manifest(backup, items, images)
    return replace(backup, manifest=await write_manifest(context, manifest))


async def _save_volumes(
    context: BackupContext,
    backup: Backup,
    plan: BackupPlan,
    pods: Sequence[Pod],
    progress: ProgressByClaim,
) -> None:
    """Run the plan, and put the results into it."""
    if not (nodes := sorted({*plan.sources, *plan.hooks})):
        return
    repository = context.repository(backup.namespace, "volumes", context.server)
    async with context.open(repository, "append") as (session, access):
        parents, tasks = await _find_parents(context, backup, repository), {}
        for node in nodes:
            sources = [replace(s, parent=parents.get(s.claim, "")) for s in plan.sources[node]]
            tasks[node] = BackupTask(access, backup.namespace, backup.id, sources, plan.hooks[node])
        new = plan.volumes.keys() - parents.keys()
        session.progress_of_new_volumes = lambda: [progress[c] for c in new & progress.keys()]
        # A node holds back its probes during its own pauses.
        probing = [node for node in nodes_with_probes(pods) if nodes != [node]]
        reports = await session.run(
            run_on_nodes(context, tasks, progress, is_all_or_nothing=False, probing_nodes=probing)
        )
    stored = await repository.list("snapshots")
    for node, report in reports.items():
        plan.errors += report.errors
        for volume in report.volumes:
            planned = plan.volumes.get(volume.name)
            is_plausible = volume.state == "Failed" or volume.snapshot in stored
            if planned is not None and planned.node == node and is_plausible:
                own = {"node": node, "storage_class": planned.storage_class}
                plan.volumes[volume.name] = replace(_fail_if_live(volume, tasks[node], node), **own)


async def _fail_former_primaries(
    api: KubernetesClient, namespace: str, claims: Sequence[PersistentVolumeClaim], plan: BackupPlan
) -> None:
    """After a failover, the files of a database's former primary are rewound, and lack commits."""
    for name in (name_of(claim) for claim in claims if is_instance(claim) and is_primary(claim)):
        is_saved = plan.volumes[name].state == "Saved"
        if is_saved and not is_primary(await api.get(PERSISTENT_VOLUME_CLAIMS, namespace, name)):
            message = "its database has changed its primary during the backup"
            plan.volumes[name] = Volume(name=name, state="Failed", message=message)


async def _find_parents(
    context: BackupContext, backup: Backup, repository: Repository
) -> dict[str, str]:
    """Return the last consistent snapshot of each claim that the repository has."""
    stored = await repository.list("snapshots")
    return {
        volume.name: volume.snapshot
        for earlier in reversed(await context.records.backups(backup.namespace))
        for volume in earlier.volumes
        if earlier.is_restorable and volume.captured_at and volume.snapshot in stored
    }


def _fail_if_live(volume: Volume, task: BackupTask, node: str) -> Volume:
    """Reject what an agent of 0.7.0 has read while it changed, unless a hook has written a copy."""
    is_copy = any(source.claim == volume.name and source.directory for source in task.volumes)
    if volume.state != "Saved" or volume.captured_at or is_copy:
        return volume
    message = f"the agent of node {node} is too old to save it consistently: upgrade that node"
    return Volume(name=volume.name, state="Failed", message=message)


def _error_of(volume: Volume) -> str:
    return f"volume {volume.name}: {volume.message}"


async def _read_objects(
    api: KubernetesClient, namespace: str, items: list[dict[str, Any]], plan: BackupPlan
) -> None:
    """Add the objects of a namespace, and the cluster-scoped ones that they need."""
    inventory = await read_inventory(api, [namespace])
    plan.errors += [f"cannot read {note.subject}: {note.reason}" for note in inventory.gaps()]
    originals = {item.key: item for item in inventory.items}
    export = plan_saved_objects(inventory, [namespace])
    # A deleted claim stays while its pod runs. An export omits it, but its files need it.
    claims = {Key(CLAIM, namespace, s.claim) for own in plan.sources.values() for s in own}
    omitted = [manifest_of(originals[key], ()) for key in sorted(claims & export.excluded.keys())]
    for manifest in (*export.manifests, *omitted):
        # Helm and `decube deploy` could not change fields that the restore would own instead.
        managers = [
            entry for entry in originals[manifest.key].managers if "subresource" not in entry
        ]
        metadata = {**manifest.obj["metadata"], "managedFields": managers}
        if manifest.type == CLAIM and is_instance(manifest.obj):
            # A standby's claim would return empty. The roles may have changed since the plan.
            if (planned := plan.volumes.get(manifest.name)) is None or planned.state == "Excluded":
                continue
            metadata["labels"] = metadata["labels"] | {ROLE_LABEL: PRIMARY}
        elif is_replicated_database(manifest.obj):
            status = {STATUS_ANNOTATION: status_to_save(manifest.obj)}
            metadata["annotations"] = manifest.annotations | status
        items.append({**manifest.obj, "metadata": metadata})
