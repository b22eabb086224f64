"""Pure rules for backups: retention, and the revision bump of a restore."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from datetime import datetime

    from decube.etcd_clusters.backups.manifest import Backup

REVISIONS_MIN: Final = 1_000_000_000
REVISIONS_PER_S: Final = 10_000


def revision_bump(backup: Backup, now: datetime, others: Iterable[Backup] = ()) -> int:
    """Return by how much a restore must raise etcd's revision (`--bump-revision`).

    Clients have seen revisions after the backup, which the restored cluster must not reuse. The
    bump is a billion, plus ten thousand for each second since the backup, which is more than etcd
    can write. So a second restore of the same backup also starts above the first. Any of the
    `others` may have been restored before, so the highest result counts. All members must use the
    same value: compute it once.
    """
    reached = max(
        reachable_revision(known.revision, known.created_at, now) for known in (backup, *others)
    )
    return reached + REVISIONS_MIN - backup.revision


def reachable_revision(revision: int, seen_at: datetime, now: datetime) -> int:
    """Return the highest revision that a cluster can have reached since it had `revision`."""
    return revision + int(max(0.0, (now - seen_at).total_seconds()) * REVISIONS_PER_S)


def expired(
    backups: Iterable[Backup], now: datetime, *, count: int, age_s: float = 0.0
) -> Sequence[Backup]:
    """Return the backups to prune: those beyond `count`, or older than a non-zero `age_s`.

    Each cluster id is treated separately. A restore changes the id, so the backups from before it
    stay, in case it was a mistake. The newest backup of each id, and its last verified one, never
    expire. Clocks can be wrong, so both the newest by time and the newest by revision stay.
    """
    clusters: dict[str, list[Backup]] = defaultdict(list)
    for backup in backups:
        clusters[backup.cluster_id].append(backup)
    expired_backups: list[Backup] = []
    for of_cluster in clusters.values():
        by_time = sorted(of_cluster, key=lambda backup: backup.created_at, reverse=True)
        by_revision = sorted(of_cluster, key=lambda backup: backup.revision, reverse=True)
        verified = [backup for backup in by_time if backup.verified]
        kept = {backup.id for backup in (by_time[0], by_revision[0], *verified[:1])}
        recent = {backup.id for order in (by_time, by_revision) for backup in order[:count]}
        expired_backups += [
            backup
            for backup in by_time
            if backup.id not in kept
            and (backup.id not in recent or 0 < age_s < (now - backup.created_at).total_seconds())
        ]
    return expired_backups
