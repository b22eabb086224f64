"""Decides which automatic snapshots have expired, or must make room on their disk. Pure."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.kit.retention import Periods, Policy, Saved, select_expired

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

    from decube.snapshots.manifest import Manifest

AFTER_BACKUPS: Final = {"after": "backups"}
"""The metadata of a snapshot that follows backups of applications, between the scheduled ones."""
SMALL_SHARE: Final = 0.1
"""Up to this share of the free space, snapshots are not what fills a disk."""


def expired_ids(
    manifests: Sequence[Manifest], count: int, periods: Periods, damaged: Container[str] = ()
) -> list[str]:
    """Return the snapshots that have expired. The first one has just been taken.

    Frequent backups of applications must not displace the scheduled snapshots, so theirs are extra.
    """
    items = [
        Saved(
            manifest.id,
            creation_time(manifest),
            int(manifest.etcd_revision),
            is_latest=manifest is manifests[0],
            is_extra=manifest.metadata == AFTER_BACKUPS,
            is_damaged=manifest.id in damaged,
        )
        for manifest in manifests
    ]
    return select_expired(items, Policy(count, periods))


def ids_to_make_room(
    manifests: Sequence[Manifest], count: int, spare_bytes: int, free_bytes: int
) -> list[str]:
    """Return the oldest snapshots of a disk that must go before the next one. The newest stays.

    `spare_bytes` is the free space beyond the disk's reserve. If other data has used up the
    reserve, deleting every snapshot would not help: then `count` stay, unless they are large.
    """
    if not manifests:
        return []
    *older, newest = sorted(manifests, key=creation_time)
    missing_bytes = newest.stored_bytes - spare_bytes
    can_help = sum(manifest.stored_bytes for manifest in older) >= missing_bytes
    if not can_help and newest.stored_bytes * count < free_bytes * SMALL_SHARE:
        older = older[: max(len(manifests) - count, 0)]
    ids = []
    for manifest in older:
        if missing_bytes > 0:
            ids.append(manifest.id)
            missing_bytes -= manifest.stored_bytes
    return ids


def creation_time(manifest: Manifest) -> datetime:
    """Return when a snapshot was begun, by the clock of its server."""
    return datetime.fromisoformat(manifest.created_at)
