"""Runs a restore: the namespace and its access, its volumes and images, and only then the rest.

Each step looks at what exists, so the next leader can repeat an attempt. `restoring/` has the rules
for what is written.
"""

from __future__ import annotations

import dataclasses
from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from decube.applications.projects.trust import TrustedRevisions
from decube.backups.server.images import ImageRestorer
from decube.backups.server.manifest import SavedImages, read_manifest
from decube.backups.server.restore_volumes import VolumeRestorer
from decube.backups.server.restoring.access import LIMITS, find_return, is_guard
from decube.backups.server.restoring.copies import in_namespace, judge_copy
from decube.backups.server.restoring.last_guards import read_last_guards
from decube.backups.server.restoring.objects import ObjectWriter, split_owners
from decube.backups.server.restoring.plan import (
    RestorePlan,
    Write,
    plan_restore,
    reference_of,
    select_objects,
)
from decube.backups.server.restoring.target import (
    Target,
    read_target,
    resolve_kinds,
    wait_for_stopping_pods,
)
from decube.backups.types import Backup, Restore, Volume
from decube.client.kubernetes.own_api import connect_as
from decube.client.kubernetes.permissions import is_allowed
from decube.images.references import REGISTRY
from decube.kit.errors import Conflict, Denied, NotFound
from decube.kube.kinds import NAMESPACES
from decube.kube.metadata import uid_of
from decube.object_transfer.items import CLAIM, Item

if TYPE_CHECKING:
    from decube.backups.server.context import BackupContext
    from decube.backups.server.manifest import Manifest
    from decube.backups.server.nodes import ProgressByClaim
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object


async def run_restore(
    context: BackupContext, restore: Restore, progress: ProgressByClaim
) -> Restore:
    """Return the finished restore. Raises `DecubeError`, and then has created no workload."""
    request, source = restore.request, restore.namespace
    backup = await context.records.get(source, request.backup)
    if not isinstance(backup, Backup) or not backup.is_restorable:
        raise NotFound(f"the backup {request.backup} is gone")
    as_user = connect_as(context.kubeconfig, restore.user, restore.groups, restore.extra)
    with context.api() as admin, as_user as user:
        await _require_access_to_volumes(user, restore)
        repository = context.repository(source, "objects", backup.holder)
        manifest = await read_manifest(context, repository, backup.manifest)
        everything, errors = await _read_items(admin, restore, manifest)
        everything, owners = split_owners(everything)
        items = select_objects(everything, restore)
        target = await _read_target(context, admin, restore, backup, items)
        # An earlier attempt has changed the target.
        returning = restore.returning or find_return(items, target, backup.namespace_uid)
        restore = await context.records.update(restore, returning=returning)
        plan = plan_restore(items, target, restore, returning, backup.created_at)
        claims = {item.name: item.obj for item in items if item.type == CLAIM}
        volumes = VolumeRestorer(context, restore, admin, user)
        saved = _saved_volumes(backup, restore, claims)
        await volumes.plan(saved, claims)
        writer = ObjectWriter(admin, user, source, plan)
        remaining = await _write_surroundings(writer, plan)
        target_uid = uid_of(await admin.get(NAMESPACES, "", restore.target))
        await _resume_schedule(context, backup, restore.target, target_uid)
        await volumes.run(backup, claims, progress)
        results = tuple(volumes.results.values())
        await context.records.update(restore, volumes=results)
        await _link_volumes(context, restore, target_uid, results)
        saved_images = None if request.volume else manifest.images
        images = ImageRestorer(context, backup, saved_images or SavedImages(), restore.target)
        errors += await images.run(user, target_uid)
        names = {volume.name for volume in saved}
        trusted = TrustedRevisions(context.records.store, context.kubeconfig)
        original = await _find_original(admin, backup)
        for write in () if request.volume else remaining:
            if write.item.type != CLAIM or write.item.name not in names:
                item = write.item.with_object(images.with_new_references(write.item.obj))
                await trusted.add_restored(write.item.obj, item.obj, original)
                await writer.write(write._replace(item=item))
        await writer.link_owners(everything, owners, items, target.existing)
    if manifest.images is None and f"{REGISTRY}/" in str(items):
        plan.notes.append(f"this backup has no images: push those of {REGISTRY} that are missing")
    restore = replace(restore, volumes=results, target_uid=target_uid, errors=tuple(errors))
    return _finished(restore, backup, plan, writer)


