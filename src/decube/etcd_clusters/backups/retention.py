"""Pure rules for backups: retention, and the revision bump of a restore."""

from __future__ import annotations

from collections import defaultdict
from datetime import timedelta
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from decube.kit.retention import Periods, Policy, Saved, select_expired

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Sequence
    from datetime import datetime

    from decube.etcd_clusters.backups.manifest import Backup

REVISIONS_MIN: Final = 1_000_000_000
REVISIONS_PER_S: Final = 10_000
_NO_PERIODS: Final = Periods()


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


def expired(  # noqa: PLR0913 - the settings are named
    backups: Iterable[Backup],
    now: datetime,
    *,
    count: int,
    age_s: float = 0.0,
    periods: Periods = _NO_PERIODS,
    damaged: Container[str] = (),
) -> Sequence[Backup]:
    """Return the scheduled backups beyond `count` and `periods`, or older than a non-zero `age_s`.

    Each cluster id is treated separately. A restore changes the id, so the backups from before it
    stay, in case it was a mistake. The last verified backup of each id never expires.
    """
    policy = Policy(count, periods, not_before=now - timedelta(seconds=age_s) if age_s else None)
    clusters: dict[str, list[Backup]] = defaultdict(list)
    for backup in sorted(backups, key=attrgetter("created_at"), reverse=True):
        if not backup.manual:
            clusters[backup.cluster_id].append(backup)
    expired_backups: list[Backup] = []
    for of_cluster in clusters.values():
        verified = next((b for b in of_cluster if b.verified and b.id not in damaged), None)
        items = [
            Saved(
                backup.id,
                backup.created_at,
                backup.revision,
                is_pinned=backup is verified,
                is_damaged=backup.id in damaged,
            )
            for backup in of_cluster
        ]
        ids = set(select_expired(items, policy))
        expired_backups += [backup for backup in of_cluster if backup.id in ids]
    return expired_backups
