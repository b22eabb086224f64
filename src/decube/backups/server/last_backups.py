"""Finds the last backup that has the files of each claim. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.backups.types import LastBackup

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.backups.types import Backup


def find_last_backups(newest_first: Sequence[Backup], uids: Mapping[str, str]) -> list[LastBackup]:
    """Return them for the present namespaces, whose `uids` are given by name."""
    found = {
        (backup.namespace, volume.name): LastBackup(
            namespace=backup.namespace,
            claim=volume.name,
            backup=backup.id,
            created_at=backup.created_at,
        )
        for backup in reversed(newest_first)
        if backup.is_restorable
        for volume in backup.volumes
        if volume.state == "Saved" and backup.belongs_to(uids[backup.namespace], (volume.name,))
    }
    return [found[key] for key in sorted(found)]
