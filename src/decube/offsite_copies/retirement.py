"""Finds the backups and images that only one machine has, and copies them before it leaves."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.backups.copies.records import COPIES, Copies
from decube.images.server.directory import FOLDER, blob_key
from decube.images.server.records import ImageRecords
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError
from decube.kit.text import join_abbreviated
from decube.model.joining import OnlyCopies
from decube.store.table import RowDamaged

if TYPE_CHECKING:
    from decube.backups.copies.copier import Machines
    from decube.backups.types import Backup
    from decube.images.types import ImageRecord
    from decube.offsite_copies.service import CopyService

_NAMES_MAX: Final = 5


async def find_only_copies(service: CopyService, name: str) -> OnlyCopies:
    """Return what no other running machine has. Raises `DecubeError`."""
    unknown = []
    try:
        copies = await COPIES.get(service.needs.store) or Copies()
    except RowDamaged:  # No error, so that --lose-backups can still lock a machine out.
        copies, unknown = Copies(), [f"unknown backups, since {COPIES.key.decode()} is damaged"]
    machines = await service.machines({name, *(copy.node for copy in copies.copies)})
    running = {*machines.disks, *machines.ready}
    backups = [
        f"backup {backup.namespace}/{backup.id}"
        for backup in await service.records.backups()
        # A backup is missing while its machine is off. A running machine has lost it.
        if backup.is_restorable or (backup.phase == "Missing" and name not in running)
        if backup.server and name in copies.machines_of(backup)
        if not _readable_holders(backup, copies, machines) - {name}
    ]
    images = [
        f"image {image.namespace}/{image.name}@{image.digest[:19]}"
        for image in await _find_images(service, machines, name)
    ]
    return OnlyCopies(names=(*backups, *images, *unknown), is_reachable=name in running)


async def save_only_copies(service: CopyService, name: str) -> None:
    """Copy what a machine has to others. Raises `Conflict` if something would leave with it."""
    found, cause = await find_only_copies(service, name), "it does not respond"
    if found.is_reachable and (found.names or service.needs.node.has_default_backups()):
        cause = next(iter(await _evacuate(service, name)), "no other machine has taken a copy")
        found = await find_only_copies(service, name)
    if found.names:
        raise Conflict(
            f"{name} has the only copy of {join_abbreviated(found.names, _NAMES_MAX)} ({cause})",
            hint="remove the cause and repeat this, or accept the loss with --lose-backups",
        )


def _readable_holders(backup: Backup, copies: Copies, machines: Machines) -> set[str]:
    """Return the machines that can serve a backup now. A copy needs the agent of its machine."""
    holders = set(copies.holders_of(backup)) & set(machines.ready)
    return holders | ({backup.server} & machines.disks.keys())


async def _evacuate(service: CopyService, name: str) -> list[str]:
    """Copy what a machine has to the others, and return the errors. Raises `DecubeError`."""
    errors = await service.copier.evacuate(name)
    await service.refresh()
    for image in await _find_images(service, await service.machines(()), name):
        try:
            copies = service.needs.images().copies
            await copies.repair(image)
            if name == service.needs.node.settings.node.id:
                for peer in copies.peers():
                    await peer.copy_image(image, is_stored=True)
        except DecubeError as error:
            errors.append(error.message)
    return errors


async def _find_images(service: CopyService, machines: Machines, name: str) -> list[ImageRecord]:
    """Return the images that no other running server has, but a server with this name may."""
    rows = await ImageRecords(service.needs.store, SystemClock()).all()
    if name not in machines.servers or not rows:
        return []
    sizes: dict[str, dict[str, int]] = {}
    for server, disk in machines.disks.items():
        try:
            sizes[server] = {file.key: file.size_bytes for file in await disk.list_objects(FOLDER)}
        except DecubeError:
            continue

    def has(server: str, image: ImageRecord) -> bool:
        uid, files = image.namespace_uid, sizes[server]
        return all(files.get(blob_key(uid, blob)) == size for blob, size in image.blobs.items())

    return [
        image
        for image in (row.record for row in rows if not row.record.is_removed)
        if name not in sizes or has(name, image)
        if not any(has(server, image) for server in sizes.keys() - {name})
    ]
