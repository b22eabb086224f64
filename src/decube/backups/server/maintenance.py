"""Verifies, deletes and prunes. Only the leader does it, never beside other work of a namespace."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.archives.location.directory import PARTIAL
from decube.backups.restic import ResticFailed
from decube.backups.server.manifest import read_manifest
from decube.backups.server.sessions import TransferFailed
from decube.backups.types import Backup, Verification, is_copy
from decube.kit.disk_reserve import spare_bytes
from decube.kit.errors import Corrupt, Denied, NotFound

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from decube.backups.repositories import Content
    from decube.backups.server.context import BackupContext
    from decube.backups.server.repository import Repository

_CONTENTS: Final[tuple[Content, ...]] = ("objects", "volumes")
"""In the order of deletion: no manifest may name a snapshot that is gone."""
_DAMAGE_EXIT_CODES: Final = (1, 10)
"""restic has found errors, or no `config`. A lock, a signal and a crash have other codes."""
_ABANDONED: Final = timedelta(days=1)


async def verify(context: BackupContext, verification: Verification) -> Verification:
    """Return the finished verification, and note its result in the backup."""
    request = verification.request
    backup = await context.records.get(verification.namespace, request.backup)
    if not isinstance(backup, Backup) or not backup.is_restorable:
        raise NotFound(f"the backup {request.backup} is gone")
    damage = ""
    try:
        await _check(context, backup, request.percent)
    except Corrupt as error:  # Any other error says nothing about the data.
        damage = error.message
    if damage or request.percent == 100 or not backup.damage:  # noqa: PLR2004 - all
        now = context.clock.now()
        await context.records.update(backup, lambda _: True, verified_at=now, damage=damage)
    errors = (damage,) if damage else ()
    return replace(verification, phase="Failed" if damage else "Succeeded", errors=errors)


async def _check(context: BackupContext, backup: Backup, percent: int) -> None:
    objects, volumes = (context.repository(backup.namespace, c, backup.holder) for c in _CONTENTS)
    await _check_repository(context, objects, "--read-data")
    if backup.manifest not in await objects.list("snapshots"):
        raise Corrupt("the location lacks the snapshot of the objects")
    manifest = await read_manifest(context, objects, backup.manifest)
    saved = [volume for volume in manifest.backup.volumes if volume.state == "Saved"]
    stored = await volumes.list("snapshots")
    for volume in saved:
        if volume.snapshot not in stored:
            raise Corrupt(f"the location lacks the snapshot of the volume {volume.name}")
    images = manifest.images.snapshot if manifest.images else ""
    if images and images not in stored:
        raise Corrupt("the location lacks the snapshot of the images")
    if saved or images:
        options = (f"--read-data-subset={percent}%",) if percent else ()
        await _check_repository(context, volumes, *options)


async def _check_repository(context: BackupContext, repository: Repository, *options: str) -> None:
    """Raise `Corrupt` only if restic objects to what it has got in transfers that all worked."""
    try:
        try:
            await context.restic(repository, "read", "check", *options)
        except TransferFailed:  # One outage must not hide damage.
            await context.restic(repository, "read", "check", *options)
    except ResticFailed as error:
        if error.exit_code in _DAMAGE_EXIT_CODES:
            raise Corrupt(error.message) from error
        raise


async def remove_own_locks(context: BackupContext, namespace: str) -> None:
    """Remove the locks that this cluster's killed runs have left. None runs in the namespace."""
    for file in await context.records.locks():
        if file.split("/")[1] == namespace:
            await context.location.delete([file])
            await context.records.remove_lock(file)


async def delete_backups(context: BackupContext, backups: Sequence[Backup]) -> None:
    """Delete backups of one namespace with their data, and last their rows."""
    by_server: defaultdict[str, list[Backup]] = defaultdict(list)
    for backup in backups:
        by_server[context.resolve(backup.holder)].append(backup)
    for server, group in by_server.items():
        # If a stopped server returns, its backups are listed again, and expire again.
        for content in _CONTENTS if server in context.servers() else ():
            repository = context.repository(group[0].namespace, content, server)
            with suppress(NotFound):
                await _forget(context, repository, {backup.id for backup in group})
                await _prune(context, repository)
    await _delete_in_copies(context, backups)
    for backup in backups:
        await context.records.delete(backup)


async def _delete_in_copies(context: BackupContext, backups: Sequence[Backup]) -> None:
    """Delete the snapshots of backups in all copies. Their data follows the server's prune."""
    for name in filter(is_copy, context.servers() if backups else ()):
        for content in _CONTENTS:
            repository = context.repository(backups[0].namespace, content, name)
            with suppress(NotFound, Denied):  # It may be of another cluster.
                await _forget(context, repository, {backup.id for backup in backups})
                await _prune(context, repository)


async def _forget(context: BackupContext, repository: Repository, tags: Collection[str]) -> None:
    """Delete snapshots. Unlike `restic forget`, it needs no lock, and works on other servers."""
    snapshots = msgspec.json.decode(await context.restic(repository, "read", "snapshots"))
    names = [entry["id"] for entry in snapshots if any(t in tags for t in entry.get("tags") or ())]
    await repository.files.delete([repository.key("snapshots", name) for name in names])


async def _prune(context: BackupContext, repository: Repository) -> None:
    files = await repository.files.list_objects(repository.folder)
    if repository.writable is None:
        # That server prunes when it leads again. Without snapshots it may never have a reason to.
        if not await repository.list("snapshots"):
            for kind in ("index", "data"):
                prefix = f"{repository.key(kind)}/"
                await repository.files.delete([f.key for f in files if f.key.startswith(prefix)])
        return
    limit = context.clock.now() - _ABANDONED
    await repository.files.delete(
        [file.key for file in files if PARTIAL in file.key and file.modified_at < limit]
    )
    if await repository.list("locks"):  # another cluster's, or plain restic's
        await context.restic(repository, "maintain", "unlock")
    limits = []
    if (directory := repository.writable.files) is not None:  # It writes packs before it deletes.
        room_bytes = await asyncio.to_thread(spare_bytes, directory.path(repository.folder))
        limits = [f"--max-repack-size={max(room_bytes, 0)}"]
    await context.restic(repository, "maintain", "prune", *limits)