async def _find_original(admin: KubernetesClient, backup: Backup) -> str | None:
    """Return the name of a backup's namespace, unless that is gone or has been created anew."""
    with suppress(NotFound):
        if uid_of(await admin.get(NAMESPACES, "", backup.namespace)) == backup.namespace_uid:
            return backup.namespace
    return None


def _finished(restore: Restore, backup: Backup, plan: RestorePlan, writer: ObjectWriter) -> Restore:
    request = restore.request
    errors = [f"volume {v.name}: {v.message}" for v in restore.volumes if v.state == "Kept"]
    if not (request.volume or request.objects):
        errors += [f"the backup lacks: {gap}" for gap in backup.errors]
    elif request.objects and not (request.overwrite or request.start):
        errors += [f"{reference_of(item)} exists: use --overwrite" for item in writer.differing]
    errors += [*restore.errors, *writer.errors]
    return replace(
        restore,
        phase="Partial" if errors else "Succeeded",
        errors=tuple(errors),
        notes=(*restore.notes, *plan.describe(restore)),
        held_back=tuple(plan.held_back),
        waiting=tuple(plan.waiting),
        created=writer.counts["created"],
        replaced=writer.counts["replaced"],
        kept=writer.counts["kept"],
    )


async def _read_items(
    admin: KubernetesClient, restore: Restore, manifest: Manifest
) -> tuple[list[Item], list[str]]:
    """Return the objects in the target's namespace, and errors for those that it cannot have."""
    objects, request = manifest.items, restore.request
    if not any(obj["kind"] == "Namespace" for obj in objects):  # Each cluster has `default`.
        blank = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": restore.namespace}}
        objects = [blank, *objects]
    items, errors = await resolve_kinds(admin, objects)
    if restore.is_copy:
        items = [in_namespace(item, restore.namespace, restore.target) for item in items]
    return items, [] if request.volume or request.objects else errors


async def _read_target(
    context: BackupContext,
    admin: KubernetesClient,
    restore: Restore,
    backup: Backup,
    items: list[Item],
) -> Target:
    request = restore.request
    if request.overwrite and not (request.paths or request.objects):
        await wait_for_stopping_pods(admin, context.clock, restore.target)
    written = [item for item in items if item.type != CLAIM or not request.to_volume]
    target = await read_target(admin, context.clock, restore.target, written, backup.created_at)
    if target.namespace is not None or restore.is_copy:
        return target
    last, _ = await resolve_kinds(admin, await read_last_guards(context.records.store, backup))
    return dataclasses.replace(target, last={item.key: item for item in last})


async def _write_surroundings(writer: ObjectWriter, plan: RestorePlan) -> list[Write]:
    """Write the namespace, the cluster-scoped objects and the access. Return the other writes.

    Access is written while the plan is fresh, and before volumes can fail: the next restore would
    take what is missing for revoked. New limits come late, as they may be below what was saved.
    """
    writes = sorted(plan.writes, key=lambda write: write.item.type != "Namespace")
    remaining = []
    for write in writes:
        item = write.item
        is_late_limit = item.type in LIMITS and not write.replaces
        is_access = item.type == "ServiceAccount" or (is_guard(item) and not is_late_limit)
        if item.type == "Namespace":
            await _write_namespace(writer, plan, write)
        elif is_access or not item.namespace:
            await writer.write(write)
        else:
            remaining.append(write)
    return remaining


async def _write_namespace(writer: ObjectWriter, plan: RestorePlan, write: Write) -> None:
    await writer.write(write)
    without_hosts, has_hosts = judge_copy(write.item)
    if writer.errors and has_hosts and without_hosts:  # Another team may have got them since.
        cause = writer.errors.pop()
        await writer.write(write._replace(item=without_hosts))
        plan.held_back[reference_of(write.item)] = f"it lacks its hosts: {cause}"
    if writer.errors:
        raise Conflict(writer.errors[0])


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
