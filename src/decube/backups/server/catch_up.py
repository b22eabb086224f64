"""Decides which namespaces get a backup before the next time of their schedule. Pure.

A namespace needs one if its last scheduled backup has failed, or if the location has none with one
of its volumes or images. That covers new data, a new location, an upgrade and a lost server. The
rows are the only state, so a new leader continues the backoff.
"""

from __future__ import annotations

from collections import defaultdict
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.backups.server.backup_plan import needs_no_backup
from decube.kube.local_volumes import (
    VolumeDirectoryState,
    is_local_path_volume,
    volume_directory_state,
)
from decube.kube.metadata import is_terminating, name_of, namespace_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from decube.backups.types import Backup
    from decube.images.types import ImageRecord
    from decube.kube.api import PersistentVolume, PersistentVolumeClaim

SETTLE: Final = timedelta(minutes=1)
"""Time for a deployment to finish, so that one backup has all its volumes and images."""
_RETRY_FACTOR: Final = 3
_RETRIES_SLOWING_MAX: Final = 5
"""The delays are 1, 3, 9, 27 and 81 minutes, and then four hours."""


class Datum(NamedTuple):
    """What the store's snapshots lack: the files of a `claim`, or without one an image."""

    since: datetime
    claim: str = ""

    def is_in(self, backup: Backup) -> bool:
        """Return whether a backup has this, or has left it out on purpose."""
        if not backup.is_restorable or backup.created_at < self.since:
            return False
        return not self.claim or any(
            volume.name == self.claim and volume.state in ("Saved", "Excluded")
            for volume in backup.volumes
        )


def find_data(
    claims: Iterable[PersistentVolumeClaim],
    volumes: Iterable[PersistentVolume],
    images: Iterable[ImageRecord],
) -> defaultdict[str, list[Datum]]:
    """Return what needs a backup, by namespace."""
    with_files = {
        name_of(volume)
        for volume in volumes
        if is_local_path_volume(volume)
        and volume_directory_state(volume) != VolumeDirectoryState.PENDING
    }
    data = defaultdict(list)
    for claim in claims:
        is_excluded = needs_no_backup(claim) or is_terminating(claim)
        if claim["spec"].get("volumeName") in with_files and not is_excluded:
            since = datetime.fromisoformat(claim["metadata"]["creationTimestamp"])
            data[namespace_of(claim)].append(Datum(since, name_of(claim)))
    for image in images:
        if not image.is_removed:
            since = datetime.fromtimestamp(image.pushed_at).astimezone()
            data[image.namespace].append(Datum(since))
    return data


def plan_catch_up(
    data: Sequence[Datum], backups: Sequence[Backup], now: datetime, location: str
) -> int | None:
    """Return the `Backup.retries` of the backup that a namespace needs now; None for none.

    `backups` are its own, the newest first. `location` is "" for the disks of the servers.
    """
    ended = [
        backup
        for backup in backups
        if backup.phase != "Deleting" and location == ("" if backup.server else backup.location)
    ]
    unsaved = [datum.since for datum in data if not any(map(datum.is_in, ended))]
    last = ended[0] if ended else None
    has_failed = last is not None and bool(last.schedule) and last.has_failed
    if last is not None and (has_failed or any(since <= last.created_at for since in unsaved)):
        delay = SETTLE * _RETRY_FACTOR ** min(last.retries, _RETRIES_SLOWING_MAX)
        if now >= (last.finished_at or last.created_at) + delay:
            return last.retries + 1
        unsaved = [since for since in unsaved if since > last.created_at]
    return 0 if unsaved and now >= min(unsaved) + SETTLE else None
