"""Brings back the images that no running server has, if they are needed or were pushed last."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from decube.backups.server.images import ImageRestorer, newest_of_each_name
from decube.backups.server.manifest import SavedImages, read_manifest
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.backups.server.context import BackupContext
    from decube.backups.types import Backup
    from decube.client.kubernetes.client import KubernetesClient
    from decube.images.types import ImageRecord


class LostImages(NamedTuple):
    """The needed images that have not come back. Without a `failure`, no backup has them."""

    records: list[ImageRecord]
    failure: str

    def describe(self) -> list[str]:
        """Return a message for each."""
        cause = self.failure or "no backup has it"
        return [
            f"the image {record.name}@{record.digest} is lost ({cause}): push it, or deploy again"
            for record in self.records
        ]


async def restore_lost_images(
    context: BackupContext,
    admin: KubernetesClient,
    namespace: str,
    uid: str,
    backups: Sequence[Backup],
) -> LostImages:
    """Take each image from the first backup that has it, and return the others.

    An image is its digest, so any backup will do. Raises the `DecubeError` of the store.
    """
    lost, failure = await _find_lost(context, namespace, uid), ""
    for backup in backups:
        if lost and backup.is_restorable and backup.images:
            try:
                failure = "; ".join(await _restore(context, admin, backup, uid, lost)) or failure
            except DecubeError as error:
                failure = error.message
            lost = await _find_lost(context, namespace, uid)
    users = await context.images().find_users(namespace) if lost else None
    needed = [record for record in lost.values() if users and users.of(record.digest)]
    return LostImages(needed, failure if needed else "")


async def _find_lost(context: BackupContext, namespace: str, uid: str) -> dict[str, ImageRecord]:
    service = context.images()
    records = [row.record for row in await service.records.all(uid) if not row.record.is_removed]
    counts = zip(records, await service.copies.count(records) if records else (), strict=True)
    lost = {record.digest: record for record, copies in counts if not copies}
    users = await service.find_users(namespace) if lost else None
    newest = newest_of_each_name(records)
    return {d: record for d, record in lost.items() if d in newest or (users and users.of(d))}


async def _restore(
    context: BackupContext,
    admin: KubernetesClient,
    backup: Backup,
    uid: str,
    lost: dict[str, ImageRecord],
) -> list[str]:
    repository = context.repository(backup.namespace, "objects", backup.holder)
    saved = (await read_manifest(context, repository, backup.manifest)).images or SavedImages()
    needed = replace(
        saved, images=tuple(i for i in (*saved.images, *saved.spare) if i.digest in lost)
    )
    return await ImageRestorer(context, backup, needed, backup.namespace).run(admin, uid)
