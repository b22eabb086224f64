"""The manifest of a backup: its record and its objects. Writing it completes the backup."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from decube.backups.repositories import MANIFEST_FILE
from decube.backups.types import Backup
from decube.kit.errors import Corrupt, DecubeError

if TYPE_CHECKING:
    from decube.backups.server.context import BackupContext
    from decube.backups.server.repository import Repository


class SavedImage(msgspec.Struct, frozen=True):
    """An image of the cluster: its OCI configuration, and the size of each layer by digest."""

    name: str
    digest: str
    config: dict[str, Any]
    layers: dict[str, int]


class SavedImages(msgspec.Struct, frozen=True):
    """Images whose layers are in `folder` of a `snapshot` in the repository `volumes`.

    Nothing used the `spare` ones yet. Only a recovery, whose objects can be newer, pushes them.
    """

    snapshot: str = ""
    folder: str = ""
    images: tuple[SavedImage, ...] = ()
    spare: tuple[SavedImage, ...] = ()


class Manifest(msgspec.Struct, frozen=True):
    """`items` are in an order in which they can be created."""

    backup: Backup
    items: list[dict[str, Any]]
    images: SavedImages | None = None
    """None in a backup from before images were saved."""


async def write_manifest(context: BackupContext, manifest: Manifest) -> str:
    """Store a manifest, and return the id of its snapshot. Raises `DecubeError`."""
    backup = manifest.backup
    summary = await context.restic(
        context.repository(backup.namespace, "objects", context.server),
        "append",
        *("backup", "--stdin", f"--stdin-filename={MANIFEST_FILE}"),
        *(f"--host={backup.namespace}", f"--tag={backup.id}"),
        content=msgspec.json.encode(manifest),
    )
    return str(msgspec.json.decode(summary)["snapshot_id"])


async def read_manifest(context: BackupContext, repository: Repository, snapshot: str) -> Manifest:
    """Read a manifest. Raises `DecubeError`."""
    content = await context.restic(repository, "read", "dump", snapshot, f"/{MANIFEST_FILE}")
    try:
        return msgspec.json.decode(content, type=Manifest)
    except ValueError as error:
        raise Corrupt(f"the snapshot {snapshot[:8]} is no backup of this release") from error


async def find_finished(context: BackupContext, backup: Backup) -> Backup | None:
    """Return a backup as the location has it, if an earlier run with its id has finished.

    The restore of a snapshot brings back rows and schedules from before that run. Another run would
    hide its files behind today's.
    """
    known = {row.manifest for row in await context.records.backups(backup.namespace)}
    for server in context.servers():
        with suppress(DecubeError):  # A damaged old manifest must not prevent new backups.
            repository = context.repository(backup.namespace, "objects", server)
            if (await context.manifests(backup.namespace, server)).keys() <= known:
                continue
            listed = await context.restic(repository, "read", "snapshots", f"--tag={backup.id}")
            for snapshot in msgspec.json.decode(listed):
                found = (await read_manifest(context, repository, snapshot["id"])).backup
                return replace(found, manifest=snapshot["id"], **context.fields_of(server))
    return None
